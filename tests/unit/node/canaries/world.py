"""A store of three nodes with real canary drivers and reports, and a log that is applied at once."""

import asyncio
import dataclasses
import json
from types import SimpleNamespace
from typing import Any

import msgpack

from raftsafe.model.api.answers import Standing
from raftsafe.model.errors import Retry
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.canaries.driver import FIRST_REPORT_DELAY_SECONDS, CanaryDriver
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import standing_of
from raftsafe.node.raft.staleness import StalenessAnnouncer
from raftsafe.node.store import commands as c
from raftsafe.node.store.canary import pod_number
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.levels import NEWEST, RELEASES
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.node.writes.committer import Committer
from raftsafe.sidecar.wire import messages as m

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


def having(world: World, version: int) -> int:
    return sum(version in had for had in world.had.values())


def open_value(name: str, generation: int, write_id: bytes, sealed: bytes) -> dict[str, bytes]:
    return {field: value.encode() for field, value in json.loads(sealed).items()}
