"""Searches for applications that an applier locks out: python -m tests.model.exhaustive.logins [--depth N] [--state TEXT]."""

import argparse
import concurrent.futures
import gc
import sys
import time

from ..search import Findings
from .events import EVENTS
from .search import STATES, replay, search


def search_in_parallel(states: list[str], depth: int, jobs: int, required: str) -> Findings:
    if jobs == 1:
        return search(states, depth, required)
    findings = Findings()
    with concurrent.futures.ProcessPoolExecutor(jobs) as pool:
        for found in pool.map(search, [states[job::jobs] for job in range(jobs)], [depth] * jobs, [required] * jobs):
            findings.add(found)
    return findings


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--depth", type=int, default=3, help="events in a sequence")
    parser.add_argument("--state", default="", help="start only from the states whose names contain this text")
    parser.add_argument("--omit", metavar="TEXT", help="omit the states whose names contain this text")
    parser.add_argument(
        "--event",
        default="",
        choices=["", *EVENTS],
        metavar="EVENT",
        help="try the longest sequences only with this event",
    )
    parser.add_argument("--jobs", type=int, default=1, help="processes; each merges only its own equal states")
    parser.add_argument("--replay", metavar="'STATE | EVENT | ...'", help="show one sequence step by step")
    options = parser.parse_args()
    if options.replay:
        violations, transcript = replay(*options.replay.split(" | "))
        print(transcript)
        return 1 if violations else 0
    states = [state for state in STATES if options.state in state and not (options.omit and options.omit in state)]
    if not states or min(options.depth, options.jobs) < 1:
        parser.error(f"the depth and the jobs must be at least 1, and the states are: {'; '.join(STATES)}")
    gc.set_threshold(50_000)  # the saved states are long-lived
    began, findings = time.monotonic(), search_in_parallel(states, options.depth, options.jobs, options.event)
    print(
        f"{findings.sequences} sequences of up to {options.depth} of {len(EVENTS)} events from {len(states)} states "
        f"in {time.monotonic() - began:.0f} s: {findings.counts.total()} violations"
    )
    return 1 if findings.counts else 0


if __name__ == "__main__":
    sys.exit(main())
