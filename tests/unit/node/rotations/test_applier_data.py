"""An applier gets and confirms only current data, and no namespace delays that of another."""

import random

import pytest
from msgspec.structs import replace

from raftsafe.model.attributes import KEPT, NONE
from raftsafe.node.delivery.actions import Send
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.node.rotations import turns
from raftsafe.node.rotations.report import Tally
from raftsafe.node.store import commands as c
from raftsafe.node.store.rotation import Rotation
from raftsafe.node.writes.generated.steps import replace_now
from raftsafe.sidecar.wire import messages as m
from raftsafe.terminal import output

from .world import APPLIER, NAME, NODES, ApplierWorld, World


def sent(world, hub):
    """The names of the secrets that the hub sends now."""
    hub.collect_changes()
    actions = []
    while hub.busy:
        actions += hub.work(world.wall_ms())
    return [action.record.name for action in actions if isinstance(action, Send) and action.record]


class Recreated(World):
    """An apply has generated the secret, and a new pod of the applier has connected."""

    def __init__(self, after_seconds=0, applier=APPLIER):
        super().__init__()
        self.time += after_seconds
        generation, sealed = self.keyring.seal_value(NAME, b"id", {"key": b"first"})
        content = {"fields": (("key", 5),), "generation": generation, "write_id": b"id", "sealed": sealed}
        content["attributes"] = replace(NONE, generate={"key": "bytes:8"}, applier=applier)
        content["rotation"] = Rotation(self.wall_ms(), provisional=True)
        self.do(c.Put(**self.origin(), name=NAME, grants=("shop/*",), **content))
        self.hubs[NODES[2]].subscribe(Subscription("shop", "applier", "applier", "1"), self.wall_ms())

    def connects(self, namespace="shop", **more):
        self.hubs[NODES[1]].subscribe(Subscription(namespace, "web", "web", "1", **more), self.wall_ms())

    async def applier_gets_it(self, seconds=3.0):
        await self.run(seconds=seconds)
        return sent(self, self.hubs[NODES[2]]) == [NAME]


async def test_provisional_value_waits_while_a_pod_of_another_node_has_a_former_one():
    world = Recreated()
    world.connects(kept=frozenset({NAME}))
    assert not await world.applier_gets_it(seconds=3600)
    world.do(replace_now(world.keyring, world.keyring, world, world.origin(), world.record).command)
    assert await world.applier_gets_it()


async def test_pod_with_a_former_value_has_time_to_move_to_another_node():
    world = Recreated()
    world.exists("web")
    world.connects(kept=frozenset({NAME}))
    await world.run(seconds=3600)
    world.away.add(NODES[1])
    assert not await world.applier_gets_it()


async def test_pod_without_a_grant_cannot_hold_up_a_provisional_value():
    world = Recreated()
    world.connects("other", kept=frozenset({NAME}), want=frozenset({NAME}))
    assert await world.applier_gets_it()


@pytest.mark.parametrize("init", [False, True])
@pytest.mark.parametrize("phase", ["Running", "Pending"])
async def test_disconnected_pod_that_names_the_secret_has_a_former_value_if_it_has_started(init, phase):
    world = Recreated()
    world.exists("web", init)
    world.listed["web"]["spec"]["initContainers"][0]["env"].append({"name": "SAFE_SECRETS", "value": NAME})
    world.listed["web"]["status"] = {"phase": phase}
    assert await world.applier_gets_it(seconds=3600) == (phase == "Pending")


@pytest.mark.parametrize("init", [False, True])
async def test_silent_pod_that_is_older_than_the_store_may_have_a_former_value(init):
    world = Recreated()
    world.exists("web", init)
    world.listed["web"]["status"] = {"phase": "Running"}
    assert not await world.applier_gets_it(seconds=3600)
    world.connects()
    assert await world.applier_gets_it()


async def test_silent_pod_that_is_younger_than_the_store_has_no_former_value():
    world = Recreated(after_seconds=3600)
    world.exists("web", init=True)
    world.listed["web"]["status"] = {"phase": "Running"}
    world.listed["web"]["metadata"]["creationTimestamp"] = output.when(world.wall_ms() - 60_000)
    assert await world.applier_gets_it()


