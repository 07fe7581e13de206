"""When a node closes streams to balance the load, and which ones."""

import random

import pytest

from raftsafe.node.delivery.balance import RETRY_SECONDS, SETTLE_SECONDS, Balancer, Load, may_move, parse_load
from raftsafe.node.delivery.members import ROUND_SECONDS
from raftsafe.node.store.rotation import NEXT, Rotation
from raftsafe.sidecar.wire import messages as m


class Cluster:
    """Each node has its own balancer. A sidecar that is sent away picks any other node that it can reach."""

    def __init__(self, *streams: int, unreachable: tuple[str, ...] = ()) -> None:
        self.streams = {f"safe-{number}": count for number, count in enumerate(streams)}
        self.balancers = {name: Balancer(name) for name in self.streams}
        self.reachable = [name for name in self.streams if name not in unreachable]
        self.overrides: dict[str, Load | None] = {}
        self.now, self.moved, self.most_per_round = 0.0, 0, 0
        self.random = random.Random(5)

    def run(self, seconds: float) -> None:
        for _ in range(int(seconds / ROUND_SECONDS)):
            self.now += ROUND_SECONDS
            loads = {name: Load(count, True, False) for name, count in self.streams.items()} | self.overrides
            for name, balancer in self.balancers.items():
                count = balancer.streams_to_move(loads, self.now)
                self.moved, self.most_per_round = self.moved + count, max(self.most_per_round, count)
                self.streams[name] -= count
                for _ in range(count):
                    self.streams[self.random.choice([other for other in self.reachable if other != name])] += 1


@pytest.mark.parametrize(
    "streams", [(15, 15, 0), (200, 0, 0), (5000, 5000, 0), (3333, 3333, 3334, 0, 0), (2500, 2500, 2500, 2500, 0)]
)
def test_streams_spread_slowly_and_then_stay(streams):
    cluster = Cluster(*streams)
    cluster.run(900)
    counts = cluster.streams.values()
    assert max(counts) - min(counts) <= max(3, 0.05 * sum(streams) / len(streams))
    assert cluster.most_per_round <= max(streams) / 1000 + 1 and cluster.moved <= sum(streams) * 1.1
    moved = cluster.moved
    cluster.run(900)
    assert cluster.moved == moved


@pytest.mark.parametrize("streams", [(0, 0, 0), (3, 0, 0), (75, 70, 55), (3400, 3500, 3100), (10_000,)])
def test_nearly_even_nodes_move_nothing(streams):
    cluster = Cluster(*streams)
    cluster.run(100)
    assert cluster.moved == 0


@pytest.mark.parametrize("load", [None, Load(0, False, False)], ids=["no load announced", "stale"])
def test_streams_move_only_after_every_member_has_been_current_for_a_while(load):
    cluster = Cluster(500, 500, 0)
    cluster.run(SETTLE_SECONDS - 1)
    cluster.overrides = {"safe-2": load}
    cluster.run(100)
    cluster.overrides = {}
    cluster.run(SETTLE_SECONDS - 1)
    assert cluster.moved == 0
    cluster.run(2)
    assert cluster.moved > 0


def test_moving_pauses_if_sidecars_cannot_reach_the_empty_node():
    cluster = Cluster(5000, 5000, 0, unreachable=("safe-2",))
    cluster.run(SETTLE_SECONDS + RETRY_SECONDS)
    assert 0 < cluster.moved < 400
    cluster.reachable.append("safe-2")
    cluster.run(100)
    assert cluster.streams["safe-2"] > 400


def test_announced_load_tolerates_other_releases():
    assert parse_load([7, True, False, "later"]) == parse_load((7, True, False)) == Load(7, True, False)
    assert [parse_load(announced) for announced in (None, [], "abc", ["7", True, False])] == [None] * 4


@pytest.fixture
def idle(world):
    """A subscriber that has confirmed its only secret."""
    world.source.put("shop/db", b"one", grants=("shop/web",))
    subscriber = world.hub.subscriber(world.join())
    world.run()
    confirm(world, subscriber)
    return subscriber


def confirm(world, subscriber, error=""):
    world.hub.record_receipt(subscriber.id, m.Receipt(world.source.index, dict(subscriber.versions), error, 1), 1)


def test_a_sidecar_may_move_only_after_it_has_confirmed_a_change(world, idle):
    assert may_move(idle, world.source.get)
    world.source.put("shop/db", b"two")
    world.run()
    assert not may_move(idle, world.source.get)
    confirm(world, idle, error="write_failed")
    assert not may_move(idle, world.source.get)
    confirm(world, idle)
    assert may_move(idle, world.source.get)


def test_an_init_container_is_not_moved(world, idle):
    init = world.hub.subscriber(world.join(mode="init"))
    world.run()
    confirm(world, init)
    assert not may_move(init, world.source.get)


def test_a_sidecar_stays_during_a_canary_of_its_secret_even_if_it_is_no_first_pod(world, idle):
    world.source.put("shop/other", b"one", grants=("shop/worker",))
    world.source.tried("shop/other", b"two", "shop/another-pod")
    world.run()
    assert may_move(idle, world.source.get)
    world.source.tried("shop/db", b"two", "shop/another-pod")
    world.run()
    assert not may_move(idle, world.source.get)


def test_a_sidecar_stays_while_a_rotation_step_waits_for_pods(world, idle):
    world.source.put("shop/db", rotation=Rotation(1, NEXT))
    assert not may_move(idle, world.source.get)
    world.source.put("shop/db", rotation=Rotation(1))
    assert may_move(idle, world.source.get)
