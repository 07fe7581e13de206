"""Runs every sequence of events up to a depth, shortest first, and continues from each distinct state once."""

import asyncio
import contextlib
import logging
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ..search import Findings
from ..world import APPLIER
from .events import EVENTS, SETUP, NothingHappens
from .invariants import check_recovery, check_reports, happen
from .pods import WEB, WORKER
from .shape import Shape
from .world import Saved, World

START = "put --applier"
TWO_PASSWORDS = "the database holds two logins"
STATES = {
    "two passwords, both in use": [START, TWO_PASSWORDS, "put"],
    "two passwords and a canary": [START, TWO_PASSWORDS, "put --canary"],
    "two passwords, one staged": [START, TWO_PASSWORDS, "web goes offline or returns", "rotate", "put --canary"],
    "set by hand": ["put by hand"],
    "idle": [START],
    "no application runs": [START, "the applications are deleted", "the applier stops confirming"],
    "two logins in use": [START, "rotate"],
    "three logins in use": [START, "put", "web goes offline or returns", "put"],
    "canary": [START, "put --canary"],
    "canary of another pattern": [START, "put --canary with a longer password"],
    "canary at startup": [START, "put --canary", "the canary restarts the worker"],
    "released canary": [START, "put --canary", "the canary is released", "the worker restarts"],
    "waiting for an absent applier": [START, "the applier is deleted", "put"],
    "refused value": [START, "patch a refused password"],
    "scheduled without overlap": [START, "put --not-before without overlap"],
    "recreated from Git": ["apply from Git", "backup", "total loss", "apply from Git"],
}
"""The events that lead to each starting state. If they take no backup, one is taken at their end."""
GOING_BACK = (
    "rollback",
    "rollback --to 1",
    "restore",
    "a standby takes over",
    "the majority is lost",
    "an applier starts beside a stale member",
)


@contextlib.contextmanager
def new_worlds() -> Iterator[asyncio.AbstractEventLoop]:
    """Provide an event loop, and silence the store's log."""
    logging.disable(logging.WARNING)
    try:
        with contextlib.closing(asyncio.new_event_loop()) as loop:
            yield loop
    finally:
        logging.disable(logging.NOTSET)


def reach(loop: asyncio.AbstractEventLoop, state: str) -> World:
    world = World(loop)
    for pod in (APPLIER, WEB, WORKER):
        world.start_pod(pod)
    for name in STATES[state] if "backup" in STATES[state] else [*STATES[state], "backup"]:
        happen(world, (EVENTS | SETUP)[name])
    return world


def replay(state: str, *names: str) -> tuple[set[str], str]:
    """Run one sequence, and return its violations and a transcript. A change may be refused for lack of slots."""
    with new_worlds() as loop:
        world, lines = reach(loop, state), []
        for name in names:
            lines += [world.describe(), f"# {name}"]
            world.load(world.save())
            try:
                happen(world, (EVENTS | SETUP)[name])
            except NothingHappens as refusal:
                world.require("no room" in str(refusal), f"`{name}` is not possible")
            lines += world.transcript
        lines.append(world.describe())
        world.transcript.clear()
        check_reports(world)
        lines += world.transcript
        world.transcript.clear()
        check_recovery(world, set())
        return world.violations, "\n".join([*lines, "# recovery", *world.transcript, world.describe()])


class State(NamedTuple):
    path: tuple[str, ...]
    saved: Saved
    present: int


class Search:
    def __init__(self, required: str = "") -> None:
        self.findings = Findings()
        self._required = required
        """If set, the longest sequences are tried only if they have this event."""
        self._reached: set[tuple[int, bool]] = set()
        """By `Shape.whole`, and whether the required event has happened. The other sets are by `Shape.present`."""
        self._checked: set[int] = set()
        self._recovered: set[int] = set()
        self._continued: set[int] = set()

    def successors(self, world: World, state: State, *, is_last: bool) -> Iterator[State]:
        """Try every event in one state, and yield the new states that keep the invariants.

        As the last event, one that does not go back to the past is tried once for all states with the same present.
        """
        if is_last and self._required and self._required not in state.path:
            names = [self._required]
        else:
            names = GOING_BACK if is_last and state.present in self._continued else EVENTS
            self._continued.add(state.present)
        is_loaded = False
        for name in names:
            if not is_loaded:
                world.load(state.saved)
            path, index, is_loaded = (*state.path, name), world.member.store.index, False
            self.findings.sequences += 1
            try:
                happen(world, EVENTS[name])
            except NothingHappens:
                is_loaded = world.member.store.index == index
                self._note(world, path)
            except Exception as error:
                world.violations.add(f"{error!r} is raised")
                self._note(world, path)
            else:
                yield from self.visit(world, path)

    def visit(self, world: World, path: tuple[str, ...]) -> Iterator[State]:
        """Check the world's state, and yield it if it is new and keeps the invariants."""
        shape = Shape(world)
        if not world.violations and (reached := (shape.whole, self._required in path)) not in self._reached:
            self._reached.add(reached)
            state = State(path, world.save(), shape.present)
            if shape.present not in self._checked:
                self._checked.add(shape.present)
                try:
                    check_reports(world)
                    check_recovery(world, self._recovered)
                except Exception as error:
                    world.violations.add(f"{error!r} is raised by the checks")
            if not world.violations:
                yield state
        self._note(world, path)

    def _note(self, world: World, path: tuple[str, ...]) -> None:
        while world.violations:
            kind = f"{world.violations.pop()}, after `{path[-1]}`"
            if kind not in self.findings.counts:
                print(f"{kind}\n  {' | '.join(path)}", flush=True)
            self.findings.note(kind, path)


def search(states: Iterable[str], depth: int, required: str = "") -> Findings:
    """Each kind of violation is printed when it is first found, with its shortest sequence."""
    run = Search(required)
    with new_worlds() as loop:
        level = [state for name in states for state in run.visit(reach(loop, name), (name,))]
        world = World(loop)
        for left in reversed(range(depth)):
            level = [found for state in level for found in run.successors(world, state, is_last=not left) if left]
    return run.findings
