"""python -m tests.model.fuzz [--seconds 300] [--seed N] [--only TARGET]... [--replay FILE --only TARGET]

Feeds mutated streams to the frame parser, both ends of the protocol, the sidecar's session and the node's listener.
Coverage selects the inputs to mutate further. Two targets run at a time, each for its share of the seconds. Exit code 1
for a finding, whose input is saved, or if too few inputs were tried.
"""

import argparse
import functools
import os
import random
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Final

from .limits import limited
from .report import fuzz
from .targets import TARGETS

AT_ONCE: Final = 2


def replay(name: str, file: Path) -> int:
    """Runs one input; it raises what it raises."""
    limited(TARGETS[name][0])(file.read_bytes())
    print(f"{name}: {file} does no harm")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.model.fuzz", description=__doc__)
    parser.add_argument("--seconds", type=int, default=300)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1, 1 << 31))
    parser.add_argument("--only", action="append", choices=list(TARGETS))
    parser.add_argument("--replay", type=Path)
    parser.add_argument("--found", type=Path, default=Path(tempfile.gettempdir()) / "raftsafe-findings")
    options = parser.parse_args()
    names = options.only or list(TARGETS)
    if options.replay is not None:
        return replay(names[0], options.replay)
    at_once = min(AT_ONCE, len(names), os.process_cpu_count() or 1)
    share = max(1, options.seconds * at_once // len(names))
    print(f"seed {options.seed}, {share} s a target", flush=True)
    options.found.mkdir(mode=0o700, parents=True, exist_ok=True)
    began, passed = time.monotonic(), True
    # Each target gets a new process, so that its coverage and memory do not depend on the targets before it.
    with ProcessPoolExecutor(at_once, max_tasks_per_child=1) as pool:
        for report in pool.map(functools.partial(fuzz, seconds=share, seed=options.seed, found=options.found), names):
            print(report.text, flush=True)
            passed &= report.passed
    print(f"{'passed' if passed else 'FAILED'} in {time.monotonic() - began:.0f} s")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
