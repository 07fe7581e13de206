"""The exchange between store nodes, on a real listener. The other members are only announcements."""

from types import SimpleNamespace

import pytest

from raftsafe.model.errors import Retry
from raftsafe.node.delivery import orphans
from raftsafe.node.delivery.balance import SETTLE_SECONDS
from raftsafe.node.delivery.members import SLOW_FAILOVER_SECONDS, Members
from raftsafe.sidecar.wire import messages as m


class Node:
    """safe-0 with its listener, in a store that is large from four pods on."""

    def __init__(self, site, eventually):
        self.site, self.eventually = site, eventually
        self.now, self.stale = 0.0, False
        self.announced = {"safe-0": {}, "safe-1": {}}
        clock = SimpleNamespace(now=lambda: self.now, wall_ms=lambda: 1)
        self.members = Members(self, site.source, site.world.hub, site.server, clock, "safe-0")
        self.other_serves()
        site.put("shop/db", b"one", grants=("shop/web",))

    @property
    def connected(self):
        return frozenset(["safe-1"] if self.announced["safe-1"] else [])

    def announce(self, **parts):
        self.announced["safe-0"] |= parts

    def announcements(self):
        return self.announced

    def other_serves(self, *pods, slow=False):
        served = orphans.pack(("shop", "web", pod, "run") for pod in pods)
        self.announced["safe-1"] = {"pods": served, "load": [len(pods), True, slow]}

    async def join(self, pod):
        client = await self.site.join(f"shop/web/{pod}")
        await client.until(lambda: client.full)
        client.send(client.protocol.send(m.Receipt(self.site.source.index, client.versions(), "", 1)))
        await self.eventually(lambda: all(receipt.at_ms for receipt in self.site.world.receipts()))
        return client

    async def round_after(self, seconds=1.0):
        self.now += seconds
        await self.members.run_round()
        return self.site.server.stats()["subscribers"]


@pytest.fixture
async def node(start_site, eventually):
    return Node(await start_site(large_store_pods=3), eventually)


async def test_streams_are_slow_once_all_nodes_together_exceed_the_limit(node):
    await node.join("a")
    node.other_serves("a", "b", "c")  # "a" has just moved, and counts once
    await node.round_after()
    assert (await node.join("d")).welcome.heartbeat_ms == 1500
    await node.round_after()
    assert (await node.join("e")).welcome.heartbeat_ms == 15_000
    await node.round_after()
    assert node.announced["safe-0"]["load"] == (3, True, True)


async def test_only_slow_streams_are_reopened_after_the_store_has_become_small(node):
    fast = await node.join("a")
    node.other_serves("b", "c", "d")
    await node.round_after()
    slow = await node.join("e")
    assert await node.round_after(SETTLE_SECONDS) == 2
    node.other_serves("b")
    assert await node.round_after() == 2
    assert await node.round_after(SETTLE_SECONDS) == 1
    await slow.until(lambda: slow.goaway)
    assert not fast.ended and (await node.join("e")).welcome.heartbeat_ms == 1500


@pytest.fixture
async def crowded(start_site, eventually):
    """A node with eight streams beside an empty one, about to give up the first."""
    node = Node(await start_site(), eventually)
    for number in range(8):
        await node.join(f"web-{number}")
    assert await node.round_after() == 8
    node.now += SETTLE_SECONDS
    return node


async def test_a_crowded_node_gives_up_its_oldest_stream(crowded):
    assert await crowded.round_after() == 7
    oldest = crowded.site.clients[0]
    await oldest.until(lambda: oldest.goaway)
    assert oldest.goaway.avoid_ms > 0


async def test_no_stream_is_given_up_if_a_new_one_would_be_rejected(crowded):
    async def unavailable(token):
        raise Retry("the API server has not confirmed any token for an hour")

    crowded.site.verifying = unavailable
    assert await crowded.round_after() == 8


async def test_a_stream_stays_if_a_change_arrives_while_its_token_is_checked(crowded):
    async def verify_during_a_put(token):
        crowded.site.put("shop/db", b"two")
        return await crowded.site.verify(token)

    crowded.site.verifying = verify_during_a_put
    assert await crowded.round_after() == 8


async def test_a_lost_member_with_slow_streams_gets_more_time_for_its_pods_to_move(node):
    await node.round_after()
    assert node.members.extra_failover_seconds("safe-1") == 0
    node.other_serves("a", slow=True)
    await node.round_after()
    node.announced["safe-1"] = {}
    await node.round_after()
    assert node.members.extra_failover_seconds("safe-1") == SLOW_FAILOVER_SECONDS
