"""A real sidecar whose check is optional, because its pod may be a worker that only shares the annotation."""

import pytest

from raftsafe.sidecar.settings import route
from raftsafe.sidecar.wire import messages as m

from ...fakes.held import application, is_ready

__all__ = ["application"]  # a fixture

pytestmark = pytest.mark.slow


def report(node):
    receipts = [receipt for peer in node.peers for receipt in peer.receipts()]
    return receipts[-1].report if receipts else m.Report()


@pytest.fixture
async def node(rig):
    made = await rig.node("safe-0")
    made.put("shop/key", 2, {"value": b"new"})
    made.trials = {"shop/key": 2}
    return made


@pytest.fixture
def start(rig, node, application):
    def start(*, holds, within=1):
        settings = application.settings(within) | {"SAFE_HOLD": "true" if holds else "false"}
        settings[route.VARIABLE] = route.unparse((), calls_pod_address=False, is_https=False, is_optional=True)
        return rig.start("run", SAFE_NOTIFY="restart", **settings)

    return start


@pytest.mark.parametrize("holds", [True, False])
async def test_pod_that_never_listens_is_healthy(rig, node, start, wait_until, holds):
    await start(holds=holds)
    await wait_until(lambda: report(node).told == node.index and (not holds or is_ready(rig.mount)))
    assert not report(node).unwell and not report(node).held and not report(node).listens


async def test_server_that_listens_in_time_stays_held_until_it_passes(rig, node, start, application, wait_until):
    await start(holds=True, within=60)
    await wait_until(lambda: report(node).held)
    application.listen()
    await wait_until(lambda: "500" in report(node).held)
    assert not is_ready(rig.mount)
    application.status = 200
    await wait_until(lambda: is_ready(rig.mount))


async def test_server_that_listens_later_is_checked_then(node, start, application, wait_until):
    await start(holds=False)
    await wait_until(lambda: report(node).told == node.index)
    application.listen()
    await wait_until(lambda: "500" in report(node).unwell)
    assert report(node).listens
    assert application.requests > 1, "it gets the time to warm up"
