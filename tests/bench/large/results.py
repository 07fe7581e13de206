"""Declares the figures of the benchmark of a large cluster with their targets, and builds their table."""

import dataclasses
from collections.abc import Mapping, Sequence
from typing import Final

from ...process.upgrade.builds import LAST_RELEASE

CHECKOUT: Final = "checkout"
RELEASE: Final = LAST_RELEASE
ETCD: Final = "etcd"
TARGET_PODS: Final = 10_000
"""The size for which the target ratios are set."""


@dataclasses.dataclass(frozen=True)
class Figure:
    """One row of the table. Less is better in every row."""

    label: str
    max_ratio: float | None = None
    """The target at TARGET_PODS, as a multiple of etcd's value in the same run."""
    must_be_zero: bool = False
    """The target at every size."""


Results = Mapping[str, Mapping[Figure, float]]
"""The values of each system that ran."""

CONNECT: Final = Figure("all pods connect, s")
REST_CPUS: Final = Figure("at rest: CPUs of the nodes", max_ratio=3)
REST_REQUESTS: Final = Figure("at rest: API server requests per second")
REST_MEMORY: Final = Figure("at rest: memory of the largest node, MiB")
REST_MEMORY_PER_POD: Final = Figure("at rest: memory for each pod, KiB")
REST_LOSSES: Final = Figure("at rest: streams that ended")
CHANGE: Final = Figure("one change reaches all (median), s", max_ratio=2)
RECONNECT: Final = Figure("a node is killed: all are back, s")
FAILED_WRITES: Final = Figure("a node is killed: failed writes", must_be_zero=True)
SLOWEST_WRITE: Final = Figure("a node is killed: slowest write, s")
PEAK_MEMORY: Final = Figure("peak memory of the largest node, MiB")
ELECTIONS: Final = Figure("elections", must_be_zero=True)


def format_value(value: float | None) -> str:
    if value is None:
        return "-"
    return f"{value:,.0f}" if isinstance(value, int) or value >= 100 else f"{value:#.3g}"


def ratio(results: Results, figure: Figure, peer: str) -> float | None:
    """Return this checkout's value as a share of the peer's, or None if there is no such share."""
    ours, theirs = results.get(CHECKOUT, {}).get(figure), results.get(peer, {}).get(figure)
    return ours / theirs if ours is not None and theirs else None


def verdict(results: Results, figure: Figure, pods: int) -> str:
    """Return the figure's target and whether it is met, or "" if it has none at this size."""
    if figure.must_be_zero:
        value, limit = results.get(CHECKOUT, {}).get(figure), 0.0
    elif figure.max_ratio is not None and pods == TARGET_PODS:
        value, limit = ratio(results, figure, ETCD), figure.max_ratio
    else:
        return ""
    if value is None:
        return f"{limit:g}: not measured"
    return f"{limit:g}: met" if value <= limit else f"{limit:g}: MISSED"


def table_rows(results: Results, pods: int) -> list[Sequence[str]]:
    """Return the cells of the table: a column for each system, a ratio for each peer, and the targets."""
    peers = [system for system in results if system != CHECKOUT]
    rows: list[Sequence[str]] = [(f"{pods:,} pods", *results, *(f"ratio to {peer}" for peer in peers), "target")]
    for figure in dict.fromkeys(figure for values in results.values() for figure in values):
        values = [format_value(measured.get(figure)) for measured in results.values()]
        ratios = [format_value(ratio(results, figure, peer)) for peer in peers]
        rows.append((figure.label, *values, *ratios, verdict(results, figure, pods)))
    return rows
