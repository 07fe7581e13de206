"""python -m tests.process.soak [--minutes N]: keep nodes, sidecars and safe-control busy for an hour, with short lifetimes.

Exit code 1 if memory, descriptors, tasks, threads or disk use rise in the second half, if a write or a delivery is
lost, or if too little happened. Curves need about half an hour to level off.
"""

import argparse
import itertools
import resource
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from . import activities, control, gauges, verdict
from .cluster import SoakCluster

CHECKED_PODS: Final = 3
PER_HOUR: Final = {
    "writes": 1000,
    "deliveries": 5000,
    "pods": 200,
    "SafeSecrets": 200,
    "token renewals": 200,
    "node certificates": 200,
    "webhook certificates": 50,
    "key rotations": 100,
    "rotations": 200,
    "canaries": 200,
    "snapshots": 200,
    "elections": 200,
}
"""The fewest events of each kind in a run that passes."""

Activity = Callable[[int], Iterable[str]]
"""Does its work once, given the number of earlier turns, and yields the kind of each event."""


class Run:
    """Repeats activities for a time, each in its own thread, and collects their events and errors."""

    def __init__(self, seconds: float) -> None:
        self._seconds, self._began = seconds, time.monotonic()
        self._lock = threading.Lock()
        self.counts: Counter[str] = Counter()
        self.errors: list[str] = []

    @property
    def elapsed(self) -> float:
        return time.monotonic() - self._began

    def repeat(self, activity: Activity, interval: float) -> None:
        """Start an activity every `interval` seconds, or as soon as its last turn has ended."""
        for turn in itertools.count():
            next_at = min(self.elapsed + interval, self._seconds)
            try:
                for event in activity(turn):
                    with self._lock:
                        self.counts[event] += 1
            except Exception as error:
                self.errors.append(line := f"after {self.elapsed:.0f} s: {type(error).__name__}: {error}")
                print(line, flush=True)
            time.sleep(max(0.0, next_at - self.elapsed))
            if self.elapsed >= self._seconds:
                return

    def stop(self) -> None:
        self._seconds = 0.0


def soak(cluster: SoakCluster, replicas: control.Control, seconds: float, smoke: bool) -> list[str]:
    """Run all activities, print the curves and counts, and return why the run failed."""
    writes, web = activities.Writes(cluster), cluster.add_workload("web")
    canaries = [activities.Canaries(cluster, number) for number in range(CHECKED_PODS)]
    lasting_pods = list(cluster.workloads.values())
    folders: dict[str, Path | None] = {name: cluster.folders.node_data(name) for name in cluster.names}
    folders |= dict.fromkeys(control.REPLICAS) | {pod.process: pod.mount for pod in lasting_pods}
    meters, run = gauges.Gauges(cluster, folders), Run(seconds)

    def sample(_: int) -> Iterable[str]:
        meters.sample(run.elapsed)
        return ()

    def report(_: int) -> Iterable[str]:
        print(f"{run.elapsed / 60:3.0f} min: {_listed(run.counts)}", flush=True)
        return ()

    intervals: list[tuple[Activity, float]] = [
        (writes, 2),
        (activities.Pods(cluster, replicas), 11),
        (activities.SafeSecrets(cluster, replicas, web), 9),
        (activities.Rotations(cluster, web), 12),
        (activities.Keys(cluster), 19),
        *((canary, 31) for canary in canaries),
        (lambda _: activities.elect(cluster), 15),
        (lambda _: ["webhook certificates"] * replicas.renew_certificates(), 90),
        (activities.Snapshots(cluster), 2),
        (activities.Tokens(lasting_pods), 10),
        (sample, 7),
        (report, min(60, seconds / verdict.PERIODS)),
    ]
    # A sidecar dies with the thread that started it, so the last checks run before the pool's threads end.
    with ThreadPoolExecutor(len(intervals)) as pool:
        try:
            for running in [pool.submit(run.repeat, *each) for each in intervals]:
                running.result()
        finally:
            run.stop()
        deaths = [f"{name} {cluster.supervisor[name].how_it_ended()}" for name in cluster.supervisor.deaths()]
        losses = [*run.errors, *writes.losses(), *deaths]
    print(*gauges.table(meters.curves, seconds), f"\n{_listed(run.counts)}", sep="\n")
    return losses if smoke else verdict.failures(meters.curves, run.counts, PER_HOUR, losses, seconds)


def _listed(counts: Counter[str]) -> str:
    return ", ".join(f"{counts[kind]} {kind}" for kind in PER_HOUR)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.process.soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--smoke", action="store_true", help="fail only on errors and losses, for a run of seconds")
    options = parser.parse_args()
    seconds, began = options.minutes * 60, time.monotonic()
    with (
        tempfile.TemporaryDirectory() as folder,
        SoakCluster() as cluster,
        control.running(cluster, Path(folder)) as replicas,
    ):
        failures = soak(cluster, replicas, seconds, options.smoke)
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    cpus = sum(usage.ru_utime + usage.ru_stime for usage in usages) / (time.monotonic() - began)
    if options.smoke:
        print("--smoke: growth and the numbers of events were not checked")
    for failure in failures:
        print(f"FAILED: {failure}")
    print(f"{'FAILED' if failures else 'passed'} after {seconds / 60:g} minutes, with {cpus:.2f} CPUs on average")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
