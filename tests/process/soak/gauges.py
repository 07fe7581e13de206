"""Samples what the long-lived processes of a soak run use, and prints the curves."""

import contextlib
import os
import signal
import statistics
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from .cluster import SoakCluster, until
from .verdict import PERIODS, TOLERANCES, Curves, values_in


class Gauges:
    """`folders` has each process to sample, with the folder that it writes to, if any."""

    def __init__(self, cluster: SoakCluster, folders: dict[str, Path | None]) -> None:
        self._cluster, self._folders = cluster, folders
        self.curves: dict[tuple[str, str], list[tuple[float, float]]] = defaultdict(list)

    def sample(self, at: float) -> None:
        for name, folder in self._folders.items():
            for quantity, value in self._measure(name, folder):
                self.curves[quantity, name].append((at, value))

    def _measure(self, name: str, folder: Path | None) -> Iterator[tuple[str, float]]:
        process, counts_file = self._cluster.supervisor[name], self._cluster.counts_file(name)
        status = dict(line.split(":", 1) for line in Path(f"/proc/{process.pid}/status").read_text().splitlines())
        # Pages of files are left out, because the kernel and the sidecar drop them at will.
        yield "memory, MiB", int(status["RssAnon"].split()[0]) / 1024
        yield "threads", int(status["Threads"])
        counts_file.unlink(missing_ok=True)
        process.signal(signal.SIGRTMIN)
        until(counts_file.exists, f"{name} to count its tasks", pause=0.02)
        tasks, descriptors = map(int, counts_file.read_text().split())
        yield "tasks", tasks
        yield "descriptors", descriptors
        if folder is not None:
            yield "disk, KiB", _allocated_bytes(folder) / 1024


def _allocated_bytes(folder: Path) -> int:
    total = 0
    for parent, _, files in os.walk(folder):
        for name in files:
            with contextlib.suppress(FileNotFoundError):
                total += os.lstat(f"{parent}/{name}").st_blocks * 512
    return total


def table(curves: Curves, seconds: float) -> Iterator[str]:
    """Yield a line for each curve, with its median in each period of a run of `seconds`."""
    ends = "".join(f"{(period + 1) * seconds / PERIODS / 60:8.1f}" for period in range(PERIODS))
    for quantity in TOLERANCES:
        yield f"\n{quantity + ', until minute':26}{ends}"
        for (measured, process), curve in curves.items():
            if measured == quantity:
                periods = (values_in(curve, seconds, period) for period in range(PERIODS))
                medians = (f"{round(statistics.median(values), 1):g}" if values else "-" for values in periods)
                yield f"  {process:24}" + "".join(f"{median:>8}" for median in medians)
