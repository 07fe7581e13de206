"""Measures a change of a key with a canary, beside its twin in the same run.

The *twin* has a Kubernetes Secret and a startup probe on the path that `verify` checks, and gets `kubectl rollout restart`.
Both are a small server with the default strategy and a probe every 3 s, under five requests a second. Times run from
`kubectl apply`. Each case has its bounds:

    right       It passes in one rollout, within the twin's time plus 120 s.
    unwatched   The same with `watch=0`, within 1.5 times the twin's time plus 10 s.
    wrong       It is undone after one pod has started with it.
    revoked     The old key fails everywhere. The right one ends the outage within the twin's time plus 30 s.
    crash       The key crashes its pod after 40 s, and is undone after one pod has started with it.
    image       As `right`, together with a new image, which no pod starts with the old key.

Only `revoked` and `crash` may fail requests. The Ready pods never fall below what the strategy keeps, less one that crashes.

If a lab is running in RAFTSAFE_LAB, that lab and any store in it are used. Otherwise, a lab is started and removed.
Exit code 1 if a bound is missed or a case could not be measured, 3 if this machine cannot run the lab.
"""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import json
import sys
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Final, NamedTuple

from ..e2e.applications.__main__ import prepare
from ..e2e.healing.store import Store
from ..lab import host
from ..lab.host import LabError
from . import table
from .keys import manifests
from .keys.cases import Case, Result, time_limit, violations
from .keys.trials import Canary, Trial, Twin
from .runner import describe_machine, machine, positive, said

REPLICAS: Final = (1, 3, 8)
QUICK_REPLICAS: Final = (3,)
QUICK_CASES: Final = (Case.UNWATCHED, Case.WRONG, Case.REVOKED)
SETTLE_SECONDS: Final = 5
STAGGER_SECONDS: Final = 20
"""The next trial begins this long after one with an idle phase, so their pods start that far apart, also afterwards."""
HEAD: Final = (
    *("case", "replicas", "side", "verdict", "time, s", "limit, s", "first start, s", "all Ready, s"),
    *("rollouts", "failed requests", "fewest Ready", "pods with the key", "new image, old key"),
)


class Row(NamedTuple):
    case: Case
    replicas: int
    ours: Result
    twin: Result


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "python -m tests.bench.canary", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", action="append", type=Case, choices=list(Case), metavar="CASE", help="repeatable")
    parser.add_argument("--replicas", nargs="+", type=positive, metavar="N", help="instead of 1 3 8")
    parser.add_argument("--quick", action="store_true", help="by default, three replicas and the three short cases")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write everything that was measured here too")
    arguments = parser.parse_args()
    arguments.only = list(dict.fromkeys(arguments.only or (QUICK_CASES if arguments.quick else Case)))
    arguments.replicas = sorted(set(arguments.replicas or (QUICK_REPLICAS if arguments.quick else REPLICAS)))
    if arguments.json is not None:
        try:
            arguments.json.open("a").close()  # now, and not after the measurements
        except OSError as error:
            parser.error(f"--json: {error}")
    return arguments


def run_trial(trial: Trial) -> None:
    said(f"{trial.namespace}: changing the key")
    trial.run()
    said(f"{trial.namespace}: {trial.result}")


def run_in_turns(trials: Sequence[Trial], pool: ThreadPoolExecutor) -> dict[Trial, Future[None]]:
    """Run the trials so that only their idle phases overlap. The larger ones must come later, as they roll for longer."""
    runs: dict[Trial, Future[None]] = {}
    for trial in trials:
        runs[trial] = pool.submit(run_trial, trial)
        concurrent.futures.wait([runs[trial]], timeout=STAGGER_SECONDS if trial.has_idle_phase else None)
    concurrent.futures.wait(runs.values())
    return runs


def measure(store: Store, case: Case, sizes: Sequence[int]) -> tuple[list[Row], list[str]]:
    """Return the rows of one case, and what went wrong. All its Deployments exist during each of its trials."""
    twins = [Twin(store, case, replicas) for replicas in sizes]
    canaries = [Canary(store, case, replicas) for replicas in sizes]
    trials = [*twins, *canaries]
    rows: list[Row] = []
    problems: list[str] = []
    with contextlib.ExitStack() as closing:
        pool = ThreadPoolExecutor(len(trials), initializer=store.lab.machines[0].inside.enter_network)
        closing.callback(pool.shutdown, wait=False)
        for trial in trials:
            closing.enter_context(trial.created())
        list(pool.map(lambda trial: trial.install(), trials))
        time.sleep(SETTLE_SECONDS)

        runs = run_in_turns(trials, pool)
        for ours, twin in zip(canaries, twins, strict=True):
            found = [str(error) for trial in (ours, twin) if (error := runs[trial].exception())]
            if not found:
                rows.append(Row(case, ours.replicas, ours.result, twin.result))
                found = list(violations(*rows[-1]))
            if found:
                said("\n".join([f"{ours.namespace}:", *found, ours.report()]))
            problems += [f"{case} with {ours.replicas} replicas: {problem}" for problem in found]
    return rows, problems


def _seconds(value: float | None) -> str:
    return "-" if value is None else f"{value:.1f}"


def _cells(row: Row, side: str, result: Result, limit: float | None) -> list[str]:
    times = (result.seconds, limit, result.first_start_seconds, result.all_ready_seconds)
    counts = (result.rollouts, f"{result.failed} of {result.requests}", result.fewest_ready, result.reached)
    mismatched = str(result.mismatched) if row.case == Case.IMAGE else "-"
    label = (row.case, str(row.replicas), side, result.outcome or "-")
    return [*label, *map(_seconds, times), *map(str, counts), mismatched]


def render(rows: Sequence[Row]) -> str:
    lines: list[Sequence[str]] = [HEAD]
    for row in rows:
        lines.append(_cells(row, Canary.side, row.ours, time_limit(row.case, row.twin)))
        lines.append(_cells(row, Twin.side, row.twin, None))
    return "\n".join(table.align(lines))


def main() -> int:
    arguments, about, began = parse_arguments(), machine(), time.monotonic()
    host.check()
    rows: list[Row] = []
    problems: list[str] = []
    with contextlib.ExitStack() as closing:
        store = prepare(closing)
        manifests.load_images(store.lab)
        for case in arguments.only:
            try:
                measured, found = measure(store, case, arguments.replicas)
            except LabError as error:
                measured, found = [], [f"{case}: {error}"]
            rows += measured
            problems += found

    print(render(rows), describe_machine(about), *(f"WRONG  {line}" for line in problems), sep="\n")
    print(f"{'FAILED' if problems else 'passed'} after {time.monotonic() - began:.0f} s")
    if arguments.json is not None:
        everything = {"machine": about, "rows": [row._asdict() for row in rows], "problems": problems}
        arguments.json.write_text(json.dumps(everything, indent=1, default=dataclasses.asdict) + "\n", "utf-8")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(host.main(main))
