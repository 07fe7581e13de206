"""Polls the store's canaries, which have no watch, and finds those that have changed.

A canary waits for safe-control to restart workloads, and a deployment tool waits for the status of its SafeSecret. So
the poll is frequent. It is one request, which any node answers from its own state.
"""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from raftsafe.control.controller.store import Store
from raftsafe.model.api.answers import Canary

IDLE_SECONDS: Final = 1.0
"""The interval while no canary runs. A new one takes about as long to get its plan."""
RUNNING_SECONDS: Final = 0.25
_REST_FACTOR: Final = 4
"""A slow list, as with thousands of undone canaries, is followed by a rest that is this many times as long."""
_MAX_REST_SECONDS: Final = 5.0


class Polled(NamedTuple):
    canaries: Mapping[str, Canary]
    """All canaries, by secret."""
    changed: set[str]
    """The secrets whose canary has begun, advanced or ended since the last poll."""
    has_any_ended: bool
    next_seconds: float
    """When to poll again."""


class CanaryPoll:
    """`clock` returns monotonic seconds."""

    def __init__(self, store: Store, clock: Callable[[], float]) -> None:
        self._store = store
        self._clock = clock
        self._last: Mapping[str, Canary] = {}

    def poll(self) -> Polled:
        """Raises ClientError."""
        began = self._clock()
        canaries = self._store.canaries()
        rest = min(_REST_FACTOR * (self._clock() - began), _MAX_REST_SECONDS)
        last = self._last
        self._last = canaries
        changed = {name for name in {*last, *canaries} if last.get(name) != canaries.get(name)}
        running = _running(canaries)
        interval = RUNNING_SECONDS if running else IDLE_SECONDS
        return Polled(canaries, changed, bool(_running(last) - running), max(interval, rest))


def _running(canaries: Mapping[str, Canary]) -> set[tuple[str, int]]:
    return {(name, canary.version) for name, canary in canaries.items() if canary.state == "running"}
