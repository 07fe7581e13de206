"""The cases of the canary's benchmark, what is measured in each, and the bounds that the figures must meet. Pure."""

import dataclasses
import enum
from collections.abc import Iterator
from typing import Final

WATCH_ALLOWANCE_SECONDS: Final = 120
UNWATCHED_FACTOR: Final = 1.5
UNWATCHED_ALLOWANCE_SECONDS: Final = 10
OUTAGE_ALLOWANCE_SECONDS: Final = 30


class Key(enum.StrEnum):
    """The keys that server.c knows."""

    OLD = enum.auto()
    RIGHT = enum.auto()
    WRONG = enum.auto()
    CRASHES = enum.auto()


class Case(enum.StrEnum):
    RIGHT = enum.auto()
    UNWATCHED = enum.auto()
    """A right key, with `watch=0`."""
    WRONG = enum.auto()
    REVOKED = enum.auto()
    """A right key, after the old one was revoked."""
    CRASH = enum.auto()
    IMAGE = enum.auto()
    """A right key and a new image, in one `kubectl apply`."""

    @property
    def key(self) -> Key:
        return {Case.WRONG: Key.WRONG, Case.CRASH: Key.CRASHES}.get(self, Key.RIGHT)


@dataclasses.dataclass
class Result:
    seconds: float | None = None
    """From the write until all pods serve with the key and its canary has passed, or until its undo.

    After a revocation, it is the length of the outage. None for a twin's bad key, which nothing undoes.
    """
    outcome: str = ""
    """That of the canary's stored verdict."""
    rollouts: int = 0
    requests: int = 0
    failed: int = 0
    fewest_ready: int = 0
    reached: int = 0
    """How many pods started with the key."""
    mismatched: int = 0
    """How many pods started the new image with the old key."""
    first_start_seconds: float | None = None
    """From the write until a process has started with the key."""
    all_ready_seconds: float | None = None
    """From the write until only pods with the key serve, and all of them are Ready."""


def time_limit(case: Case, twin: Result) -> float | None:
    """Return the seconds that a right key may take, given the twin's restart."""
    if case.key != Key.RIGHT or twin.seconds is None:
        return None
    if case == Case.UNWATCHED:
        return UNWATCHED_FACTOR * twin.seconds + UNWATCHED_ALLOWANCE_SECONDS
    if case == Case.REVOKED:
        return twin.seconds + OUTAGE_ALLOWANCE_SECONDS
    return twin.seconds + WATCH_ALLOWANCE_SECONDS


def ready_floor(case: Case, replicas: int) -> int:
    """Return the Ready pods that the default strategy keeps. A pod that crashes is lost besides."""
    max_unavailable = replicas // 4
    return replicas - max_unavailable - (case == Case.CRASH)


def violations(case: Case, replicas: int, ours: Result, twin: Result) -> Iterator[str]:
    if not ours.requests or not twin.requests:
        yield "no request was sent"
    if case == Case.REVOKED and not (ours.failed and twin.failed):
        yield "the revocation caused no outage"
    if ours.failed and case not in (Case.REVOKED, Case.CRASH):
        yield f"{ours.failed} of {ours.requests} requests failed"

    expected = "passed" if case.key == Key.RIGHT else "undone"
    if ours.outcome != expected:
        yield f"the verdict is {ours.outcome or 'missing'}, not {expected}"
    if case.key == Key.RIGHT and ours.rollouts != 1:
        yield f"the key took {ours.rollouts} rollouts"
    if case.key != Key.RIGHT and ours.reached != 1:
        yield f"{ours.reached} pods started with the key"
    if ours.mismatched:
        yield f"{ours.mismatched} pods started the new image with the old key"

    floor = ready_floor(case, replicas)
    if ours.fewest_ready < floor:
        yield f"only {ours.fewest_ready} pods were Ready; the limit is {floor}"
    limit = time_limit(case, twin)
    if limit is not None and ours.seconds is not None and ours.seconds > limit:
        yield f"it took {ours.seconds:.1f} s; the limit is {limit:.1f} s"
