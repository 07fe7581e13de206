"""Fuzzes one target and describes the result. Worker processes cannot import this from __main__.py."""

import traceback
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from . import guided
from .limits import limited
from .targets import TARGETS

LEAST: Final = 20
"""Executions a second and target that are too few to speak of a test; hundreds to thousands are usual."""


@dataclass(frozen=True)
class Report:
    passed: bool
    text: str


def fuzz(name: str, *, seconds: int, seed: int, found: Path) -> Report:
    """Saves the input of a finding in the folder `found`."""
    target, corpus = TARGETS[name]
    try:
        outcome = guided.run(limited(target), corpus, seed, seconds=seconds)
    except guided.Finding as finding:
        file = found / f"{name}-{seed}"
        file.write_bytes(finding.data)
        again = f"python -m tests.model.fuzz --only {name} --replay {file}"
        trace = "".join(traceback.format_exception(finding.__cause__))
        return Report(False, f"{name} FOUND SOMETHING: `{again}` runs it again\n{trace}")
    text = (
        f"{name:12} {outcome.executions:9} executions, {outcome.executions / seconds:.0f} a second  "
        f"{outcome.reached.edges} edges, {outcome.reached.features} features "
        f"(from {outcome.of_corpus.edges}, {outcome.of_corpus.features})"
    )
    if outcome.executions < LEAST * seconds:
        return Report(False, f"{text}\n{name} FAILED: too few to speak of a test")
    return Report(True, text)
