"""Which versions a node lists as on trial for a sidecar with `hold=yes`. The store and the hub are real."""

import pytest

from raftsafe.model.canaries import Way
from raftsafe.node.delivery import trials
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.subscriber import Subscriber
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.node.store import commands as c
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.writes.generated.steps import next_step

from ....fakes.plans import passed, plan_of
from ..rotations import world as rotations
from .stored_canary import NAME, StoredCanary, restarted

NEW_POD = {"pod": "web-1", "pinned": frozenset("*"), "tries_at_startup": True, "is_new": True, "holds": True}


def start_canary(world):
    canary = StoredCanary(NEWEST)
    world.hub = Hub(canary.log.store, world.opener, "safe-0")
    canary.plan(restarted("web-1", way=Way.HOLD))
    return canary


def test_only_a_pod_that_asks_and_has_the_version_is_told(world):
    start_canary(world)
    assert world.take(world.join(**NEW_POD))[-1].trials == {NAME: 2}
    assert world.take(world.join("shop/worker", **NEW_POD | {"pod": "worker-1"}))[-1].trials == {}
    assert world.take(world.join(**NEW_POD | {"holds": False}))[-1].trials is None


@pytest.mark.parametrize("ending", ["undo", "put", "canary"])
def test_version_that_did_not_pass_stays_listed_while_the_pod_has_it(world, ending):
    store = start_canary(world)
    if ending == "undo":
        store.do(c.Undo)
    else:
        store.put(b"three", canary=ending == "canary")
    world.opener.broken.add(NAME)
    number = world.join(**NEW_POD | {"is_new": False}, have={NAME: 2})
    assert world.take(number)[-1].trials == {NAME: 2}


@pytest.mark.parametrize("overlap", [None, "1h"])
def test_scheduled_rotation_is_listed_until_it_has_passed(world, overlap):
    store = rotations.World()
    world.hub = Hub(store.store, store.keyring, "safe-0")
    store.put(overlap=overlap, rotate_canary=True)
    store.do(next_step(store.keyring, store.keyring, store, store.origin(), store.record).command)
    store.do(
        c.Advance(**store.origin(), name=rotations.NAME, index=store.record.index, plan=plan_of(restarted("web-1")))
    )
    number = world.join(**NEW_POD)
    assert world.take(number)[-1].trials == {rotations.NAME: 2}
    store.do(c.Settle(**store.origin(), name=rotations.NAME, index=store.record.index, verdict=passed()))
    (sync,) = world.take(number)
    assert sync.trials == {}


def test_applier_is_not_held_for_a_version_that_waits_for_it():
    store = rotations.ApplierWorld()
    store.rotate()
    assert store.record.awaits_applier
    held = {rotations.NAME: store.record.version}
    applier = Subscriber(1, Subscription("shop", "applier", "applier-0", "1", holds=True), held, 0, False)
    assert trials.of(applier, store.store) == {}
