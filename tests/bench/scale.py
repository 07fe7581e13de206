"""Measures a large cluster: this checkout, the last release and etcd, one after another, each with three members.

    python -m tests.bench.scale [--pods N] [--only SYSTEM]... [--operations | --no-kill] [--profile] [--json FILE]

The pods are simulated (generator/). Each result is printed as soon as it is known, and a table follows at the end. Run
it on an idle host. The exit code is 0 whatever the figures are, 1 if something could not be measured, and 3 if no
system is available.

`--profile` samples the nodes, and prints the shares of Python, the kernel and the libraries. It needs root and `perf`.
"""

import argparse
import functools
import json
import resource
import shutil
import signal
import sys
import time
import traceback
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import Final

from .children import BenchError, disk
from .generator import fleet
from .large import profile, results, systems, writes
from .large.operations import Operations
from .large.phases import Phases
from .large.results import CHECKOUT, ETCD, RELEASE, Figure
from .load.pods import resident_kib
from .runner import LeftOut, describe_machine, machine, positive, said
from .table import align

SYSTEMS: Final[dict[str, Callable[[Path], AbstractContextManager[systems.System]]]] = {
    CHECKOUT: systems.start_checkout,
    RELEASE: functools.partial(systems.start_release, RELEASE),
    ETCD: systems.start_etcd,
}
REST_SECONDS: Final = 45
"""Long enough to include the periodic work of the nodes."""
ETCD_REST_SECONDS: Final = 10
"""etcd does no periodic work for a watcher."""


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description="Measures a large cluster.", formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("--pods", type=positive, default=results.TARGET_PODS, help="the number of pods")
    parser.add_argument("--only", action="append", choices=list(SYSTEMS), help="run only these systems")
    parser.add_argument("--rest", type=positive, default=REST_SECONDS, help="seconds to measure at rest")
    parser.add_argument("--changes", type=positive, default=5, help="the number of changes to time")
    scope = parser.add_mutually_exclusive_group()
    scope.add_argument("--no-kill", action="store_true", help="stop after the changes, without killing a member")
    scope.add_argument(
        "--operations",
        action="store_true",
        help="for this checkout, also measure a canary, a rotation, rollout status, doctor and the return of a node",
    )
    parser.add_argument("--spread", type=positive, default=240, help="seconds to wait for streams to even out")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the results to this file")
    parser.add_argument("--profile", action="store_true", help="sample the members with perf, which slows them")
    options = parser.parse_args()
    if options.profile and shutil.which("perf") is None:
        parser.error("--profile needs perf, which Debian has in the package linux-perf")
    if options.json is not None:
        try:
            options.json.open("a").close()  # fail now, and not after the measurements
        except OSError as error:
            parser.error(f"--json: {error}")
    return options


class Run:
    """The measurements of one system."""

    def __init__(self, name: str, options: argparse.Namespace) -> None:
        self._name, self._options = name, options
        self.values: dict[Figure, float] = {}
        self.remarks: dict[Figure, str] = {}
        self.errors: list[str] = []

    def measure(self) -> None:
        """Start the system and its pods, and run all phases. Raises LeftOut if the system is not available."""
        said(f"{self._name}: starting, with {self._options.pods} pods")
        with disk() as folder, SYSTEMS[self._name](folder) as system:
            writes.put(system.api, system.leader(), systems.KEY)
            empty_kib = sum(map(resident_kib, system.pids().values()))
            generator_options = system.generator_options(self._options.pods)
            first_term = system.term()
            with fleet.start(self._options.pods, generator_options, folder) as pods:
                phases = Phases(system, pods, self._record)
                self._run_phases(phases, empty_kib)
                phases.totals(first_term)

    def _run_phases(self, phases: Phases, empty_kib: int) -> None:
        options, system = self._options, phases.system
        phases.connect()
        with self._profiled("at rest", system):
            phases.rest(min(options.rest, ETCD_REST_SECONDS) if self._name == ETCD else options.rest, empty_kib)
        with self._profiled("of the changes", system):
            phases.changes(options.changes)
        if options.no_kill:
            return
        if not options.operations or self._name != CHECKOUT:
            phases.kill_follower()
            return
        assert isinstance(system, systems.Raftsafe)
        operations = Operations(phases, system)
        for operation in (operations.commands, operations.rotation, operations.canary):
            self._attempt(operation)
        self._attempt(lambda: operations.node_returns(phases.kill_follower(), options.spread))

    def _profiled(self, phase: str, system: systems.System) -> AbstractContextManager[None]:
        if not self._options.profile:
            return nullcontext()
        return profile.printed(f"{self._name}: profile {phase}", system.pids().values())

    def _attempt(self, measurement: Callable[[], None]) -> None:
        """Run a measurement whose failure does not prevent the following ones."""
        try:
            measurement()
        except BenchError as error:
            self.record_error(error)

    def record_error(self, error: Exception) -> None:
        said(traceback.format_exc())
        self.errors.append(f"{self._name}: FAILED to measure: {type(error).__name__}: {error}")

    def _record(self, figure: Figure, value: float, remark: str) -> None:
        self.values[figure], self.remarks[figure] = value, remark
        line = f"[{time.strftime('%H:%M:%S')}] {self._name}: {figure.label}: {results.format_value(value)}"
        print(f"{line} ({remark})" if remark else line, flush=True)

    def to_json(self) -> dict[str, object]:
        return {figure.label: {"value": value, "remark": self.remarks[figure]} for figure, value in self.values.items()}


def main() -> int:
    options, host = parse_options(), machine()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the temporary directories are removed
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))  # inherited: each stream is an open file
    runs: dict[str, Run] = {}
    notes = []
    for name in dict.fromkeys(options.only or SYSTEMS):
        run = runs[name] = Run(name, options)
        try:
            run.measure()
        except LeftOut as reason:
            del runs[name]
            notes.append(f"{name}: left out: {reason}")
        except Exception as error:
            run.record_error(error)
    errors = [error for run in runs.values() for error in run.errors]
    notes += [*errors, f"TLS 1.3 with {fleet.KEY_EXCHANGE}", describe_machine(host)]
    rows = results.table_rows({name: run.values for name, run in runs.items()}, options.pods)
    print("", *align(rows), *notes, sep="\n", flush=True)
    if options.json is not None:
        measured = {name: run.to_json() for name, run in runs.items()}
        document = {"pods": options.pods, "machine": host, "systems": measured, "notes": notes}
        options.json.write_text(json.dumps(document, indent=1) + "\n", "utf-8")
    if errors:
        return 1
    return 0 if runs else 3


if __name__ == "__main__":
    sys.exit(main())
