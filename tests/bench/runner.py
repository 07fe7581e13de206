"""Runs a benchmark's rows, and prints their table."""

import argparse
import dataclasses
import datetime
import json
import os
import platform
import sys
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from . import table
from .table import Line


class LeftOut(Exception):
    """This row cannot be measured here: why."""


def positive(text: str) -> int:
    """Reads an option that must be at least 1."""
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive whole number")
    return int(text)


def said(text: str) -> None:
    """Progress, apart from the table."""
    print(f"[{time.strftime('%H:%M:%S')}] {text}", file=sys.stderr, flush=True)


def machine() -> dict[str, Any]:
    """What the figures depend on."""
    load = os.getloadavg()[0]
    return {
        "cpus": os.cpu_count(),
        "load_at_start": load,
        "system": platform.platform(),
        "python": sys.version.split()[0],
        "interpreter": os.path.realpath(sys.executable),
    }


def describe_machine(about: Mapping[str, Any]) -> str:
    """Return the result of machine() as a note below a table."""
    return (
        f"machine: {about['cpus']} processors, load {about['load_at_start']:.1f} at the start, {about['system']}, "
        f"Python {about['python']} ({about['interpreter']})"
    )


def run_rows[Plan: Any](
    description: str,
    rows: Mapping[str, Callable[[Plan, Callable[[str], None]], list[Line]]],
    full: Plan,
    quick: Plan,
    fields: Mapping[str, Callable[[str], Any]] | None = None,
    settings: Sequence[str] = (),
) -> int:
    """The command line and all of the rest. `fields` of the plan have options of their own, and how each is read.
    `settings` are printed below the table. Returns the exit code: 1 if a row failed, 3 if every row was left out."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--quick", action="store_true", help="a few minutes; the figures say little")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write everything that was measured here too")
    parser.add_argument("--only", action="append", choices=list(rows), metavar="ROW", help=f"of {', '.join(rows)}")
    for field, read in (fields or {}).items():
        parser.add_argument(f"--{field}", type=read, help=f"instead of {getattr(full, field)}")
    options = parser.parse_args()
    if options.json is not None:
        try:
            options.json.open("a").close()  # now, and not after the measurements
        except OSError as error:
            parser.error(f"--json: {error}")
    given = {field: getattr(options, field) for field in fields or () if getattr(options, field) is not None}
    plan, about = dataclasses.replace(quick if options.quick else full, **given), machine()
    lines: list[Line] = []
    notes = list(settings)
    errors = 0
    for name in options.only or rows:
        try:
            lines += rows[name](plan, said)
        except LeftOut as reason:
            notes.append(f"{name}: left out: {reason}")
        except Exception as error:
            errors += 1
            said(traceback.format_exc())
            notes.append(f"{name}: FAILED to measure: {error}")
    notes.append(describe_machine(about))
    if options.quick:
        notes.append("--quick: too short and too few to judge by")
    print(table.render(lines, notes))
    if options.json is not None:
        at = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
        found = {"at": at, "quick": options.quick, "machine": about, "lines": [line.packed() for line in lines]}
        options.json.write_text(json.dumps({**found, "notes": notes}, indent=1) + "\n", "utf-8")
    return 1 if errors else 0 if lines else 3
