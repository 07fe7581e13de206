"""Runs every sequence of commands from every kind of state: python -m tests.model.exhaustive [--depth N] [--state TEXT]."""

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
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--depth", type=int, default=3, help="commands in a sequence")
    parser.add_argument("--state", default="", help="start only from the states whose names contain this text")
    options = parser.parse_args()
    states = [state for state in STATES if options.state in state]
    if not states or options.depth < 1:
        parser.error(f"the depth must be at least 1, and the states are: {'; '.join(STATES)}")
    began, findings = time.monotonic(), Findings()
    # A worker that is not forked cannot import `run` from a package's __main__.
    with concurrent.futures.ProcessPoolExecutor(mp_context=multiprocessing.get_context("fork")) as pool:
        for found in pool.map(run, states, [options.depth] * len(states)):
            findings.add(found)
    for kind, count in findings.counts.most_common():
        state, *sequence = findings.shortest[kind]
        print(f"{kind} ({count} sequences)\n  from: {state}\n  then: {' | '.join(sequence)}")
    print(
        f"{findings.sequences} sequences of up to {options.depth} of {len(COMMANDS)} commands from {len(states)} "
        f"states in {time.monotonic() - began:.0f} s: {findings.counts.total()} violations"
    )
    return 1 if findings.counts else 0


if __name__ == "__main__":
    sys.exit(main())
