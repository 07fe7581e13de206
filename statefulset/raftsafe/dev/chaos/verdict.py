"""Decide whether a chaos run passed, and calculate its figures. Pure.

A run with too few writes, reads or kills does not pass.
"""

import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftsafe.dev.chaos import lags
from raftsafe.dev.chaos.history import Ack, final_version_errors, version_errors
from raftsafe.dev.chaos.lags import Phase
from raftsafe.dev.chaos.logs import ReaderLog
from raftsafe.model.api.answers_cluster import Status
from raftsafe.terminal import output

MIN_WRITES_PER_SECOND: Final = 0.2
"""The lowest rate of acknowledged writes that allows a verdict."""
MIN_WRITES_SEEN: Final = 5
"""Every pod must have seen this many different writes."""
MIN_SCANS_PER_SECOND: Final = 1.0
"""Every pod's files must be read this often, or too many states could go unseen."""
MIN_KILL_FRACTION: Final = 0.5
"""The share of planned kills that must happen. Slow recoveries can leave no time for the rest."""


def leader_of(statuses: Iterable[Status]) -> str | None:
    """Return the leader, if a node knows one. A former leader may not have noticed its successor yet."""
    leaders = [(status.term, status.leader) for status in statuses if status.leader]
    if not leaders:
        return None
    _, leader = max(leaders)
    return leader


@dataclasses.dataclass
class RunRecord:
    """Everything that was observed in a run. Times are seconds on the writer's wall clock."""

    seed: int
    began: float
    ended: float = 0.0
    planned: int = 0
    """The number of planned kills."""
    quorum: bool = True
    """No planned kill takes the majority, so no write may fail."""
    event: str = "killed"
    """What the run does to nodes, as a word for the report."""
    promise: float | None = None
    """The longest allowed lag after a fault, or None if there is no limit."""
    kills: list[tuple[float, tuple[str, ...]]] = dataclasses.field(default_factory=list)
    """The time and the pods of each kill that happened."""
    acks: list[Ack] = dataclasses.field(default_factory=list)
    failed: list[tuple[float, str]] = dataclasses.field(default_factory=list)
    """The time and description of each failed write."""
    tried: dict[str, int] = dataclasses.field(default_factory=dict)
    """The number of writes sent for each secret."""
    final: dict[str, int] = dataclasses.field(default_factory=dict)
    """The version of each secret in the store at the end."""
    readers: dict[str, ReaderLog] = dataclasses.field(default_factory=dict)
    """What the reader saw in the files of each pod."""
    problems: list[str] = dataclasses.field(default_factory=list)
    """Other failures, such as an unexpected exit."""
    hit_leader: dict[int, bool] = dataclasses.field(default_factory=dict)
    """Whether each kill included the leader, if that is known. Kills are numbered from 1, like their phases."""

    def note_leader(self, statuses: Iterable[Status], pods: Sequence[str]) -> None:
        """Record whether the next kill, which takes these pods, includes the leader."""
        leader = leader_of(statuses)
        if leader is not None:
            self.hit_leader[len(self.kills) + 1] = leader in pods

    @property
    def counted(self) -> list[Ack]:
        """The acknowledged writes, except those from the setup."""
        return [ack for ack in self.acks if ack.at >= self.began]


@dataclasses.dataclass(frozen=True)
class Report:
    """The verdict and the figures of a run."""

    seed: int
    wrong: tuple[str, ...]
    """One line for each violation. The run passed if there are none."""
    phases: tuple[Phase, ...]
    figures: Mapping[str, Any]
    hit_leader: Mapping[int, bool] = dataclasses.field(default_factory=dict)
    """Whether the fault that began a phase hit the leader, by the index in `phases`."""

    def as_json(self) -> dict[str, Any]:
        phases = [
            {
                "phase": phase.name,
                "seconds": round(phase.end - phase.begin, 3),
                "writes": phase.writes,
                "slowest_write_s": round(phase.slowest, 3),
                "lag_p99_s": round(lags.p99(phase.lags), 3),
                "lag_worst_s": round(lags.worst(phase.lags), 3),
                "hit_leader": self.hit_leader.get(number),
            }
            for number, phase in enumerate(self.phases)
        ]
        ok = not self.wrong
        return {"ok": ok, "seed": self.seed, "wrong": list(self.wrong), **self.figures, "phases": phases}


