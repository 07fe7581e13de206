"""Measures what the audit log of deliveries costs, and how fast `safe audit exposure` reads. Prints one table.

    python -m tests.bench.audit [--quick] [--json FILE] [--only ROW]...

Rows: rotation, exposure. Run it on an idle host. `--quick` is too short for reliable figures. The exit code is 0
whatever the figures are, and 1 if a row could not be measured.
"""

import dataclasses
import json
import os
import resource
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import uvloop

from raftsafe.dev import programs
from raftsafe.dev.harness import DevCluster
from raftsafe.dev.processes import Program

from ..checkout import IMPORT_FROM_ROOT
from .children import BenchError
from .load import files, pods
from .rows import cluster
from .runner import run_rows
from .table import Line, Sample

KEY = "audited"
PAUSE = 0.4


@dataclasses.dataclass(frozen=True)
class Plan:
    """`pairs`: of rotations, one with and one without the log."""

    sidecars: int = 1000
    pairs: int = 20
    lines: int = 10_000_000


class Switchable(DevCluster):
    def _program(self, name: str, argv: tuple[str, ...], env: dict[str, str], cwd: Path) -> Program:
        if name in self.names:
            argv, env = (sys.executable, "-m", "tests.bench.workers.switchable_node"), env | IMPORT_FROM_ROOT
        return super()._program(name, argv, env, cwd)

    def take_lines(self) -> int:
        """Deliveries logged since the last call. It empties the logs, which the harness would trim at 2 MiB."""
        count = 0
        for log in (self.folders.logs / f"{name}.log" for name in self.names):
            count += log.read_bytes().count(b'"delivery.sent"')
            os.truncate(log, 0)
        return count


def rotation(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    """The same nodes and sidecars, in the order with, without, without, with, so that drift favours neither."""
    took: dict[bool, list[float]] = {True: [], False: []}
    used = {True: 0.0, False: 0.0}
    with Switchable(cluster.OPTIONS) as made:
        api = dataclasses.replace(cluster.api(made), grant=pods.GRANT)
        uvloop.run(cluster.first_puts(cluster.api(made)))
        port = api.ports[made.leader()]
        said(f"rotation: {plan.sidecars} sidecars dial")
        with pods.light(made, plan.sidecars, 2) as (_, mounts):
            places = [pods.place(mount, KEY) for mount in mounts]
            uvloop.run(files.rotate(api, port, KEY, places, range(1, 3), PAUSE))
            made.take_lines()
            for turn in range(2 * plan.pairs):
                logged = turn % 4 in (0, 3)
                for name in made.names:
                    made.node(name).signal(signal.SIGUSR1 if logged else signal.SIGUSR2)
                time.sleep(0.1)
                cpu = sum(map(pods.cpu_seconds, api.pids))
                (found,) = uvloop.run(files.rotate(api, port, KEY, places, range(3 + turn, 4 + turn), PAUSE))
                used[logged] += 1000 * (sum(map(pods.cpu_seconds, api.pids)) - cpu) / plan.pairs
                took[logged].append(1000 * max(found.whole))
                if (lines := made.take_lines()) != logged * plan.sidecars:
                    raise BenchError(f"{lines} deliveries were logged in turn {turn}, not {logged * plan.sidecars}")
    ratio = statistics.median(took[True]) / statistics.median(took[False])
    what = f"1 rotation, {plan.sidecars} sidecars: the last"
    notes = (f"processor of the nodes in one turn: {used[True]:.0f} ms with, {used[False]:.0f} ms without",)
    return [
        Line("rotation", f"{what}, with the log", "ms", Sample.of(took[True])),
        Line("rotation", f"{what}, without", "ms", Sample.of(took[False])),
        Line("rotation", "with / without, of the medians", "", Sample.of([ratio]), notes=notes),
    ]


def _log(count: int) -> Iterator[bytes]:
    """Three nodes, 50 machines and 5000 secrets. Every ten lines are of a new pod, and one of them is a put."""
    for start in range(0, count, 10_000):
        lines = []
        for n in range(start, min(start + 10_000, count)):
            pod, at = n // 10, 1_700_000_000_000 + n
            who = (
                f'"event": "delivery.sent", "namespace": "shop", "serviceaccount": "job", "pod": "job-{pod}", '
                f'"pod_uid": "{pod:036}", "pod_bound": true, "machine": "worker-{pod % 50}", "claimed_mode": "run"'
                if n % 10
                else '"event": "admin.secret.put", "subject": "ci", "status": 200, "result": "ok", "fields": ["value"]'
            )
            lines.append(
                f'[pod/safe-{n % 3}/node] {{{who}, "at_ms": {at}, "node": "safe-{n % 3}", "peer": "10.0.0.{pod % 250}", '
                f'"secret": "shop/s{n % 5000}", "version": {1 + n // 1_000_000}, "written_ms": {at - n % 1_000_000}, '
                f'"chain": "safe-{n % 3}.0", "seq": {n // 3}, "prev": "{n:032}", "mac": "{n:032}"}}\n'
            )
        yield "".join(lines).encode()


def exposure(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    said(f"exposure: {plan.lines} lines through a pipe")
    command = [*programs.command("safe"), "audit", "exposure", "-", "--node", "worker-7", "--offline", "--json"]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.stdin is not None and process.stdout is not None
    began = time.monotonic()
    with process.stdin:
        process.stdin.writelines(_log(plan.lines))
    found = json.load(process.stdout)
    _, status, usage = os.wait4(process.pid, 0)
    seconds, mib, rows = time.monotonic() - began, usage.ru_maxrss / 1024, len(found["exposures"])
    if status or found["lines"]["audit"] != plan.lines or rows != plan.lines * 9 // 500:
        raise BenchError(f"wait status {status}, {found['lines']}, {rows} rows")
    what = f"{plan.lines} lines, {rows} rows"
    return [
        Line("exposure", f"{what}: time", "s", Sample.of([seconds])),
        Line("exposure", f"{what}: processor", "s", Sample.of([usage.ru_utime + usage.ru_stime])),
        Line("exposure", f"{what}: most memory", "MiB", Sample.of([mib])),
    ]


def main() -> int:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    rows = {"rotation": rotation, "exposure": exposure}
    return run_rows("Measures the audit log; see the module.", rows, Plan(), Plan(sidecars=40, pairs=2, lines=200_000))


if __name__ == "__main__":
    sys.exit(main())
