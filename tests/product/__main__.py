"""python -m tests.product --seeds 20 --steps 600: the whole product against a model written from the manual."""

import argparse
import sys
import time
from collections import Counter

from .run import play, shrunk
from .steps import drawn


def main():
    parser = argparse.ArgumentParser(prog="product")
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--first", type=int, default=1)
    parser.add_argument("--steps", type=int, default=600)
    parser.add_argument("--shrink", type=float, default=600, metavar="SECONDS")
    options = parser.parse_args()
    seen, failed = Counter(), []
    for seed in range(options.first, options.first + options.seeds):
        began, result = time.monotonic(), play(drawn(seed, options.steps))
        seen += result.seen
        verdict = result.violation.rule if result.violation else "ok"
        print(f"seed {seed}: {verdict} after {len(result.steps)} steps, {time.monotonic() - began:.0f} s", flush=True)
        if result.violation:
            failed.append(seed)
            print(shrunk(result, options.shrink), flush=True)
    print(", ".join(f"{what} {count}" for what, count in sorted(seen.items())))
    print(f"{len(failed)} of {options.seeds} seeds failed", *failed)
    return bool(failed)


sys.exit(main())
