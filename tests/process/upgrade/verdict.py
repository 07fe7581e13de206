"""Groups events into phases, and reports the failures. It is pure, so unit tests can trigger each rule.

Slowness is reported but never fails a run, because the host may be the cause.
"""

import dataclasses
import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from raftsafe.dev.chaos import lags
from raftsafe.dev.chaos.history import Ack, final_version_errors, version_errors
from raftsafe.dev.chaos.logs import ReaderLog

SLOW: Final = 10.0
"""Seconds without a write, or until a file was in place, that are named."""
SIGHTINGS: Final = 5
"""Different writes of a secret that every pod must have shown."""
HEAD: Final = (
    *("phase", "nodes", "s", "acked", "failed", "unknown", "gap ms"),
    *("missing", "torn", "older", "reads", "read old", "lag ms"),
)


@dataclasses.dataclass
class Phase(lags.Phase):
    """`nodes`: the versions that run in it."""

    nodes: str = ""


@dataclasses.dataclass
class Run:
    """`tried`: secret -> writes sent; `final`: secret -> version at the end, None if the run broke off. `writes`: when
    something was acknowledged. `failures`: (when, what, whether it is unknown if it was done). `reads`, `older`: answers
    of the API, and those older than what was acknowledged before. `reader_logs`: pod -> what its files showed. `problems`:
    what else was wrong."""

    acks: Sequence[Ack]
    tried: Mapping[str, int]
    final: Mapping[str, int] | None
    writes: Sequence[float]
    reads: Sequence[float]
    reader_logs: Mapping[str, ReaderLog]
    failures: Sequence[tuple[float, str, bool]] = ()
    older: Sequence[tuple[float, str]] = ()
    problems: Sequence[str] = ()

    def violations(self) -> list[dict[str, Any]]:
        return [each for tally in self.reader_logs.values() for each in tally.violations]


def judge(run: Run, phases: Sequence[Phase]) -> list[str]:
    """A line for each thing that somebody could have noticed. Fills the lags of the phases."""
    out = list(run.problems)
    out += [f"{'no answer' if unknown else 'refused'}: {what}" for _, what, unknown in run.failures]
    out += [f"{each['kind']}: {each['pod']}: {each['what']}" for each in run.violations()]
    out += [what for _, what in run.older]
    # What was written before anybody looked has no lag.
    acks = [ack for ack in run.acks if ack.at >= phases[0].begin]
    out += lags.fill_phases(phases, acks, {pod: tally.seen for pod, tally in run.reader_logs.items()})
    out += version_errors(sorted(run.acks, key=lambda ack: ack.at))
    if run.final is not None:
        out += final_version_errors(run.acks, run.tried, run.final)
    return out + list(_idle(run, phases))


def _idle(run: Run, phases: Iterable[Phase]) -> Iterator[str]:
    """Too little happened to tell."""
    for phase in phases:
        if not within(phase, run.writes) or not within(phase, run.reads):
            yield f"{phase.name}: nothing was written, or nothing read"
    if not run.reader_logs:
        yield "nobody looked at any file"
    for pod, tally in run.reader_logs.items():
        for secret, shown in tally.seen.items():
            if len(shown) < SIGHTINGS:
                yield f"{pod}: {len(shown)} writes of {secret} were seen, too few to tell"


def within(phase: Phase, times: Iterable[float]) -> list[float]:
    return [at for at in times if phase.begin <= at < phase.end]


def gap(phase: Phase, writes: Iterable[float]) -> float:
    """The longest time between two acknowledged writes, the second of which is in this phase."""
    pairs = itertools.pairwise(sorted(writes))
    return max((later - earlier for earlier, later in pairs if phase.begin <= later < phase.end), default=0.0)


def slow(run: Run, phases: Iterable[Phase]) -> Iterator[str]:
    for phase in phases:
        for what, seconds in (("no write", gap(phase, run.writes)), ("a file was late", lags.worst(phase.lags))):
            if seconds > SLOW:
                yield f"{phase.name}: {what} for {seconds:.1f} s"


def table(run: Run, phases: Iterable[Phase]) -> str:
    rows = [HEAD, *(_row(run, phase) for phase in phases)]
    widths = [max(len(row[column]) for row in rows) for column in range(len(HEAD))]
    lines = []
    for row in rows:
        words = [cell.ljust(width) for cell, width in zip(row[:2], widths[:2], strict=True)]
        lines.append("  ".join([*words, *(cell.rjust(width) for cell, width in zip(row[2:], widths[2:], strict=True))]))
    return "\n".join(lines)


def _row(run: Run, phase: Phase) -> tuple[str, ...]:
    failed = [unknown for at, _, unknown in run.failures if phase.begin <= at < phase.end]
    kinds = [each["kind"] for each in run.violations() if phase.begin <= each["at"] < phase.end]
    figures = (
        len(within(phase, run.writes)),
        failed.count(False),
        failed.count(True),
        round(1000 * gap(phase, run.writes)),
        kinds.count("missing"),
        kinds.count("torn") + kinds.count("mixed"),
        kinds.count("older"),
        len(within(phase, run.reads)),
        len(within(phase, (at for at, _ in run.older))),
        round(1000 * lags.worst(phase.lags)),
    )
    return (phase.name, phase.nodes, f"{phase.end - phase.begin:.1f}", *map(str, figures))