def judge(run: RunRecord) -> Report:
    """Check a run for wrong files, lost or repeated writes, writes that failed despite a quorum, excess lag and too
    little activity.
    """
    phases = [Phase("steady", 0.0)]
    phases += [Phase(f"{run.event}: {', '.join(pods)}", at, run.promise) for at, pods in run.kills]
    phases[0].begin = min([run.began, *(at for at, _ in run.kills)])
    lags.end_phases(phases, run.ended)
    seen = {pod: log.seen for pod, log in run.readers.items()}
    # Writes from the setup have no lag, because their files existed before the reader started.
    lost = lags.fill_phases(phases, run.counted, seen)
    wrong = [
        f"{violation['kind']}: {pod}: {violation['what']}"
        for pod, log in run.readers.items()
        for violation in log.violations
    ]
    wrong += [*lost, *version_errors(sorted(run.acks, key=lambda ack: ack.at))]
    wrong += [*final_version_errors(run.acks, run.tried, run.final), *run.problems]
    wrong += lags.broken_promises(phases, phases[0])
    if run.quorum:
        wrong += [f"a write failed: {line}" for _, line in run.failed]
    wrong += _insufficient_activity(run)
    return Report(run.seed, tuple(wrong), tuple(phases), _figures(run, phases, len(lost)), run.hit_leader)


def _insufficient_activity(run: RunRecord) -> list[str]:
    """Describe each way in which the run had too little activity for a verdict."""
    problems = []
    seconds = run.ended - run.began
    writes = len(run.counted)
    if writes < MIN_WRITES_PER_SECOND * seconds:
        problems.append(f"too few for a verdict: {output.counted(writes, 'acknowledged write')} in {seconds:.0f} s")
    if not run.kills or len(run.kills) < MIN_KILL_FRACTION * run.planned:
        problems.append(f"{len(run.kills)} of {run.planned} kills were carried out: too few for a verdict")
    if not run.readers:
        problems.append("no pod read any file")
    for pod, log in run.readers.items():
        writes_seen = sum(len(sightings) for sightings in log.seen.values())
        if writes_seen < MIN_WRITES_SEEN or log.sweeps < MIN_SCANS_PER_SECOND * seconds:
            seen = f"{output.counted(writes_seen, 'write')} seen in {output.counted(log.sweeps, 'scan')}"
            problems.append(f"{pod}: {seen}, too few for a verdict")
    return problems


def _figures(run: RunRecord, phases: Sequence[Phase], lost: int) -> dict[str, Any]:
    """Return the run's totals, under their names in the JSON report. `lost` counts the writes that a pod never
    received.
    """
    all_lags = sorted(seconds for phase in phases for seconds in phase.lags)
    return {
        "seconds": round(run.ended - run.began, 1),
        "kills": len(run.kills),
        "kills_planned": run.planned,
        "leaders_lost": sum(run.hit_leader.values()),
        "writes_acknowledged": len(run.counted),
        "writes_failed": len(run.failed),
        "writes_lost": lost,
        "pods": len(run.readers),
        "reads": sum(log.reads for log in run.readers.values()),
        "looks_discarded": sum(log.discarded for log in run.readers.values()),
        "violations": sum(log.violated for log in run.readers.values()),
        "deliveries": len(all_lags),
        "lag_p50_s": round(all_lags[len(all_lags) // 2], 3) if all_lags else None,
        "lag_p99_s": round(lags.p99(all_lags), 3),
        "lag_worst_s": round(lags.worst(all_lags), 3),
    }
