"""Canaries of a store with three nodes: real drivers, reports and store, with a log that is applied at once."""

import asyncio
import dataclasses
import json
import logging
from types import SimpleNamespace
from typing import Any

import pytest

from raftsafe.node.canaries.driver import FIRST_REPORT_DELAY_SECONDS, NODE_AWAY_SECONDS
from raftsafe.node.canaries.recipients import MAX_RECIPIENTS, find_trial_pods
from raftsafe.node.certificates.trials import TrialChecker
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import RECEIPTS_PER_TURN
from raftsafe.node.store import commands as c
from raftsafe.node.store.records import Record

from .world import NAME, NODES, World, having


@pytest.fixture
def world() -> World:
    made = World()
    made.put(b"one")
    made.step(FIRST_REPORT_DELAY_SECONDS)
    return made


def test_good_version_reaches_one_pod_then_some_then_all(world: World) -> None:
    world.put(b"two", canary=True)
    seen = []
    while world.record.trying is not None:
        world.step()
        seen.append((having(world, 2), world.record.canary.wave if world.record.canary else 0))
        assert len(seen) < 60
    assert [count for count, _ in seen] == sorted(count for count, _ in seen)
    assert {1, 2, 8} <= {count for count, _ in seen} and world.record.version == 2


def test_bad_version_is_undone_before_other_pods_get_it(world: World, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, logger="audit")
    world.unwell = dict.fromkeys(world.pods, "GET /healthz: HTTP 500")
    world.put(b"two", canary=True)
    world.until(lambda: world.record.version == 3)
    assert world.record.sealed == b"one" and having(world, 2) == 1
    canary = world.record.canary
    assert canary is not None and canary.undone and canary.why.endswith(": GET /healthz: HTTP 500")
    lines = [json.loads(line.message) for line in caplog.records if line.name == "audit"]
    assert [(line["event"], line["version"]) for line in lines] == [("canary.admit", 2), ("canary.undo", 3)]
    assert lines[1]["reason"] == canary.why and lines[0]["pod"] == canary.pods[0][0]


def test_leader_undoes_a_truncated_certificate_before_it_admits_a_pod(world: World) -> None:
    plaintext: Any = SimpleNamespace(open_value=lambda name, generation, write_id, sealed: {"value": sealed})
    world.drivers[world.leader]._checker = TrialChecker(plaintext)
    world.put(b"-----BEGIN CERTIFICATE-----\nMIIB", canary=True)
    world.until(lambda: world.record.trying is None)
    assert world.record.sealed == b"one" and having(world, 2) == 0
    assert world.record.canary.why == "the field value has a truncated PEM block"


def test_canary_continues_under_a_new_leader(world: World) -> None:
    world.put(b"two", canary=True)
    world.until(lambda: having(world, 2) == 1)
    world.lose("safe-0")
    at = world.now
    world.until(lambda: world.record.canary is None)
    assert world.record.version == 2 and world.now - at > NODE_AWAY_SECONDS and having(world, 2) == 8


def test_steps_whose_answer_is_lost_are_audited_once(world: World, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, logger="audit")
    world.answers_lost, world.unwell = True, dict.fromkeys(world.pods, "HTTP 500")
    world.put(b"two", canary=True)
    world.until(lambda: world.record.version == 3)
    world.committers["safe-0"].resolve()
    lines = [json.loads(line.message) for line in caplog.records if line.name == "audit"]
    assert [(line["event"], line["version"]) for line in lines] == [("canary.admit", 2), ("canary.undo", 3)]


def test_healthy_canary_passes_while_a_follower_is_stale(world: World) -> None:
    world.pods = dict.fromkeys(world.pods, "safe-1")
    world.hang_disk("safe-2")
    world.put(b"two", canary=True)
    world.until(lambda: world.record.trying is None)
    assert world.record.version == 2 and having(world, 2) == 8


def test_canary_waits_for_the_pods_of_a_stale_follower_to_move(world: World) -> None:
    world.hang_disk("safe-2")
    world.put(b"two", canary=True)
    for _ in range(int(NODE_AWAY_SECONDS)):
        world.step()
    assert not world.record.trying.pods


def test_canary_waits_longer_for_the_pods_of_a_node_with_slow_heartbeats(world: World) -> None:
    world.drivers[world.leader]._extra_failover_seconds = lambda member: 20.0
    world.hang_disk("safe-2")
    world.put(b"two", canary=True)
    for _ in range(int(NODE_AWAY_SECONDS) + 20):
        world.step()
    assert not world.record.trying.pods
    world.until(lambda: world.record.trying.pods)


def test_unhealthy_pod_on_a_stale_follower_undoes_the_canary(world: World) -> None:
    world.pods = dict.fromkeys(world.pods, "safe-2")
    world.put(b"two", canary=True)
    world.until(lambda: world.record.trying.pods)
    world.unwell = dict.fromkeys(world.pods, "HTTP 500")
    world.announcements["safe-2"]["stale"] = True
    world.drivers["safe-0"]._away_since["safe-2"] = world.now - NODE_AWAY_SECONDS
    world.until(lambda: world.record.trying is None)
    assert world.record.canary.why.endswith("HTTP 500")


