"""Secrets from other namespaces in a pod that takes all secrets: their order, pace and reports."""

from types import SimpleNamespace

import pytest

from raftsafe.model.attributes import NONE
from raftsafe.node.canaries import report
from raftsafe.node.canaries.report import Fact
from raftsafe.node.delivery import rollout, volume_planner
from raftsafe.node.delivery.explain import Explainer
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import names

from ....fakes.records import Record

ALL = ("*/*",)


@pytest.fixture
def four(monkeypatch):
    monkeypatch.setattr(names, "MAX_SECRETS", 4)


def join(world, **more):
    return world.join(room=1 << 30, **more)


def held(world, number):
    world.run()
    return set(world.hub._subscribers[number].versions)


def test_namespaces_take_turns_and_older_secrets_come_first(world, four):
    for age, name in enumerate(("lab/z", "lab/y", "lab/x", "lab/w", "zoo/ca", "shop/db")):
        world.source.put(name, b"1", grants=ALL, created_ms=age)
    assert held(world, join(world)) == {"shop/db", "lab/z", "lab/y", "zoo/ca"}
    assert held(world, join(world, named=frozenset({"lab/w"}))) == {"shop/db", "lab/w", "lab/z", "zoo/ca"}


def test_named_secret_evicts_an_unnamed_one_of_the_same_namespace(world, four):
    for name in "abcd":
        world.source.put(f"shop/{name}", b"1", grants=ALL)
    number = join(world, named=frozenset({"lab/ca"}))
    world.run()
    world.source.put("lab/ca", b"1", grants=ALL)
    assert held(world, number) == {"lab/ca", "shop/a", "shop/b", "shop/c"}


def test_an_own_rotation_overtakes_a_flood(make_world):
    world = make_world(queue_limit=3000)
    world.source.put("shop/db", b"1", grants=ALL)
    number = join(world)
    world.take(number)
    world.slow.add(number)
    for each in range(100):
        world.source.put(f"lab/k{each}", b"x" * 1000, grants=ALL)
    world.run()
    world.source.put("shop/db", b"2")
    for _ in range(60):
        world.drain(number)
    said = world.said(world.inbox[number])
    assert said.index("SYNC", said.index(("shop/db", 2))) < 12 and len(held(world, number)) == 101


def test_a_large_pod_gets_foreign_changes_in_batches_and_its_own_at_once(world, monkeypatch):
    monkeypatch.setattr(volume_planner, "THROTTLE_MIN_SECRETS", 2)
    for name in ("shop/db", "lab/a"):
        world.source.put(name, b"1", grants=ALL)
    number = join(world)
    world.take(number)
    world.source.put("shop/db", b"2")
    assert world.said(world.take(number)) == [("shop/db", 2), "SYNC"]
    for _ in range(5):
        world.source.put("lab/a", b"2")
        assert world.take(number) == []
    world.later(volume_planner.THROTTLE_INTERVAL_MS)
    assert world.said(world.take(number)) == [("lab/a", 6), "SYNC"]
    assert [world.hub.take_expected_receipt(number) for _ in range(4)] == [True, True, True, False]


def test_only_new_values_of_a_flood_wait_for_the_tick(world):
    for name in ("shop/db", "lab/a"):
        world.source.put(name, b"1", grants=ALL)
    number = join(world)
    world.take(number)
    world.hub.set_flooding(frozenset({"lab"}))
    for _ in range(3):
        world.source.put("lab/a", b"2")
        assert world.take(number) == []
    world.later(1)
    assert world.said(world.take(number)) == [("lab/a", 4), "SYNC"]
    world.source.put("shop/db", b"2")
    assert world.said(world.take(number)) == [("shop/db", 2), "SYNC"]
    world.source.put("lab/a", b"2", grants=("lab/other",))
    assert held(world, number) == {"shop/db"}


def test_a_shared_secret_is_sized_again_unless_only_its_value_is_new(world, monkeypatch):
    monkeypatch.setattr(Record, "attributes", NONE)
    world.source.put("lab/a", b"1", grants=ALL)
    number = world.join(room=1 << 16)
    for size, expected in ((1, {"lab/a"}), (1, {"lab/a"}), (1 << 17, set()), (1, {"lab/a"})):
        world.source.put("lab/a", b"2", fields=(("value", size),))
        assert held(world, number) == expected


