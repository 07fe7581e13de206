"""Counts durations in fixed buckets, for Prometheus histograms."""

from bisect import bisect_left
from typing import Final

BOUNDS_SECONDS: Final = (0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""The upper bounds of the buckets: from the sync of a fast disk to a delay that deserves an alert."""


class Histogram:
    """A histogram of durations in seconds. Use it from one thread."""

    __slots__ = ("counts", "total")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS_SECONDS) + 1)
        """The number of observations in each bucket. The last one is for those above every bound."""
        self.total = 0.0
        """The sum of all observations, in seconds."""

    def observe(self, seconds: float) -> None:
        self.counts[bisect_left(BOUNDS_SECONDS, seconds)] += 1
        self.total += seconds

    def cumulative(self) -> list[tuple[str, int]]:
        """Return each upper bound with the number of observations up to it, as Prometheus expects."""
        buckets = []
        count = 0
        for bound, number in zip((*map(str, BOUNDS_SECONDS), "+Inf"), self.counts, strict=True):
            count += number
            buckets.append((bound, count))
        return buckets
