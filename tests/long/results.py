"""Keeps the result of each run of a long suite, in a file with one JSON object on each line."""

import json
import os
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

PASSED: Final = "passed"
FAILED: Final = "FAILED"
UNAVAILABLE: Final = "NOT RUN"
"""The host lacks something."""


@dataclass(frozen=True)
class Result:
    suite: str
    commit: str
    outcome: str
    seconds: int
    arguments: str
    is_reduced: bool
    """It used a tenth of its seeds."""
    skipped_tests: int
    log: str


def append(file: Path, result: Result) -> None:
    """Begin a new line, so that the result is whole even after one that a power cut has torn."""
    with file.open("a", encoding="utf-8") as stream:
        stream.write("\n" + json.dumps(asdict(result)))
        stream.flush()
        os.fsync(stream.fileno())


def latest(file: Path) -> dict[str, Result]:
    """Return the last result of each suite."""
    found = {}
    for line in file.read_text("utf-8").splitlines() if file.exists() else ():
        try:
            result = Result(**json.loads(line))
        except ValueError:
            continue
        found[result.suite] = result
    return found


def table(names: Iterable[str], results: Mapping[str, Result]) -> str:
    return "\n".join(f"{name:24} {_describe(results.get(name))}" for name in names)


def _describe(result: Result | None) -> str:
    if result is None:
        return "never run"
    notes = ["a tenth of the seeds"] * result.is_reduced
    notes += [f"skipped tests: {result.skipped_tests}"] * bool(result.skipped_tests)
    notes += [result.log] * bool(result.outcome != PASSED or result.skipped_tests)
    return f"{result.outcome:8} {result.commit[:8]} {result.seconds:6} s  {'; '.join(notes)}".rstrip()