def test_undecryptable_foreign_secret_does_not_delay_others(world):
    for name in ("shop/db", "lab/a"):
        world.source.put(name, b"1", grants=ALL)
    world.opener.broken.add("lab/a")
    assert world.said(world.take(join(world))) == [("shop/db", 1), ("Denied", "lab/a", "sealed"), "FULL"]


def reported(world, record, number):
    """Return what a node tells the leader about a pod."""
    [(_, sidecar)] = report.describe(record, world.hub.receipts_of([number]), 1)
    return sidecar


def test_a_pod_that_left_a_secret_out_is_explained_and_tries_no_canary(world, four):
    for name in "abcde":
        world.source.put(f"lab/{name}", b"1", grants=ALL)
    crowded, naming = join(world, pod="crowded"), join(world, pod="naming", want=["lab/e"])
    record = world.source.tried("lab/e", b"2", "shop/crowded")
    world.run()
    assert [Fact.UNUSED in reported(world, record, pod).facts for pod in (crowded, naming)] == [True, False]
    explainer = Explainer(world.source, world.hub, SimpleNamespace(wall_ms=lambda: 0))
    verdict = explainer.explain_secret("shop", "web", "lab/e")
    assert (verdict.allowed, verdict.code, verdict.pods, verdict.left_out) == (False, "left_out", 2, 1)
    assert verdict.hint.startswith("list lab/e in")
    assert explainer.explain_secret("shop", "web", "lab/a").allowed
    assert "with the default volume" in explainer.explain_secret("shop", "without-pods", "lab/e").detail


def test_a_pod_whose_file_omits_a_secret_does_not_count_as_having_it(world):
    record = world.source.put("lab/a", b"1", grants=ALL)
    number = join(world)
    world.run()
    world.hub.record_receipt(number, m.Receipt(1, {"lab/a": 1}, "", 1, m.Report(told=1, omitted={"lab/a": 0})), 1)
    standing = rollout.standing_of(record, *world.hub.receipts_of([number]), 1, False, 1)
    assert (standing.reason, standing.counts, standing.well) == ("left_out", False, None)


@pytest.mark.parametrize(("held_last", "how"), [(1, Fact.UNUSABLE), (0, Fact.UNUSED)])
def test_a_version_that_drops_out_of_a_file_fails_its_canary(world, held_last, how):
    world.source.put("lab/a", b"1", grants=ALL)
    own = world.source.put("shop/db", b"1", grants=ALL)
    number = join(world, pod="web")
    record = world.source.tried("lab/a", b"\xff", "shop/web")
    world.run()
    said = m.Report(told=9, omitted={"lab/a": held_last})
    world.hub.record_receipt(number, m.Receipt(9, {"lab/a": 2, "shop/db": 1}, "", 1, said), 1)
    [receipt] = world.hub.receipts_of([number])
    found = reported(world, record, number)
    assert found.facts & (Fact.UNUSABLE | Fact.UNUSED) == how
    assert found.error.startswith("it had the previous version") == (how == Fact.UNUSABLE)
    assert rollout.standing_of(own, receipt, 1, False, 9).well


def test_a_version_that_has_no_room_fails_its_canary_and_other_pods_keep_theirs(world):
    world.source.put("lab/a", b"1", grants=ALL)
    first, other = (world.join(pod=pod, room=1 << 16) for pod in ("first", "other"))
    world.run()
    world.source.tried("lab/a", b"large", "shop/first")
    record = world.source.put("lab/a", fields=(("value", 1 << 17),))
    assert (held(world, first), held(world, other)) == (set(), {"lab/a"})
    assert [Fact.UNUSABLE in reported(world, record, pod).facts for pod in (first, other)] == [True, False]


def test_new_foreign_secrets_follow_the_full_set_of_a_pod_with_the_files_of_another_store(world):
    for name in ("shop/db", "lab/kept", *(f"lab/k{number}" for number in range(40))):
        world.source.put(name, b"1", grants=ALL)
    said = world.said(world.take(world.join(former=("lab/kept", "lab/lost"))))
    assert said[:3] == [("shop/db", 1), ("lab/kept", 1), "FULL"] and len(said) == 44