async def test_applier_that_is_set_later_does_not_get_a_provisional_value_at_once():
    world = Recreated(applier=None)
    world.connects(kept=frozenset({NAME}))
    world.do(c.PatchMeta(**world.origin(), name=NAME, attributes=replace(KEPT, applier=APPLIER)))
    assert not await world.applier_gets_it()


@pytest.mark.parametrize("outcome", ["forced", "confirmed"])
async def test_pod_gives_up_its_former_value_once_the_provisional_one_is_released(outcome):
    world = Recreated()
    world.connects(kept=frozenset({NAME}))
    assert sent(world, world.hubs[NODES[1]]) == []
    world.do(c.NoteApplier(**world.origin(), name=NAME, index=world.record.index, version=1, outcome=outcome))
    assert sent(world, world.hubs[NODES[1]]) == [NAME]


async def test_provisional_value_waits_for_the_list_of_pods():
    world = Recreated()
    world.status = 503
    assert not await world.applier_gets_it()
    world.status = 200
    assert await world.applier_gets_it()


@pytest.mark.parametrize(("namespace", "want"), [("shop", ()), ("shop", (NAME,)), ("other", (NAME,))])
def test_stale_node_gives_an_applier_its_secret_only_after_catching_up(namespace, want):
    world = World()
    world.put(grants=("*/applier",), applier=f"{namespace}/applier")
    hub = world.hubs[NODES[2]]
    hub.set_stale(True)
    hub.subscribe(Subscription(namespace, "applier", "applier", "1", want=frozenset(want)), world.wall_ms())
    assert sent(world, hub) == []
    hub.set_stale(False)
    assert sent(world, hub) == [NAME]


@pytest.mark.parametrize(
    ("namespace", "want", "waits"), [("shop", (), True), ("other", ("other/db",), True), ("other", (), False)]
)
def test_another_namespace_cannot_make_a_pod_wait_for_a_quorum(namespace, want, waits):
    world = World()
    world.put(f"{namespace}/db", grants=(APPLIER,), applier=APPLIER)
    hub = world.hubs[NODES[0]]
    sent(world, hub)
    hello = m.Hello(versions=(3,), token="t", pod="pod", instance="1", agent="test", want=want)
    assert hub.is_applier("shop", "applier", hello) == waits
    assert not hub.is_applier("shop", "web", hello)


async def test_sidecar_that_cannot_verify_confirms_nothing():
    world = ApplierWorld()
    world.rotate(replace_now)
    world.applier_reports(told=None)
    await world.run(seconds=60)
    assert world.version_of("web") == 2


def test_applier_does_not_confirm_a_version_that_its_node_withholds():
    world = World()
    world.put(grants=(APPLIER,), applier=APPLIER, not_before_ms=world.wall_ms() + 1000)
    hub, tally = world.hubs[NODES[0]], Tally(1)
    number, _ = hub.subscribe(Subscription("shop", "applier", "applier", "1"), world.wall_ms())
    tally.add(world.record, hub.receipts_of([number]), world.wall_ms())
    assert tally.take().lagging == (("shop/applier", "behind"),)


@pytest.mark.parametrize("namespaces", [2, 7, 32, 33, 64])
def test_every_version_gets_a_turn_and_the_latest_needs_none(namespaces):
    record, chance = ApplierWorld().record, random.Random(namespaces)
    stuck = [
        replace(record, name=f"team{team}/s{number}", updated_ms=0)
        for team in range(namespaces)
        for number in range(chance.randint(17, 30))
    ]
    waiting, seen = [*stuck, replace(record, name="team0/urgent")], set()
    for turn in range(64):
        tracked = turns.select_tracked(waiting, turn * turns.TURN_MS)
        assert tracked == turns.select_tracked(waiting[::-1], turn * turns.TURN_MS)
        assert waiting[-1] in tracked and len(tracked) <= turns.MAX_TRACKED_STEPS + turns.MAX_LATEST
        seen |= {each.name for each in tracked}
    assert len(seen) == len(waiting)


def test_namespace_with_many_waiting_versions_takes_no_turn_from_another():
    record = ApplierWorld().record
    own = [replace(record, name=f"shop/s{number}", updated_ms=0) for number in range(16)]
    others = [replace(record, name=f"other/s{number}") for number in range(1000)]
    for turn in range(5):
        tracked = turns.select_tracked(own + others, turn * turns.TURN_MS)
        assert all(each in tracked for each in own)
