"""Calculate delivery lag for each phase of a run, and verify it against the promised limits. Pure.

The lag of a write ends when a pod has that write or a newer one, because nobody needs a value that was replaced.
"""

import bisect
import dataclasses
import itertools
from collections.abc import Iterable, Mapping, Sequence

from raftsafe.dev.chaos.history import Ack

Seen = Mapping[str, Mapping[str, Sequence[tuple[int, float]]]]
"""For each pod and secret: the write numbers that the pod had, with the time of each, in increasing order."""


@dataclasses.dataclass
class Phase:
    """A period of the run, from one fault to the next. Times are seconds on the wall clock."""

    name: str
    begin: float
    promise: float | None = None
    """The longest allowed lag, or None if there is no limit."""
    least: int = 0
    """The number of acknowledged writes that a verdict needs."""
    refuses: bool = False
    """The store loses its quorum in this phase, so writes may fail."""
    attached: list[float] = dataclasses.field(default_factory=list)
    """How long each sidecar of a lost node took to connect to another node."""
    stall: float = 0.0
    """The longest scheduling delay of an idle process, which shows how busy the host was."""
    end: float = float("inf")
    lags: list[float] = dataclasses.field(default_factory=list)
    """The lag of each write to each pod, in seconds. fill_phases() sorts them."""
    writes: int = 0
    """The number of writes that were acknowledged in this phase."""
    slowest: float = 0.0
    """The duration of the slowest write."""


def end_phases(phases: Sequence[Phase], end: float) -> None:
    """Set the end of each phase to the start of the next, and that of the last to `end`."""
    for phase, following in itertools.pairwise(phases):
        phase.end = following.begin
    phases[-1].end = end


def lag(ack: Ack, seen: Sequence[tuple[int, float]]) -> float | None:
    """Return the seconds from an acknowledgement until one pod had that write or a newer one, or None if it never did.
    `seen` has the pod's sightings of the secret. The lag is 0 if the pod had the write before it was acknowledged.
    """
    position = bisect.bisect_left(seen, ack.number, key=lambda sighting: sighting[0])
    return max(0.0, seen[position][1] - ack.at) if position < len(seen) else None


def fill_phases(phases: Sequence[Phase], acks: Iterable[Ack], seen: Seen) -> list[str]:
    """Add each write and its lags to its phase. Return a description of each write that a pod never received."""
    lost = []
    pods_by_secret: dict[str, list[str]] = {}
    for pod, secrets in seen.items():
        for secret in secrets:
            pods_by_secret.setdefault(secret, []).append(pod)
    for ack in acks:
        # A write that was acknowledged after the end of the run counts for the last phase.
        phase = next((candidate for candidate in phases if candidate.begin <= ack.at < candidate.end), phases[-1])
        phase.writes += 1
        phase.slowest = max(phase.slowest, ack.at - ack.begin)
        for pod in pods_by_secret.get(ack.secret, []):
            seconds = lag(ack, seen[pod][ack.secret])
            if seconds is None:
                lost.append(f"{pod} never showed write {ack.number} of {ack.secret}, version {ack.version}")
            else:
                phase.lags.append(seconds)
    for phase in phases:
        phase.lags.sort()
        phase.attached.sort()
    return lost


def p99(ordered: Sequence[float]) -> float:
    return ordered[min(len(ordered) - 1, int(0.99 * len(ordered)))] if ordered else 0.0


def worst(ordered: Sequence[float]) -> float:
    return ordered[-1] if ordered else 0.0


def allowance(steady: Phase, phase: Phase) -> float:
    """Return the extra lag that is allowed on a busy host: twice the worst lag of the steady phase, plus the longest
    scheduling delay that was measured in `phase`.
    """
    return 2 * worst(steady.lags) + phase.stall


def broken_promises(phases: Sequence[Phase], steady: Phase) -> list[str]:
    """Describe each phase that exceeded its limit, or had too few writes for a verdict."""
    problems = []
    for phase in phases:
        if phase.writes < phase.least:
            problems.append(f"{phase.name}: too few acknowledged writes for a verdict: {phase.writes} of {phase.least}")
        if phase.promise is None:
            continue
        limit = phase.promise + allowance(steady, phase)
        for what, durations in (("lag", phase.lags), ("re-attached", phase.attached)):
            if worst(durations) > limit:
                late = f"{sum(seconds > limit for seconds in durations)} of {len(durations)}"
                problems.append(f"{phase.name}: worst {what} {worst(durations):.2f} s is over {limit:.2f} s ({late})")
    return problems
