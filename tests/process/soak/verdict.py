"""Decides whether a soak run passed, from its samples and counts. Pure."""

import dataclasses
import statistics
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

Curve = Sequence[tuple[float, float]]
"""Samples of one quantity in one process: the seconds since the run began, and the value."""
Curves = Mapping[tuple[str, str], Curve]
"""By quantity and process."""

PERIODS: Final = 12
"""A run is divided into this many periods. The median of each is printed."""
COMPARED_PERIODS: Final = 2
"""The first and the last this many periods of the second half are compared."""
MIN_SAMPLES: Final = 3
"""With fewer samples on either side of the comparison, a curve is unknown."""


@dataclasses.dataclass(frozen=True)
class Tolerance:
    """How much a quantity may rise and still count as flat: the larger of an amount and a fraction of its value."""

    amount: float
    fraction: float = 0.0


TOLERANCES: Final = {
    # A node remembers requests for 20,000 log entries, which an hour does not reach. That adds about 3 %.
    "memory, MiB": Tolerance(0.5, 0.05),
    "descriptors": Tolerance(6),  # a node has that many more while it leads, or serves most pods
    "tasks": Tolerance(6),
    "threads": Tolerance(2),
    "disk, KiB": Tolerance(64, 0.03),
}


def values_in(curve: Curve, seconds: float, first: int, count: int = 1) -> list[float]:
    """Return the values in `count` periods from the one numbered `first`, for a run of `seconds`."""
    return [value for at, value in curve if first <= at / seconds * PERIODS < first + count]


def growth(curves: Curves, seconds: float) -> Iterator[str]:
    """Describe each curve that rose in the second half of the run, or that has too few samples to tell."""
    for (quantity, process), curve in curves.items():
        early = values_in(curve, seconds, PERIODS // 2, COMPARED_PERIODS)
        late = values_in(curve, seconds, PERIODS - COMPARED_PERIODS, COMPARED_PERIODS)
        if min(len(early), len(late)) < MIN_SAMPLES:
            yield f"{process}: {quantity}: too few samples in the second half"
            continue
        before, after, tolerance = statistics.median(early), statistics.median(late), TOLERANCES[quantity]
        if after - before > max(tolerance.amount, tolerance.fraction * before):
            yield f"{process}: {quantity}: rose from {before:g} to {after:g} in the second half"


def shortfalls(counts: Mapping[str, int], per_hour: Mapping[str, int], seconds: float) -> Iterator[str]:
    """Describe each kind of event that was too rare for flat curves to be evidence."""
    for kind, hourly in per_hour.items():
        needed = max(1, int(hourly * seconds / 3600))
        if counts.get(kind, 0) < needed:
            yield f"only {counts.get(kind, 0)} {kind}, of at least {needed}"


def failures(
    curves: Curves, counts: Mapping[str, int], per_hour: Mapping[str, int], losses: Sequence[str], seconds: float
) -> list[str]:
    """Return why a run of `seconds` failed, or nothing if it passed. `losses` are the errors that its checks found."""
    unmeasured = sorted(TOLERANCES.keys() - {quantity for quantity, _ in curves})
    return [
        *losses,
        *(f"{quantity}: not measured" for quantity in unmeasured),
        *growth(curves, seconds),
        *shortfalls(counts, per_hour, seconds),
    ]
