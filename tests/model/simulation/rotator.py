"""Canaries in the simulated store. Any node that believes it leads decides puts, plans and verdicts from its own copy.
All versions that any node has held must form one history, in which no pod returns to an older version.
"""

import itertools
from typing import Any

from raftsafe.model.canaries import Cause
from raftsafe.node.store import commands, levels
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.commands import RID_SIZE
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.node.store.verdict import Undone

from ...fakes.plans import passed, plan_of, released, version_in
from .machine import put_command
from .world import World

KEY = "tried"
NAME = f"sim/{KEY}"
PODS = tuple(f"sim/web-{number}" for number in range(8))


class Rotator:
    """It does not wait for answers, so some of its commands come late, or after another one for the same step."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.stopped = False
        self._serial = 0
        self._seen: dict[int, Record] = {}

    def next(self) -> None:
        world = self.world
        if self.stopped:
            return
        world.at(world.rng.uniform(0.0, 0.2), self.next)
        self._look()
        leading = [n for n in world.nodes.values() if n.core is not None and n.core.state.leading and not n.paused]
        if leading:
            node = world.rng.choice(leading)
            node.core.propose(encode(self._command(node.machine), node.machine.level), lambda *_: None)
            node.step()

    def _command(self, store: Store) -> commands.Command:
        self._serial += 1
        rng, record = self.world.rng, store.get(NAME)
        origin: dict[str, Any] = {"rid": self._serial.to_bytes(RID_SIZE, "big"), "t": self._serial, "actor": "rotator"}
        if store.level < levels.NEWEST:
            return commands.RaiseLevel(**origin, level=levels.NEWEST, release=levels.RELEASES[levels.NEWEST])
        if record is None or record.trying is None or rng.random() < 0.1:
            return put_command(origin["rid"], KEY, b"%d" % self._serial, canary=rng.random() < 0.9)
        if rng.random() < 0.15:
            verdict = Undone(Cause.CRASHED)
            return commands.Undo(**origin, name=NAME, if_version=record.version, why="not well", verdict=verdict)
        plan = record.trying.plan
        if plan is not None and plan.released_ms:
            return commands.Settle(**origin, name=NAME, index=record.index, verdict=passed(plan.participants[0].pod))
        plan = plan_of(rng.choice(PODS)) if plan is None else released(plan)
        return commands.Advance(**origin, name=NAME, index=record.index, plan=plan)

    def _look(self) -> None:
        for node in self.world.nodes.values():
            if node.core is not None and (record := node.machine.get(NAME)) is not None:
                known = self._seen.setdefault(record.index, record)
                assert record == known, f"{node.name} has another canary at index {record.index}: {record}, {known}"

    def check(self) -> None:
        """At the end."""
        self._look()
        records = [record for _, record in sorted(self._seen.items())]
        due = [[version_in(record, pod).version for pod in PODS] for record in records]
        for record, versions in zip(records, due, strict=True):
            if (canary := record.canary) is None:
                continue
            step = "undone" if canary.undone else "released" if canary.plan and canary.plan.released_ms else "first pod"
            self.world.counts[step] = self.world.counts.get(step, 0) + 1
            if step == "first pod":
                assert versions.count(record.version) <= 1, f"more than one pod before the release: {canary}"
            if canary.undone and (tried := record.find(canary.version)) is not None:
                assert isinstance(tried.verdict, Undone), f"undone without a verdict: {canary}"
            if canary.undone and (base := record.find(canary.before)) is not None:
                assert record.sealed == base.sealed, f"undone to another value than the one before: {canary}"
        for before, after in itertools.pairwise(due):
            assert all(map(int.__le__, before, after, strict=True)), f"a pod goes back: {before}, then {after}"
