"""After restored volumes, a pod with another value under a version number is not current, and gets the store's."""

import pytest

from raftsafe.node.delivery.rollout import standing_of
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons

from .world import World

NAME = "shop/db"
RESENT = [("Gone", NAME, reasons.NOT_FOUND), (NAME, 2)]


@pytest.fixture
def world():
    world = World()
    put(world)
    put(world)
    return world


def put(world):
    return world.source.put(NAME, b"right", grants=("*/*",))


def written_ms(world):
    return world.source.get(NAME).written_ms


def reason(world):
    (receipt,) = world.receipts()
    return standing_of(world.source.get(NAME), receipt, world.wall_ms, False, world.hub.index).reason


def confirm(world, pod, version, error=""):
    world.hub.record_receipt(pod, m.Receipt(world.hub.index, {NAME: version}, error, 0), world.wall_ms)


@pytest.mark.parametrize("identity", ["shop/web", "other/web"], ids=["own", "foreign"])
def test_another_value_is_replaced_and_current_only_once_it_is_written(world, identity):
    pod = world.join(identity, have={NAME: 2}, written={NAME: written_ms(world) + 1}, resumed=True)
    assert reason(world) == reasons.POD_BEHIND
    assert world.said(world.take(pod)) == [*RESENT, "FULL"]
    assert reason(world) == reasons.POD_BEHIND
    confirm(world, pod, 2, reasons.WRITE_FAILED)
    assert reason(world) == reasons.WRITE_FAILED
    confirm(world, pod, 2)
    assert reason(world) == ""
    assert world.take(pod) == []


def test_the_same_value_is_not_sent_again(world):
    pod = world.join(have={NAME: 2}, written={NAME: written_ms(world)}, resumed=True, doubtful_after_ms=-1)
    assert world.said(world.take(pod)) == ["FULL"]
    assert reason(world) == ""


def test_a_pod_that_is_ahead_keeps_its_value_until_the_store_reuses_its_number(world):
    pod = world.join(have={NAME: 4}, resumed=True)
    assert world.said(world.take(pod)) == ["FULL"]
    put(world)
    assert world.take(pod) == []
    assert reason(world) == reasons.AHEAD
    put(world)
    assert world.said(world.take(pod)) == [("Gone", NAME, reasons.NOT_FOUND), (NAME, 4), "SYNC"]
    assert reason(world) == reasons.POD_BEHIND
    confirm(world, pod, 4)
    assert reason(world) == ""


@pytest.mark.parametrize(("after", "expected"), [(-1, RESENT), (0, []), (None, [])])
def test_an_older_sidecar_is_sent_only_doubtful_versions_again(world, after, expected):
    doubtful_after_ms = None if after is None else written_ms(world) + after
    pod = world.join(have={NAME: 2}, resumed=True, doubtful_after_ms=doubtful_after_ms)
    assert world.said(world.take(pod)) == [*expected, "FULL"]


def test_the_replacement_needs_a_grant(world):
    world.source.put(NAME, b"right", grants=("shop/api",))
    pod = world.join(have={NAME: 3}, written={NAME: written_ms(world) + 1}, resumed=True)
    assert world.said(world.take(pod)) == [("Gone", NAME, reasons.NOT_GRANTED), "FULL"]
