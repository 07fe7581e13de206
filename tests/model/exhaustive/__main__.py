"""Runs every sequence of commands from every kind of state, and prints a line for each state.

A run that was stopped can be continued with --first.
"""

import argparse
import asyncio
import concurrent.futures
import multiprocessing
import sys
import time

from .commands import COMMANDS
from .search import STATES, Findings, search


def run(state: str, depth: int) -> Findings:
    return asyncio.run(search(state, depth))


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.model.exhaustive", description=__doc__)
    parser.add_argument("--depth", type=int, default=3, help="commands in a sequence")
    parser.add_argument("--state", default="", help="start only from the states whose names contain this text")
    parser.add_argument("--first", type=int, default=1, help="skip the states before this number")
    options = parser.parse_args()
    numbers = {state: number for number, state in enumerate(STATES, start=1)}
    states = [state for state in STATES if options.state in state and numbers[state] >= options.first]
    if not states or options.depth < 1:
        parser.error(f"the depth must be at least 1, and the states are: {'; '.join(STATES)}")
    began, findings = time.monotonic(), Findings()
    # A worker that is not forked cannot import `run` from a package's __main__.
    with concurrent.futures.ProcessPoolExecutor(mp_context=multiprocessing.get_context("fork")) as pool:
        for state, found in zip(states, pool.map(run, states, [options.depth] * len(states)), strict=True):
            findings.add(found)
            outcome = f"{found.sequences} sequences, {found.counts.total()} violations"
            print(f"{numbers[state]} of {len(STATES)}, {state}: {outcome}", flush=True)
            for kind, count in found.counts.most_common():
                _, *sequence = found.shortest[kind]
                print(f"  {kind} ({count} sequences), for example: {' | '.join(sequence)}", flush=True)
    print(
        f"{findings.sequences} sequences of up to {options.depth} of {len(COMMANDS)} commands from {len(states)} "
        f"states in {time.monotonic() - began:.0f} s: {findings.counts.total()} violations"
    )
    return 1 if findings.counts else 0


if __name__ == "__main__":
    sys.exit(main())
