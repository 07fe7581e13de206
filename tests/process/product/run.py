"""Plays steps against a new store, and shrinks a run that fails."""

import time
from collections import Counter
from contextlib import ExitStack
from typing import NamedTuple

from . import checks
from .holding import Holding
from .steps import SLOW
from .world import KmsWorld, Violation, World


class Result(NamedTuple):
    """`steps`: those that were played; the last one broke the rule of `violation`, if there is one."""

    steps: list
    violation: Violation | None
    typed: list
    seen: Counter

    def __str__(self):
        return "\n".join([*self.typed, str(self.violation)])


def play(steps, vault=None):
    with ExitStack() as stack:
        world, spare = KmsWorld() if vault else World(), World(nodes=1, pods=0)
        world.vault = vault
        stack.enter_context(world)
        stack.enter_context(spare)
        spare.typed = world.typed
        operations = Holding(world, spare)
        for number, step in enumerate(steps, start=1):
            try:
                getattr(operations, "window_step" if step.what == "window" else step.what)(step.name, **step.options)
                if number % 20 == 0 or number == len(steps):
                    checks.exposure(world, operations.state, operations.had)
                    checks.privacy(world, operations.state)
            except Violation as violation:
                return Result(steps[:number], violation, world.typed, operations.seen)
        return Result(steps, None, world.typed, operations.seen)


def shrunk(failed, seconds, play=play):
    """The shortest run found in that time which breaks the same rule."""
    end = time.monotonic() + seconds

    def attempt(steps):
        nonlocal failed
        if len(steps) == len(failed.steps) or time.monotonic() > end:
            return False
        result = play(steps)
        if result.violation is None or result.violation.rule != failed.violation.rule:
            return False
        failed = result
        return True

    last = failed.steps[-1]
    attempt([step for step in failed.steps if step is last or step.what not in SLOW])
    attempt([step for step in failed.steps if step.name == last.name or step.what == "backup"])
    size = len(failed.steps) // 2
    while size:
        at, shorter = 0, False
        while at < len(failed.steps) - 1:
            if attempt(failed.steps[:at] + failed.steps[min(at + size, len(failed.steps) - 1) :]):
                shorter = True
            else:
                at += size
        size = size // 2 if size > 1 else int(shorter)
    return failed
