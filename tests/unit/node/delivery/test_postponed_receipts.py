"""While many sidecars wait for a change, the receipts of the others wait, but none is lost or overtaken."""

import asyncio

import pytest

from raftsafe.node.delivery import hub_runner
from raftsafe.node.delivery.hub import Hub
from raftsafe.sidecar.wire import messages as m

from ....waiting import eventually

NAME = "shop/key"


class Pod:
    """A connected sidecar that has been sent the first version, and has not answered yet."""

    def __init__(self, site):
        self.hub = site.world.hub
        (self.connection,) = site.server._roster.subscribed.values()
        # Otherwise the client's answer to a ping could arrive, and any later message releases a postponed receipt.
        self.connection._transport.pause_reading()

    def confirm(self, error=""):
        self.connection.data_received(m.pack(m.Receipt(1, {NAME: 1}, error, 1)))

    @property
    def receipt(self):
        (receipt,) = [*self.hub.receipts_of(self.hub.subscriber_ids()), *self.hub.departed_receipts()]
        return receipt


@pytest.fixture
async def pod(site, monkeypatch):
    site.put(NAME, b"one", grants=("shop/web",))
    client = await site.join("shop/web/a")
    await client.until(lambda: client.full)
    monkeypatch.setattr(Hub, "waiting", hub_runner.POSTPONE_FROM_SUBSCRIBERS)
    site.seconds = site.clock.now()
    site.clock.now = lambda: site.seconds
    return Pod(site)


@pytest.mark.parametrize("is_overdue", [False, True])
async def test_a_receipt_waits_until_the_others_are_served_or_it_is_overdue(pod, site, monkeypatch, is_overdue):
    pod.confirm()
    await asyncio.sleep(0)
    assert pod.receipt.placed == {}
    if is_overdue:
        site.seconds += hub_runner.MAX_POSTPONED_SECONDS + 0.01
    else:
        monkeypatch.setattr(Hub, "waiting", 0)
    await asyncio.sleep(0)
    assert pod.receipt.placed == {NAME: 1}


async def test_news_from_the_pod_neither_waits_nor_overtakes(pod):
    pod.confirm()
    pod.confirm("write_failed")
    assert pod.receipt.error == "write_failed"
    pod.connection.parse_postponed()
    assert pod.receipt.error == "write_failed"


async def test_the_last_receipt_of_a_lost_connection_counts(pod):
    pod.confirm()
    pod.connection._transport.abort()
    await eventually(lambda: len(pod.hub) == 0, "the connection is gone", pause=0)
    assert pod.receipt.placed == {NAME: 1}
