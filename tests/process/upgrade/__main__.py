"""Upgrades and downgrades a store while it is in use.

Three nodes and four sidecars of the last release are upgraded to this checkout one by one, downgraded, and upgraded
again. While versions are mixed, the leader is killed and disks are wiped, so that old and new nodes catch up from each
other. If this checkout has a newer level, the store then rises to it, and an old node must be unable to join.

Exit code 1 if a write fails or is lost, a file is missing, torn or older than before, a response differs from the old
version's, or the nodes' final states differ. Timing never fails the run. Exit code 3: the clone lacks the older version;
run `git fetch --unshallow`.
"""

import argparse
import random
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

import yaml

from raftsafe.dev.errors import DevError

from . import builds
from .api import Client
from .cluster import Cluster
from .course import Course
from .inheritance import Inheritance
from .trial import conclude, said, under_load

MISSING: Final = 3
REST: Final = 12.0
"""Seconds between two steps; one with --quick."""


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.process.upgrade", description=__doc__)
    parser.add_argument(
        "--from", dest="revision", default=builds.LAST_RELEASE, metavar="REV", help="default: %(default)s"
    )
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 31))
    parser.add_argument("--quick", action="store_true", help="less than half of the time")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))  # so that everything is cleaned up
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="raftsafe-upgrade-") as folder:
        try:
            old = builds.of_revision(options.revision, Path(folder, "old"))
        except builds.Missing as missing:
            print(f"the older version cannot be had: {missing}")
            return MISSING
        print(f"old: {options.revision}, new: this checkout; seed {options.seed}", flush=True)
        data = Path(folder, "data")
        data.mkdir()
        try:
            with Cluster(old, data, said) as cluster:
                wrong = upgrade(cluster, old, options.seed, quick=options.quick)
        except DevError as error:
            wrong = [*error.details, error.message]
    return conclude(wrong, began, options.seed)


def upgrade(cluster: Cluster, old: builds.Build, seed: int, *, quick: bool) -> list[str]:
    """Everything; returns what was wrong."""
    sealed = yaml.safe_load(cluster.tool(old, "seal", "kept/sealed", stdin=b"sealed by the old version").out)
    inheritance = Inheritance(Client(cluster.access()), int(time.time() * 1000), sealed["spec"]["sealed"]["value"])
    course = Course(cluster, old, inheritance, seed, 1.0 if quick else REST, said)
    return under_load(cluster, seed, lambda used: course.run(used, thorough=not quick), course)


if __name__ == "__main__":
    sys.exit(main())
