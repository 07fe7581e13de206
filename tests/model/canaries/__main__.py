"""Walks canaries through holds, pauses, revoked keys, releases, outages, other teams and changes of leader.

Exit code 1 if an oracle of oracles.py fails: for example, if a wrong value gets past the held pod, a right one is
undone or takes too long, a workload is left with too few pods, or a canary never ends.
"""

import argparse
import logging
import sys

from .walk import Walk


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.model.canaries", description=__doc__)
    parser.add_argument("--seeds", type=int, default=1200, help="default: %(default)s")
    parser.add_argument("--first", type=int, default=0, help="with one seed, each step is printed")
    options = parser.parse_args()
    logging.disable(logging.CRITICAL)
    failed = 0
    for seed in range(options.first, options.first + options.seeds):
        try:
            (Walk(seed, print) if options.seeds == 1 else Walk(seed)).run()
        except AssertionError as error:
            failed += 1
            print(f"seed {seed}: {error}", flush=True)
    print(f"{options.seeds - failed} passed, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
