"""Canaries of a store with three nodes: real drivers, reports and store, with a log that is applied at once."""

from __future__ import annotations

import asyncio
import dataclasses
import json
import logging
from types import SimpleNamespace
from typing import Any

import msgpack
import pytest

from node.audit.audit_log import NodeAudit
from node.canaries.driver import FIRST_REPORT_DELAY_SECONDS, NODE_AWAY_SECONDS, CanaryDriver
from node.canaries.holders import MAX_HOLDERS, holdings
from node.certificates.trials import TrialChecker
from node.committer import Committer
from node.delivery.receipts import Receipt
from node.delivery.rollout import RECEIPTS_PER_TURN, standing_of
from node.errors import Retry
from node.model.answers import Standing
from node.staleness import StalenessAnnouncer
from node.store import commands as c
from node.store.canary import pod_number
from node.store.command_bytes import encode
from node.store.levels import NEWEST, RELEASES
from node.store.records import Record
from node.store.store import Store
from sidecar.wire import messages as m

from ....fakes.records import built

NODES = ("safe-0", "safe-1", "safe-2")
NAME = "shop/db"


class World:
    """`pods`: which node has each; a pod has what it is to have at once, and is well unless it is in `unwell`."""

    def __init__(self, level: int = NEWEST) -> None:
        self.now, self.store = 1000.0, Store()
        self.announcements: dict[str, dict[str, Any]] = {}
        self.leader, self.gone, self.quorum = "safe-0", set[str](), True
        self.pods = {f"web-{number}": NODES[number % 3] for number in range(8)}
        self.stale: set[str] = set()
        self.answers_lost = False  # commands are applied, and their proposer is not told
        self.unwell: dict[str, str] = {}
        self.pinned: set[str] = set()
        self.report = m.Report()  # what else pods in the canary say
        self.departed: list[Receipt] = []
        self.had: dict[str, set[int]] = {pod: set() for pod in self.pods}
        self.do(c.RaiseLevel, level=level, release=RELEASES[level])
        self.committers: dict[str, Committer] = {}
        self.drivers = {name: self.driver(name) for name in NODES}

    def driver(self, name: str) -> CanaryDriver:
        raft: Any = Raft(self, name)
        clock: Any = SimpleNamespace(now=lambda: self.now, wall_ms=lambda: int(self.now * 1000), token=self.token)

        async def connected(record: Record) -> list[Standing]:
            return [self.standing(record, pod, name) for pod, node in self.pods.items() if node == name]

        committer = self.committers[name] = Committer(raft, self.store, NodeAudit(name, clock))
        driver = CanaryDriver(
            raft, self.store, committer, connected, clock, name, lambda: [r for r in self.departed if r.node == name]
        )
        driver._first_report_at = self.now + FIRST_REPORT_DELAY_SECONDS
        return driver

    def token(self, size: int) -> bytes:
        return self.store.index.to_bytes(size, "big")

    def do(self, kind: Any, **more: Any) -> dict[str, Any]:
        command = built(kind, rid=self.token(16), actor="me", **{"t": 1, **more})
        answer: dict[str, Any] = msgpack.unpackb(self.store.apply(self.store.index + 1, encode(command, NEWEST)))
        return answer

    def put(self, value: bytes, canary: bool = False) -> None:
        content = {"fields": (("value", 1),), "generation": 1, "write_id": value, "sealed": value}
        self.do(c.Put, name=NAME, grants=("shop/web",), canary=canary, **content)

    def standing(self, record: Record, pod: str, node: str) -> Standing:
        return standing_of(record, self.receipt(record, pod, node), int(self.now * 1000), False, record.index)

    def receipt(self, record: Record, pod: str, node: str) -> Receipt:
        pinned = frozenset({NAME} if pod in self.pinned else ())
        receipt = Receipt(pod, "shop", "web", node, 1, record.index, {NAME: 99}, "", "run", "", at_ms=1, pinned=pinned)
        receipt = dataclasses.replace(receipt, notify_kind="http")
        due = standing_of(record, receipt, int(self.now * 1000), False, 0)
        version = record.version if due.in_canary or record.trying is None else record.trying.before
        self.had[pod].add(version)
        said = dataclasses.replace(self.report, unwell=self.unwell.get(pod, "")) if due.in_canary else m.Report()
        return dataclasses.replace(receipt, placed={NAME: version}, report=dataclasses.replace(said, told=record.index))

    def add(self, pod: str) -> None:
        self.pods[pod], self.had[pod] = NODES[len(self.had) % 3], set()

    def leave(self, pod: str, goodbye: bool = True, **last: Any) -> None:
        """`last`: what its last report says."""
        receipt = self.receipt(self.record, pod, self.pods.pop(pod))
        receipt = dataclasses.replace(receipt, report=dataclasses.replace(receipt.report, **last))
        self.departed.append(receipt.departed(int(self.now * 1000), goodbye))

    def number(self, pod: str) -> int:
        return pod_number(NAME, self.record.canary, f"shop/{pod}")

    def step(self, seconds: float = 1.0) -> None:
        self.now += seconds
        for name, driver in self.drivers.items():
            if name not in self.gone | self.stale:
                asyncio.run(self.look(driver))

    async def look(self, driver: CanaryDriver) -> None:
        found = driver._active_canaries()
        await driver._report(found)
        await driver._lead(found)

    def lose(self, node: str) -> None:
        """Its pods go to the others."""
        self.gone.add(node)
        self.announcements.pop(node, None)
        rest = [name for name in NODES if name not in self.gone]
        self.leader = rest[0] if self.leader == node else self.leader
        self.pods = {pod: rest[0] if where == node else where for pod, where in self.pods.items()}

    def hang_disk(self, node: str) -> None:
        """The node stays connected, but its reports no longer follow the store."""
        self.stale.add(node)
        StalenessAnnouncer(Raft(self, node)).announce()

    def until(self, condition: Any, seconds: int = 120) -> None:
        for _ in range(seconds):
            if condition():
                return
            self.step()
        raise AssertionError(self.record)

    @property
    def record(self) -> Record:
        found = self.store.get(NAME)
        assert found is not None
        return found


