"""Runs an operation on a store under load, and checks the outcome. tests/process/daytwo uses it too."""

import time
from collections.abc import Callable, Sequence
from typing import Final, Protocol

from raftsafe.dev.chaos import lags

from . import readback, verdict
from .cluster import PATIENCE, Cluster
from .load import Load
from .watch import Watch

PODS: Final = ("web", "api", "jobs", "mail")
SHOWN: Final = 20


class Progress(Protocol):
    """Of what is done to the store. `broken`: it did not come to its end."""

    phases: list[verdict.Phase]
    problems: list[str]
    broken: bool


def said(text: str) -> None:
    print(f"[{time.strftime('%H:%M:%S')}] {text}", flush=True)


def under_load(cluster: Cluster, seed: int, act: Callable[[Callable[[], None]], None], progress: Progress) -> list[str]:
    """Writers and pods go on while `act` runs, which gets Load.used. Prints the table, and returns what was wrong."""
    load = Load(cluster.access(), PODS, seed)
    cluster.add_pods(PODS)
    with Watch(cluster) as watch:
        with load:
            act(load.used)
            load.used()
        lags.end_phases(progress.phases, time.time())
        problems = [*progress.problems, *load.problems(), *watch.settle(load.newest()), *cluster.died()]
    final: dict[str, int] | None = None
    if not progress.broken:
        said("reading back")
        cluster.wait_applied(PATIENCE)
        final = readback.versions(cluster, load)
        problems += [*readback.lost(cluster, load), *readback.differences(cluster)]
    run = verdict.Run(**load.record(), final=final, reader_logs=watch.found(), problems=problems)
    wrong = verdict.judge(run, progress.phases)
    print(verdict.table(run, progress.phases))
    for line in verdict.slow(run, progress.phases):
        print(f"slow   {line}")
    return wrong


def conclude(wrong: Sequence[str], began: float, seed: int) -> int:
    """Prints the last lines, and returns the exit code. `began`: by time.monotonic."""
    for line in wrong[:SHOWN]:
        print(f"WRONG  {line}")
    if len(wrong) > SHOWN:
        print(f"... and {len(wrong) - SHOWN} more")
    print(f"{'FAILED' if wrong else 'passed'} in {time.monotonic() - began:.0f} s; --seed {seed} runs it again")
    return 1 if wrong else 0
