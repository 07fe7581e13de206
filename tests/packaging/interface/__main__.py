"""Checks that the public Python names of the last release still exist, accept the same calls, and unpack alike.

Exits with 1 if one does not, and with 3 if this clone lacks the release. Return values are not compared."""

from __future__ import annotations

import argparse
import sys
import tempfile
from pathlib import Path
from typing import Final

from ...fakes.old_imports import NEW_PATHS
from ...process.upgrade import builds
from .compare import breaks

_PACKAGES: Final = ("sidecar", "node", "statefulset")
"""Each comes after those that it imports, so that base classes are known."""


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.packaging.interface", description=__doc__)
    parser.add_argument(
        "--from", dest="release", metavar="COMMIT", default=builds.LAST_RELEASE, help="default: %(default)s"
    )
    release = parser.parse_args().release
    with tempfile.TemporaryDirectory() as folder:
        try:
            released = builds.unpacked(release, Path(folder) / "source")
        except builds.Missing as error:
            print(error, file=sys.stderr)
            return 3
        found = breaks(released, builds.ROOT, _PACKAGES, NEW_PATHS)
    print(*found, f"Incompatible changes since {release}: {len(found)}", sep="\n")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
