"""Breaks one rule at a time, and reports which check of the simulation noticed, and after how many seeds.

Exit code 1 if a breakage survives all seeds, because the simulation would then miss that bug in the real code too.
"""

import argparse
import concurrent.futures
import multiprocessing
import os
import sys
import time

from raftsafe.model.errors import Fatal

from .breakages import ALL
from .replacement import scenario


def hunt(name: str, seeds: int) -> tuple[str, int, str]:
    """(breakage, seeds needed or 0, what caught it)."""
    for seed in range(1, seeds + 1):
        try:
            with ALL[name]():
                scenario(seed).run()
        except Exception as error:
            said = str(error).split("\n")[0][:110]
            noticed = isinstance(error, AssertionError | Fatal)  # anything else: the breakage does not fit the code
            return name, seed if noticed else 0, f"{type(error).__name__}: {said}"
    return name, 0, "survived"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.model.simulation.mutation", description=__doc__)
    parser.add_argument("--seeds", type=int, default=150)
    parser.add_argument("--only", choices=sorted(ALL), action="append")
    options = parser.parse_args()
    names, began, survivors = options.only or list(ALL), time.monotonic(), 0
    context = multiprocessing.get_context("fork")
    with concurrent.futures.ProcessPoolExecutor(os.cpu_count(), mp_context=context) as pool:
        for name, seed, caught in pool.map(hunt, names, [options.seeds] * len(names)):
            survivors += not seed
            print(f"{name:42} {f'seed {seed}' if seed else 'SURVIVED':10} {caught}", flush=True)
    print(f"took {time.monotonic() - began:.0f} s")
    print(f"{len(names) - survivors} passed, {survivors} failed")
    return 1 if survivors else 0


if __name__ == "__main__":
    sys.exit(main())
