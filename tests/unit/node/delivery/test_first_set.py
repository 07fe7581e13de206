"""A new pod gets its first files from a node that is up to date, unless it reaches none."""

import asyncio

import pytest

from raftsafe.model.errors import Retry
from raftsafe.node.delivery.first_set import MAX_WAIT_SECONDS, FirstSet
from raftsafe.sidecar.wire import messages as m

from .world import identity


class Node:
    """A node that has not noticed yet that it lost the majority."""

    def __init__(self, is_applier=False):
        self.time, self.current, self.checks = 0.0, False, 0
        self.leader_responds = asyncio.Event()
        self.leader_responds.set()
        self._first_set = FirstSet(self.confirm, lambda: False, self, lambda *_: is_applier)

    def now(self):
        return self.time

    async def confirm(self, timeout):
        self.checks += 1
        current = self.current
        await self.leader_responds.wait()
        if not current:
            raise Retry("no quorum")
        return True

    async def serves(self, pod="web-1", instance="1", **hello):
        hello = m.Hello(versions=(3,), token="t", pod="web", instance=instance, agent="test", **hello)
        try:
            await self._first_set.check(identity("shop", "web", pod, 0), hello)
        except Retry:
            return False
        return True

    async def seconds_until_served(self, interval, **hello):
        start = self.time
        while not await self.serves(**hello):
            self.time += interval
        return self.time - start


@pytest.mark.parametrize("hello", [{"mode": "run"}, {"mode": "init"}, {"mode": "init", "index": 1}])
async def test_stale_node_refuses_a_new_pod_and_sends_no_secret(site, hello):
    site.put("shop/db", b"revoked elsewhere", grants=("shop/web",))
    site.is_stale = True
    client = await site.join(**hello)
    await client.until(lambda: client.ended or client.full)
    assert client.held == {}
    assert client.refused.code == "unavailable" and client.refused.retry_ms > 0


@pytest.mark.parametrize(("interval", "seconds"), [(1, 11), (2, 10), (6, 6), (11, 11)])
async def test_pod_that_keeps_returning_is_served_at_its_last_attempt_before_the_limit(interval, seconds):
    node = Node()
    assert await node.seconds_until_served(interval) == seconds
    assert not await node.serves("web-2")


async def test_restarted_init_container_continues_the_wait_of_its_pod():
    node = Node()
    assert not await node.serves(instance="1")
    node.time = MAX_WAIT_SECONDS
    assert await node.serves(instance="2")


async def test_pods_with_unbound_tokens_wait_separately():
    node = Node()
    await node.seconds_until_served(1, pod=None, instance="1")
    assert not await node.serves(pod=None, instance="2")


async def test_wait_starts_again_after_the_node_was_up_to_date():
    node = Node()
    assert not await node.serves()
    node.time, node.current = 60.0, True
    assert await node.serves("web-2")
    node.current = False
    assert not await node.serves()


async def test_running_pod_reconnects_without_a_check():
    node = Node()
    assert await node.serves(index=5)
    assert node.checks == 0


async def test_pods_share_only_a_check_that_begins_after_they_arrive(eventually):
    node = Node()
    node.current = True
    node.leader_responds.clear()
    early = asyncio.create_task(node.serves("early"))
    await eventually(lambda: node.checks == 1)
    node.current = False
    disconnected, *late = (asyncio.create_task(node.serves(f"late-{number}")) for number in range(50))
    await asyncio.sleep(0)
    disconnected.cancel()
    node.leader_responds.set()
    assert await early
    assert not any(await asyncio.gather(*late))
    assert node.checks == 2


async def test_applier_never_starts_from_a_node_that_is_not_up_to_date():
    node = Node(is_applier=True)
    for _ in range(5):
        assert not await node.serves()
        node.time += 60
    node.current = True
    assert await node.serves()
