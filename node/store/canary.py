"""A canary: a new version that few pods try before all have it. Who is in, and since when.

Waves: first one pod, then a quarter, then everybody. Who is in stays in, since a pod never goes back to a lower
version. How a canary begins and ends is in canary_transitions.py; when, in node/canaries/.
"""

from __future__ import annotations

import hashlib
from typing import Any, Final, NamedTuple

WAVES: Final = 3
OVER: Final = WAVES + 1
"""The wave after the last: everybody has it and is well."""
MAX_PODS: Final = 8
"""Pods of the first wave. There is another only where a version takes over the canary of one whose pod is gone."""
NUMBERS: Final = 1 << 32
"""How many numbers a pod may have."""


class Canary(NamedTuple):
    """`version` is tried, and whoever is not in keeps `before`, with the window of validity that this had. `index`: of
    the put. `since_ms`: when the wave began. `pods`: those that were let in alone, each with the log index of that.
    `bound`: from wave 2 on pods with a lower number are in. `second`, `third`: log index at which the wave began, 0 if
    it has not. `undone`: all have gone back, and `why`; it is shown until the value is changed."""

    version: int
    before: int
    not_before_ms: int | None
    expires_ms: int | None
    index: int  # type: ignore[assignment]  # nobody looks for a place in this tuple
    since_ms: int
    wave: int = 1
    pods: tuple[tuple[str, int], ...] = ()
    bound: int = 0
    second: int = 0
    third: int = 0
    undone: bool = False
    why: str = ""

    @property
    def first(self) -> str:
        """The pod of the first wave as namespace/name, "" until there is one."""
        return self.pods[-1][0] if self.pods else ""

    def view(self) -> dict[str, Any]:
        """For people, as JSON."""
        return {
            "version": self.version,
            "before": self.before,
            "wave": self.wave,
            "waves": WAVES,
            "pod": self.first,
            "since_ms": self.since_ms,
            "state": "undone" if self.undone else "running",
            "why": self.why,
        }


def number(name: str, canary: Canary, pod: str) -> int:
    """By chance, and another one in the next canary, so that not always the same pods are first. `pod`:
    namespace/name."""
    return int.from_bytes(hashlib.sha256(f"{name} {canary.before} {pod}".encode()).digest()[:4], "big")


def let_in(name: str, canary: Canary, pod: str) -> int:
    """The log index from which on `pod` (namespace/name) gets what is tried, 0 if it keeps the version before."""
    since = dict(canary.pods).get(pod, 0)
    if not since and canary.second and number(name, canary, pod) < canary.bound:
        since = canary.second
    since = since or canary.third
    return max(since, canary.index) if since else 0
