"""Listings of many pods leave the event loop to Raft at regular intervals."""

import asyncio

import pytest

from raftsafe.node.base.clock import SystemClock
from raftsafe.node.delivery import rollout
from raftsafe.node.delivery.orphans import Orphans, pack

PODS = 100
PER_TURN = 10


@pytest.fixture
def record(world, monkeypatch):
    monkeypatch.setattr(rollout, "RECEIPTS_PER_TURN", PER_TURN)
    return world.source.put("shop/db", b"one", grants=("shop/web",))


async def with_turns(listing):
    """Return the result of a coroutine, and how many iterations of the event loop it took."""
    task, turns = asyncio.ensure_future(listing), 0
    while not task.done():
        await asyncio.sleep(0)
        turns += 1
    return task.result(), turns


async def test_receipts_are_listed_in_slices(world, record):
    for _ in range(PODS):
        world.join()
    receipts, turns = await with_turns(rollout.all_receipts(world.hub))
    assert len(receipts) == PODS and turns >= PODS / PER_TURN


async def test_departed_pods_are_evaluated_in_slices(world, record):
    for _ in range(PODS):
        world.hub.unsubscribe(world.join(), world.wall_ms)

    async def listing():
        return [pod async for pod in rollout.standings(world.hub, record, SystemClock(), lambda: False)]

    pods, turns = await with_turns(listing())
    assert len(pods) == PODS and turns >= PODS / PER_TURN


async def test_pods_of_a_lost_member_are_evaluated_in_slices(record):
    orphans = Orphans()
    lists = {"a": pack([]), "b": pack([]), "c": pack(("shop", "web", f"p{n}", "run") for n in range(PODS))}
    orphans.update(lists, "abc", 1)
    orphans.update(lists, "ab", 2)
    lost, turns = await with_turns(rollout.orphaned_standings(orphans, record, 3))
    assert len(lost["c"][1]) == PODS and turns >= PODS / PER_TURN
