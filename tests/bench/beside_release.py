"""Measures the last commit beside the last release: puts per second, a delivery and an idle sidecar's memory.

    python -m tests.bench.beside_release [--quick] [--json FILE] [--only ROW]... [--turns N]

Each turn has a new store of each version, and the versions take turns at going first. Run it on an idle host, with the
full Git history. The exit code is 0 whatever the figures are, and 1 if a row failed.
"""

import dataclasses
import functools
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

from ..process.upgrade import builds
from .children import BenchError
from .runner import LeftOut, positive, run_rows
from .table import Line, Sample

ONE_TURN: Final = Path(__file__).with_name("workers") / "one_turn.py"
VERSIONS: Final = ("HEAD", builds.LAST_RELEASE)
FIGURES: Final = {
    "puts": ("64 clients at all nodes", "puts/s"),
    "delivery": ("from sending a put to one sidecar's file", "ms"),
    "sidecar": ("Pss of one of ten idle sidecars", "KiB"),
}


@dataclasses.dataclass(frozen=True)
class Plan:
    turns: int = 6


def compare(row: str, plan: Plan, said: Callable[[str], None]) -> list[Line]:
    values: dict[str, list[float]] = {version: [] for version in VERSIONS}
    with tempfile.TemporaryDirectory() as folder:
        try:
            built = {version: builds.of_revision(version, Path(folder) / version) for version in VERSIONS}
        except builds.Missing as error:
            raise LeftOut(str(error)) from None
        for turn in range(plan.turns):
            said(f"{row}: turn {turn + 1} of {plan.turns}")
            for version in reversed(VERSIONS) if turn % 2 else VERSIONS:
                values[version].append(_measure(row, built[version]))
    ours, released = (Sample.of(values[version]) for version in VERSIONS)
    what, unit = FIGURES[row]
    return [Line(row, what, unit, ours, released, builds.LAST_RELEASE)]


def _measure(row: str, build: builds.Build) -> float:
    python, source, _ = build.commands["safe"]
    # With -I, neither PYTHONPATH nor the script's folder can supply another version's code.
    done = subprocess.run([python, "-I", ONE_TURN, row], cwd=source, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError(f"{row} failed in {source}: {done.stderr[-2000:]}")
    return float(done.stdout.splitlines()[-1])


def main() -> int:
    rows = {row: functools.partial(compare, row) for row in FIGURES}
    return run_rows(__doc__.splitlines()[0], rows, Plan(), Plan(turns=1), {"turns": positive})


if __name__ == "__main__":
    sys.exit(main())
