"""Limits how often a workload is restarted. Pure.

A secret that changes constantly must not keep pods from working. So the pause between two restarts of a workload
doubles each time.

A canary, a rotation step and a change that waits for its applier are *paced*: the next one starts only when the pods
have the previous one. Each paced version may skip the pause once, and so may a rotation without overlap.

So may a rollback, and a write with `--no-canary`, which counts as a rollback here. Both are for emergencies. Nothing
paces those, so only a few in a row do.
"""

from collections.abc import Set
from dataclasses import dataclass
from typing import Final

MIN_PAUSE_SECONDS: Final = 60.0
MAX_PAUSE_SECONDS: Final = 600.0
"""The pause stops doubling at this length."""
RESET_AFTER_SECONDS: Final = 1800.0
"""After this long without a restart, a workload's pause is reset."""
MAX_ROLLBACKS: Final = 3
"""How many rollbacks may skip a workload's pause within RESET_AFTER_SECONDS."""

SecretVersion = tuple[str, int]


@dataclass(frozen=True)
class _PacedRestart:
    """A workload's last restart for paced versions."""

    at: float
    versions: Set[SecretVersion]
    """The paced versions that have skipped the pause."""


class Pauses:
    """The pauses of all workloads. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._last: dict[str, tuple[float, float]] = {}  # workload -> time of its last restart, and its pause
        # The last paced restart of each workload.
        self._paced: dict[str, _PacedRestart] = {}
        # The rollbacks that may skip a pause: when each was first seen, its workload, and its versions.
        self._rollbacks: list[tuple[float, str, Set[SecretVersion]]] = []

    def is_over(self, workload: str, now: float) -> bool:
        """Return whether the workload's pause has elapsed, and the minimum pause after a paced restart too."""
        at, pause = self._last.get(workload, (now, 0.0))
        paced = self._paced.get(workload)
        return now - at >= pause and (paced is None or now - paced.at >= MIN_PAUSE_SECONDS)

    def may_skip(self, workload: str, paced: Set[SecretVersion]) -> bool:
        """Return whether one of these paced versions has not restarted the workload yet."""
        last = self._paced.get(workload)
        return bool(paced if last is None else paced - last.versions)

    def admit_rollbacks(self, workload: str, now: float, versions: Set[SecretVersion]) -> set[SecretVersion]:
        """Return those of the versions from rollbacks that count as paced. Several that arrive together are one."""
        self._rollbacks = [entry for entry in self._rollbacks if now - entry[0] < RESET_AFTER_SECONDS]
        admitted = [earlier for _, name, earlier in self._rollbacks if name == workload]
        new = set(versions).difference(*admitted)
        if new and len(admitted) >= MAX_ROLLBACKS:
            return set(versions) - new
        if new:
            self._rollbacks.append((now, workload, new))
        return set(versions)

    def skip(self, workload: str, now: float, paced: Set[SecretVersion]) -> None:
        """Record a restart for paced versions, which does not lengthen the pause."""
        self._paced = {name: restart for name, restart in self._paced.items() if now - restart.at < RESET_AFTER_SECONDS}
        earlier = self._paced[workload].versions if workload in self._paced else frozenset()
        # Remember the given versions, and of the earlier ones only the newest of each secret, so that the set stays
        # small.
        newest = dict(sorted({*earlier, *paced}))
        self._paced[workload] = _PacedRestart(now, {*newest.items(), *paced})

    def begin(self, workload: str, now: float) -> float:
        """Record any other restart, and return the seconds until the next may follow."""
        self._last = {name: (at, length) for name, (at, length) in self._last.items() if now - at < RESET_AFTER_SECONDS}
        _, previous_pause = self._last.get(workload, (now, 0.0))
        pause = min(2 * previous_pause, MAX_PAUSE_SECONDS) or MIN_PAUSE_SECONDS
        self._last[workload] = now, pause
        return pause
