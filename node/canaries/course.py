"""When the next pods get a version that is tried, and when all go back: the pure part.

One pod that is not well is enough to go back. Silence is never taken for well: a wave waits for each pod in it and for
each node, and for too long only once.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from node.canaries.report import Report, quarter
from node.store.canary import MAX_PODS, OVER, WAVES, Canary
from node.store.records import Record

LEAST: Final = 5.0
"""Seconds that a wave takes at least: an application that has taken a bad password needs some to notice."""
PATIENCE: Final = 300.0
"""Seconds without one more pod that is well, after which all go back. An application that starts anew for its new files
takes minutes at most; and whoever waits for the value has to hear that it does not come."""
GONE: Final = 15.0
"""Seconds after which a pod that no node sees is gone. One that has lost its node is at another within some two, and
within ten if that node hangs."""


class Admission(NamedTuple):
    """Let more pods in: see commands.Admit."""

    wave: int
    pod: str = ""
    bound: int = 0


class WayBack(NamedTuple):
    """Undo it, and say why."""

    why: str


class Course:
    """What one leader has seen of one canary. Times are monotonic seconds. A new leader begins to count anew."""

    def __init__(self) -> None:
        self._canary: Canary | None = None
        self._since = 0.0
        self._well, self._news_at = 0, 0.0  # the most pods that were well in this wave, and since when
        self._unseen: float | None = None  # since when nobody of the canary is seen
        self._tried = False  # whether the first pod may have had this very version

    def decide(self, record: Record, heard: Mapping[str, Report | None], now: float) -> Admission | WayBack | None:
        """`heard`: what each node says that is there, None for one that has said nothing."""
        canary = record.trying
        assert canary is not None
        if canary != self._canary:
            self._canary, self._since, self._unseen = canary, now, None
            self._well, self._news_at = 0, now
            self._tried = any(index >= canary.index for _, index in canary.pods)
        reports = [report for report in heard.values() if report is not None and report.index == record.index]
        self._tried |= any(report.inside for report in reports)
        if (well := sum(report.inside - report.waiting for report in reports)) > self._well:
            self._well, self._news_at = well, now
        if unwell := next((report.unwell for report in reports if report.unwell), ""):
            return WayBack(unwell)
        if now - self._news_at >= PATIENCE:
            return WayBack(_too_late(heard, reports))
        if len(reports) < len(heard):
            return None
        if not any(report.inside for report in reports):
            return self._nobody(canary, reports, now)
        self._unseen = None
        if any(report.waiting for report in reports) or now - self._since < LEAST:
            return None
        return _next(canary, reports)

    def _nobody(self, canary: Canary, reports: list[Report], now: float) -> Admission | WayBack | None:
        """Nobody has it yet, or whoever had it is gone. The value may be why, so nobody else gets it."""
        if canary.pods:
            if self._unseen is None:
                self._unseen = now
            if now - self._unseen < GONE:
                return None
            if canary.wave > 1:
                return WayBack("all pods that tried it are gone")
            if self._tried or len(canary.pods) >= MAX_PODS:
                return WayBack(f"{canary.first}, which tried it, is gone")
        elif not any(report.pods for report in reports):
            return Admission(OVER)
        chosen = min((report.next for report in reports if report.next), default=None)
        return Admission(1, pod=chosen[2]) if chosen else None


def _next(canary: Canary, reports: list[Report]) -> Admission:
    """All that have it are well."""
    if all(report.inside == report.pods for report in reports):
        return Admission(OVER)
    return Admission(2, bound=quarter(reports)) if canary.wave == 1 else Admission(WAVES)


def _too_late(heard: Mapping[str, Report | None], reports: list[Report]) -> str:
    late = next((report.late for report in reports if report.late), "")
    if late:
        return f"{late} has not said within {PATIENCE / 60:g} minutes that it is well"
    silent = next((name for name, report in heard.items() if report not in reports), "")
    return f"{silent} has not said how its pods are" if silent else "no pod could try it"
