"""Compares the whole product with a model that is written from the manual.

Random commands run against three nodes and four sidecars, with node and disk failures in between. After each, the
output, the store, the pods' files, backups and the audit log must match model.py. A failing run is shrunk to a few
commands.
"""

import argparse
import functools
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from ...lab.kms import vault as vaults
from .run import play, shrunk
from .steps import drawn


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.process.product", description=__doc__)
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--first", type=int, default=1)
    parser.add_argument("--steps", type=int, default=600)
    parser.add_argument("--shrink", type=float, default=600, metavar="SECONDS")
    parser.add_argument("--kms", action="store_true", help="encrypt the identity with Vault (tests/lab/kms/install)")
    options = parser.parse_args()
    if not options.kms:
        return play_seeds(options, play)
    if not vaults.PROGRAM:
        parser.exit(3, f"{vaults.MISSING}\n")
    with tempfile.TemporaryDirectory() as folder, vaults.running(Path(folder)) as vault:
        return play_seeds(options, functools.partial(play, vault=vault))


def play_seeds(options, play):
    seen, failed = Counter(), []
    for seed in range(options.first, options.first + options.seeds):
        began, result = time.monotonic(), play(drawn(seed, options.steps))
        seen += result.seen
        verdict = result.violation.rule if result.violation else "ok"
        print(f"seed {seed}: {verdict} after {len(result.steps)} steps, {time.monotonic() - began:.0f} s", flush=True)
        if result.violation:
            failed.append(seed)
            print(f"{result.violation}\nshrinking, for at most {options.shrink:.0f} s", flush=True)
            print(shrunk(result, options.shrink, play), flush=True)
    print(", ".join(f"{what} {count}" for what, count in sorted(seen.items())))
    print(f"{len(failed)} of {options.seeds} seeds failed", *failed)
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
