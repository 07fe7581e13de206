"""Measures the last commit beside the last release: puts per second, a delivery, a sidecar's memory and every command.

    python -m tests.bench.beside_release [--quick] [--json FILE] [--only ROW]... [--turns N] [--secrets N]

Each turn has a new store of each version, and the versions take turns at going first. Run it on an idle host, with the
full Git history. The exit code is 0 whatever the figures are, and 1 if a row failed.

The row `commands` runs in a store of `--secrets` secrets, and in one of ten times as many. It takes only as many turns
as fit into five minutes.
"""

import contextlib
import dataclasses
import functools
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from ..process.upgrade import builds
from .children import BenchError
from .rows import every_command
from .rows.every_command import ONE_TURN
from .runner import LeftOut, positive, run_rows
from .table import Line, Sample

VERSIONS: Final = ("HEAD", builds.LAST_RELEASE)
COMMANDS_SECONDS: Final = 300.0
FIGURES: Final = {
    "puts": ("64 clients at all nodes", "puts/s"),
    "delivery": ("from sending a put to one sidecar's file", "ms"),
    "sidecar": ("Pss of one of ten idle sidecars", "KiB"),
}


@dataclasses.dataclass(frozen=True)
class Plan:
    turns: int = 6
    secrets: int = 500


@contextlib.contextmanager
def _built() -> Iterator[dict[str, builds.Build]]:
    with tempfile.TemporaryDirectory() as folder:
        try:
            built = {version: builds.of_revision(version, Path(folder) / version) for version in VERSIONS}
        except builds.Missing as error:
            raise LeftOut(str(error)) from None
        yield built


def compare_commands(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    deadline = time.monotonic() + COMMANDS_SECONDS
    with _built() as built:
        return every_command.measure(built, (plan.secrets, 10 * plan.secrets), plan.turns, deadline, said)


def compare(row: str, plan: Plan, said: Callable[[str], None]) -> list[Line]:
    values: dict[str, list[float]] = {version: [] for version in VERSIONS}
    with _built() as built:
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
    rows: dict[str, Callable[..., list[Line]]] = {row: functools.partial(compare, row) for row in FIGURES}
    rows[every_command.ROW] = compare_commands
    quick = Plan(turns=1, secrets=10)
    return run_rows(__doc__.splitlines()[0], rows, Plan(), quick, {"turns": positive, "secrets": positive})


if __name__ == "__main__":
    sys.exit(main())