@pytest.mark.extended
def test_canary_and_its_timers_pause_without_a_quorum(world: World) -> None:
    world.put(b"two", canary=True)
    world.until(lambda: having(world, 2) == 1)
    world.quorum, before = False, world.record
    for _ in range(400):
        world.step()
    assert world.record is before
    world.quorum = True
    world.until(lambda: world.record.canary is None)
    assert world.record.version == 2


def test_newly_started_node_is_not_taken_for_one_without_pods(world: World) -> None:
    world.put(b"two", canary=True)
    pods, world.pods = world.pods, {}
    world.announcements.clear()
    world.drivers = {name: world.driver(name) for name in NODES}  # all start at once, and the pods take their time
    for _ in range(int(FIRST_REPORT_DELAY_SECONDS) - 2):
        world.step()
    assert world.record.trying is not None and not world.record.trying.pods
    world.pods = pods
    world.until(lambda: having(world, 2) == 1)


@pytest.mark.extended
def test_canary_of_a_deleted_secret_waits_for_the_undelete(world: World) -> None:
    world.put(b"two", canary=True)
    world.do(c.Delete, name=NAME)
    for _ in range(400):
        world.step()
    world.do(c.Undelete, name=NAME)
    world.until(lambda: world.record.canary is None)
    assert world.record.version == 2


def test_nothing_is_announced_without_a_canary(world: World) -> None:
    assert world.announcements == {}
    world.put(b"two", canary=True)
    world.until(lambda: world.record.canary is None)
    world.step()
    nothing = {"canaries": {}, "canary_pods": {}, "canary_holds": {}}
    assert all(parts == nothing for parts in world.announcements.values())


def test_a_canary_begins_when_its_version_is_valid() -> None:
    world = World()
    world.put(b"old")
    content = {"fields": (("value", 1),), "generation": 1, "write_id": b"new", "sealed": b"new"}
    world.do(c.Put, name=NAME, canary=True, not_before_ms=int(world.now + 1000) * 1000, **content)
    for _ in range(9):
        world.step(100)
    assert world.record.trying is not None and not world.record.trying.pods
    world.step(100)
    world.until(lambda: world.record.canary is None)
    assert world.record.sealed == b"new"


def test_a_canary_is_undone_when_only_its_own_version_expires() -> None:
    world = World()
    world.put(b"old")
    content = {"fields": (("value", 1),), "generation": 1, "write_id": b"new", "sealed": b"new"}
    world.do(c.Put, name=NAME, canary=True, expires_ms=int(world.now + 2) * 1000, **content)
    for _ in range(4):
        world.step(1)
    assert world.record.canary.undone and "expired" in world.record.canary.why
    assert world.record.sealed == b"old" and world.record.is_valid(int(world.now) * 1000)


def test_the_canaries_of_one_namespace_do_not_hold_up_those_of_another():
    world, lab = World(), [f"lab/s{number}" for number in range(40)]
    for name in (*lab, *(f"shop/{letter}" for letter in "abcde")):
        for value in (b"1", b"2"):
            content = {"fields": (("value", 1),), "generation": 1, "write_id": value, "sealed": value}
            world.do(c.Put, name=name, canary=value == b"2", **content)
    assert [record.name for record in world.drivers["safe-0"]._active_canaries()] == [
        *lab[:32],
        "shop/a",
        "shop/b",
        "shop/c",
        "shop/d",
    ]


async def test_report_on_thousands_of_pods_yields_to_the_event_loop_and_loses_nothing():
    world = World()
    world.put(b"1")
    world.put(b"2", canary=True)
    world.do(c.Admit, name=NAME, index=world.record.index, wave=1, pod="shop/web-0")
    world.do(c.Admit, name=NAME, index=world.record.index, wave=3)
    record, driver = world.record, world.drivers["safe-0"]
    template = world.receipt(record, "web-0", "safe-0")
    receipts = [dataclasses.replace(template, pod=f"p{n}", pod_uid=f"uid-{n}") for n in range(3 * RECEIPTS_PER_TURN)]
    world.departed = [receipt.departed(number, False) for number, receipt in enumerate(receipts)]

    async def connected_receipts(_: Record) -> list[Receipt]:
        return receipts

    driver._receipts = connected_receipts
    reporting, turns = asyncio.ensure_future(driver._report_on(record, [])), 0
    while not reporting.done():
        turns += 1
        await asyncio.sleep(0)
    report = reporting.result()
    assert turns > (len(receipts) + len(world.departed)) // RECEIPTS_PER_TURN
    assert len(report.recipients) == MAX_RECIPIENTS
    assert report.recipients == find_trial_pods(record, receipts, int(world.now * 1000)).recipients
    assert report.departures[0].pod == f"shop/{receipts[-1].pod}"