class Raft:
    def __init__(self, world: World, name: str) -> None:
        self._world, self._name = world, name

    @property
    def leading(self) -> bool:
        return self._world.leader == self._name

    @property
    def has_quorum(self) -> bool:
        return self._world.quorum

    @property
    def stale(self) -> bool:
        return self._name in self._world.stale

    def status(self) -> Any:
        return SimpleNamespace(connected=[name for name in NODES if name not in self._world.gone])

    def announce(self, **parts: Any) -> None:
        own = self._world.announcements.setdefault(self._name, {})
        own.update(msgpack.unpackb(msgpack.packb(parts), use_list=False))

    def announcements(self) -> dict[str, Any]:
        return {name: self._world.announcements.get(name, {}) for name in NODES}

    async def propose(self, command: bytes, timeout: float) -> bytes:
        if not self._world.quorum:
            raise Retry("no quorum")
        result = self._world.store.apply(self._world.store.index + 1, command)
        if self._world.answers_lost:
            raise Retry("the leader has changed").unsure()
        return result


@pytest.fixture
def world() -> World:
    made = World()
    made.put(b"one")
    made.step(FIRST_REPORT_DELAY_SECONDS)
    return made


def having(world: World, version: int) -> int:
    return sum(version in had for had in world.had.values())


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
    assert all(parts == {"canaries": {}, "canary_pods": {}} for parts in world.announcements.values())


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


@pytest.mark.parametrize(("level", "more"), [(NEWEST, ["shop/a", "shop/b", "shop/c", "shop/d"]), (4, [])])
def test_the_canaries_of_one_namespace_do_not_hold_up_those_of_another(level, more):
    world, lab = World(level), [f"lab/s{number}" for number in range(40)]
    for name in (*lab, *(f"shop/{letter}" for letter in "abcde")):
        for value in (b"1", b"2"):
            content = {"fields": (("value", 1),), "generation": 1, "write_id": value, "sealed": value}
            world.do(c.Put, name=name, canary=value == b"2", **content)
    assert [record.name for record in world.drivers["safe-0"]._active_canaries()] == lab[:32] + more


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
    assert len(report.holders) == MAX_HOLDERS
    assert report.holders == holdings(record, receipts, int(world.now * 1000)).holders
    assert report.departures[0].pod == f"shop/{receipts[-1].pod}"
