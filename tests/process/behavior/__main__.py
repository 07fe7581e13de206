"""Compares the behavior of this checkout, or of any commit, with that of the last release.

Both stores get the same `safe` commands, and must have the same exit codes, files in their pods, values and version
numbers. Canaries end only by a command, and no value is generated. A real API server gives both webhooks the same pods,
also under LimitRanges and quotas that are nearly full. A pod that the old one admitted must still be admitted, get its
secrets and wait for them. No pod runs, so its spec shows that it waits.

Each commit starts its programs with its own node_main.py, webhook_main.py and forked.py, which know its Python names.

Exit code 1 if there is a difference that allowed.py does not list. Exit code 3: the clone lacks a commit, or the host
the programs of tests/lab/install.
"""

import argparse
import functools
import signal
import sys
import tempfile
import textwrap
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from ..integrations.programs import missing
from ..upgrade import builds
from . import admission, allowed, compare, pods, scripts
from .differences import Difference

UNAVAILABLE: Final = 3


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.process.behavior", description=__doc__)
    parser.add_argument(
        "--from", dest="old", metavar="COMMIT", default=builds.LAST_RELEASE, help="default: %(default)s"
    )
    parser.add_argument("--to", dest="new", metavar="COMMIT", help="default: the working tree")
    parser.add_argument("--only", choices=("commands", "pods"))
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--scripts", type=int, default=10, help="the number of random scripts; default: %(default)s")
    parser.add_argument("--pods", type=int, default=60, help="of each kind of random pod; default: %(default)s")
    return parser.parse_args()


def main() -> int:
    options, began = _options(), time.monotonic()
    if options.only != "commands" and (lacking := missing(*admission.PROGRAMS)):
        print(f"{', '.join(lacking)} not found: run tests/lab/install", file=sys.stderr)
        return UNAVAILABLE
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))  # so that everything is cleaned up
    with tempfile.TemporaryDirectory(prefix="raftsafe-behavior-") as name, ThreadPoolExecutor() as threads:
        folder = Path(name)
        try:
            sources = {
                side: builds.ROOT if commit is None else builds.unpacked(commit, folder / side)
                for side, commit in (("old", options.old), ("new", options.new))
            }
        except builds.Missing as error:
            print(error, file=sys.stderr)
            return UNAVAILABLE
        print(f"old: {options.old}, new: {options.new or 'the working tree'}, seed {options.seed}", flush=True)
        entry_for = functools.partial(allowed.entry, builds.full_id(options.old))
        parts = {
            "commands": (compare.commands, scripts.scripts(options.seed, options.scripts), entry_for),
            "pods": (compare.pods, list(pods.cases(options.seed, options.pods))),
        }
        running = [
            threads.submit(function, sources, folder, *inputs)
            for part, (function, *inputs) in parts.items()
            if options.only in (None, part)
        ]
        try:
            results = [each.result() for each in running]
        finally:
            compare.stopping.set()
    print(*(f"compared {each.summary}" for each in results), sep="\n")
    breaks = _report([difference for each in results for difference in each.differences], entry_for)
    print(f"\nBreaks since {options.old}: {breaks} ({time.monotonic() - began:.0f} s)")
    return 1 if breaks else 0


def _report(differences: list[Difference], entry_for: Callable[[Difference], allowed.Allowed | None]) -> int:
    """Print the smallest input of each kind of break, and return the number of breaks."""
    reasons, breaks = Counter(), defaultdict(list)
    for difference in differences:
        if entry := entry_for(difference):
            reasons[entry.reason] += 1
        else:
            breaks[difference.title].append(str(difference))
    for reason, count in reasons.items():
        print(f"allowed ({count}): {reason}")
    for title, texts in breaks.items():
        print(f"\nBREAK ({len(texts)}): {title}\n{textwrap.indent(min(texts, key=len), '    ')}")
    return sum(map(len, breaks.values()))


if __name__ == "__main__":
    sys.exit(main())
