"""Counts the instructions that three nodes execute for a put, beside the last release.

    python -m tests.bench.put_instructions [--quick] [--json FILE] [--puts N] [--repetitions N]

The nodes run under Valgrind's Callgrind, so work in the kernel is not counted. Raft's timers are slowed down to match.
The puts go to the leader. Run it on an idle host, or the nodes stall and refuse them. Exit code 0 whatever the figures
are, 1 if they could not be measured.
"""

import asyncio
import dataclasses
import re
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import uvloop

from raftsafe.dev import programs
from raftsafe.dev.processes import Program

from .children import BenchError, disk
from .large.results import RELEASE
from .large.systems import ReleaseCluster, builds
from .load.api import OK, Safe
from .load.wire import Broken, NotSent, Wire
from .rows import cluster
from .runner import positive, run_rows, said
from .table import Line, Sample
from .tools import need

VALUE_BYTES: Final = 64
ROWS: Final = (
    ("new secrets, 1 client", True, 1),
    ("new secrets, 8 clients", True, 8),
    ("changes, 8 clients", False, 8),
)
"""The label, whether it creates secrets or changes those of the row before, and the number of concurrent clients."""
MAX_REPEATS: Final = 5
WARM_UP_PUTS: Final = 5
STALL_SECONDS: Final = 1.5
"""A node refuses puts for a moment after Callgrind has stopped it, as it does to write its counts."""
IDLE_SECONDS: Final = 5.0
TIMEOUT_SECONDS: Final = 600.0
SETTINGS: Final = {"SAFE_HEARTBEAT": "1", "SAFE_ELECTION": "10:15", "SAFE_DISK_STALL": "60", "PYTHONHASHSEED": "0"}


@dataclasses.dataclass(frozen=True)
class Plan:
    puts: int = 120
    repetitions: int = 3


class Refused(BenchError):
    """A put failed, usually because its node had stalled."""


class CountedCluster(ReleaseCluster):
    """Three nodes under Callgrind, which writes its counts to `folder`."""

    def __init__(self, build: builds.Build, folder: Path) -> None:
        super().__init__(build, folder, dataclasses.replace(cluster.OPTIONS, settings=SETTINGS))
        self._valgrind, self._counts = need("valgrind", "valgrind", said), folder.parent

    def _program(self, name: str, argv: tuple[str, ...], env: dict[str, str], cwd: Path) -> Program:
        program = super()._program(name, argv, env, cwd)
        callgrind = (
            self._valgrind,
            "--tool=callgrind",
            "--instr-atstart=no",
            f"--callgrind-out-file={self._counts}/%p",
        )
        return dataclasses.replace(program, argv=(*callgrind, *program.argv))

    def wait_ready(self, names: Sequence[str], timeout: float = TIMEOUT_SECONDS) -> None:
        super().wait_ready(names, timeout)

    def tell_callgrind(self, *command: str) -> None:
        for name in self.names:
            subprocess.run(["vgdb", f"--pid={self.node(name).pid}", *command], check=True, capture_output=True)

    def take_count(self) -> int:
        """Return the instructions of all nodes since the last call."""
        self.tell_callgrind("dump")
        total = 0
        for dump in self._counts.glob("[0-9]*.[0-9]*"):
            total += sum(map(int, re.findall(r"^totals: (\d+)", dump.read_text("utf-8"), re.MULTILINE)))
            dump.unlink()
        return total


async def _put(api: Safe, wire: Wire, keys: Sequence[str]) -> None:
    for key in keys:
        status, body = await wire.ask(api.put(key, VALUE_BYTES))
        if status != OK:
            raise Refused(f"a put was answered with {status}: {body.decode()}")


async def _warm_connection(api: Safe, member: str) -> Wire:
    """Return a connection on which puts have succeeded. A node refuses them while Callgrind translates their code."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while True:
            wire = await Wire.dial(api.ports[member], api.context)
            await asyncio.sleep(STALL_SECONDS)
            try:
                await _put(api, wire, ["warm-up"] * WARM_UP_PUTS)
            except Refused, Broken, NotSent:
                wire.close()
            else:
                return wire


async def _count_puts(store: CountedCluster, leader: str, names: Sequence[str], clients: int) -> float:
    """Return a put's instructions in thousands, without those of idle nodes in the same time. Raises Refused."""
    api = cluster.api(store)
    wires = await asyncio.gather(*(_warm_connection(api, leader) for _ in range(clients)))
    try:
        store.take_count()
        began = time.monotonic()
        await asyncio.sleep(STALL_SECONDS)
        # The clients send together. Otherwise they fall into groups by chance, which changes the size of Raft's batches.
        for first in range(0, len(names), clients):
            await asyncio.gather(*(_put(api, wire, [name]) for wire, name in zip(wires, names[first:], strict=False)))
        await asyncio.sleep(1)  # for the work that follows a put, such as its audit line
        busy, ended = store.take_count(), time.monotonic()
        await asyncio.sleep(IDLE_SECONDS)
        idle_per_second = store.take_count() / (time.monotonic() - ended)
    finally:
        for wire in wires:
            wire.close()
    return (busy - idle_per_second * (ended - began)) / len(names) / 1000


async def _count_rows(store: CountedCluster, leader: str, plan: Plan) -> list[list[float]]:
    """Return the samples of each of ROWS. A sample in which a put was refused is taken again."""
    counts: list[float] = []
    for attempt in range(len(ROWS) * plan.repetitions + MAX_REPEATS):
        label, creates, clients = ROWS[len(counts) % len(ROWS)]
        if creates:
            names = [f"{attempt}-{number}" for number in range(plan.puts)]
        try:
            counts.append(await _count_puts(store, leader, names, clients))
        except Refused as error:
            said(f"{label}: repeated, because {error}")
            continue
        said(f"{label}: {counts[-1]:,.0f}")
        if len(counts) == len(ROWS) * plan.repetitions:
            return [counts[row :: len(ROWS)] for row in range(len(ROWS))]
    raise BenchError(f"puts were refused in more than {MAX_REPEATS} attempts")


def _measure(build: builds.Build, folder: Path, plan: Plan) -> list[list[float]]:
    with CountedCluster(build, folder / "store") as store:
        leader = store.leader(TIMEOUT_SECONDS)
        store.tell_callgrind("instrumentation", "on")
        return uvloop.run(_count_rows(store, leader, plan))


def run(plan: Plan, progress: Callable[[str], None]) -> list[Line]:
    with disk() as folder:
        progress("this checkout")
        checkout = builds.Build("checkout", {"safe-node": programs.command("safe-node")})
        ours = _measure(checkout, folder, plan)
    with disk() as folder:
        progress(RELEASE)
        theirs = _measure(builds.of_revision(RELEASE, folder / "build"), folder, plan)
    return [
        Line("put", label, "1000 instructions", Sample.of(own), Sample.of(old), RELEASE)
        for (label, _, _), own, old in zip(ROWS, ours, theirs, strict=True)
    ]


if __name__ == "__main__":
    fields = {"puts": positive, "repetitions": positive}
    sys.exit(run_rows(__doc__.partition("\n")[0], {"put": run}, Plan(), Plan(48, 1), fields))
