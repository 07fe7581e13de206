"""Runs two operations or faults at a time on a store in a lab of four machines, and prints a table.

Meanwhile, `safe put` writes about once per second, and a pod on each machine has its file read. The seed chooses the
pairs, unless they are named, and for each pair the members that it affects and its timing. Refused commands are
repeated, as a script would repeat them. If a lab is running in RAFTSAFE_LAB, the store is installed there. Otherwise, a
lab is started and removed.

Writes may fail while faults take the majority or the API server, and for 30 s afterwards.

Exit code 1 if an acknowledged write is lost, a pod's file is wrong or 30 s late, an operation never completes, the store
does not become healthy by itself, or a write or a backup fails although the faults alone have taken neither the
majority nor the API server. Exit code 3: this machine cannot run the lab.
"""

import argparse
import dataclasses
import random
import sys
import tempfile
from pathlib import Path
from typing import Final

from ...lab import host, images
from ...lab.lab import Lab
from ..healing.load import Load
from ..healing.store import Store
from .plan import NAMES, Pair, draw, plan
from .result import Result, table
from .run import run_pair, spread_members
from .scene import say

MACHINES: Final = 4
REPLACE_AFTER: Final = "30s"
"""Short enough that the longer faults and drains end with an automatic replacement, and the shorter ones do not."""
RETIRE_AFTER: Final = "5s"


def parse_arguments() -> tuple[argparse.Namespace, list[Pair]]:
    parser = argparse.ArgumentParser("python -m tests.e2e.combined", description=__doc__)
    parser.add_argument("pairs", nargs="*", metavar="FIRST+SECOND", help=f"of {', '.join(NAMES)} (default: drawn)")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="default: a random one")
    parser.add_argument("--count", type=int, default=12, help="pairs to draw, of 55 (default: %(default)s)")
    parser.add_argument("--members", type=int, nargs=2, choices=range(3), help="ordinals, instead of drawn ones")
    parser.add_argument("--delay", type=int, help="seconds between the two starts, instead of a drawn time")
    parser.add_argument("--duration", type=int, help="seconds until the faults end, instead of a drawn time")
    parser.add_argument("--patience", type=float, default=300, help="seconds to recover (default: %(default)s)")
    arguments = parser.parse_args()
    try:
        pairs = [plan(name, arguments.seed) for name in arguments.pairs] or draw(arguments.seed, arguments.count)
    except ValueError as error:
        parser.error(str(error))
    chosen = {key: value for key in ("members", "delay", "duration") if (value := getattr(arguments, key)) is not None}
    pairs = [dataclasses.replace(pair, **chosen) for pair in pairs]
    if any(pair.has_two_member_faults and len(set(pair.members)) == 1 for pair in pairs):
        parser.error("two faults need two different members")
    return arguments, pairs


def run_pairs(lab: Lab, waiting: list[Pair], patience: float) -> list[Result]:
    """Take pairs from `waiting` until one leaves the store unhealthy."""
    store = Store(lab)
    store.install("--replace-after", REPLACE_AFTER, SAFE_RETIRE_AFTER=RETIRE_AFTER)
    load = Load(store)
    load.install()
    results = []
    while waiting:
        spread_members(store, patience)
        results.append(result := run_pair(store, load, waiting.pop(0), patience))
        print(table([result]), flush=True)
        if result.healthy_after is None:
            break
    return results


def run_in_new_labs(waiting: list[Pair], patience: float) -> list[Result]:
    results = []
    with tempfile.TemporaryDirectory(prefix="raftsafe-combined-") as folder:
        archives = images.patched(Path(folder))
        while waiting:
            say(f"starting a lab of {MACHINES} machines")
            with Lab().started(MACHINES) as lab:
                lab.load(*archives)
                results += run_pairs(lab, waiting, patience)
    return results


def main() -> int:
    arguments, waiting = parse_arguments()
    host.check()
    say(f"seed {arguments.seed}: {' '.join(pair.name for pair in waiting)}")
    if (lab := Lab()).is_running:
        results = run_pairs(lab, waiting, arguments.patience)
    else:
        results = run_in_new_labs(waiting, arguments.patience)
    violations = [line for result in results for line in result.violations()]
    violations += [f"{pair.name}: not run, because the store is unhealthy" for pair in waiting]
    print(f"\n--seed {arguments.seed}\n{table(results)}")
    print(*(f"WRONG  {line}" for line in violations), "FAILED" if violations else "passed", sep="\n")
    return int(bool(violations))


if __name__ == "__main__":
    sys.exit(host.main(main))
