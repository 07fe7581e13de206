"""Measures an idle node's memory, CPU time and wakeups.

    python -m tests.bench.idle_nodes [--seconds 20] [--settle 10] [--dev]

Three nodes run on one host, without workloads or clients. Shared libraries and mapped files count a third for each node
in Pss, and fully in Rss, which is what a node on its own host would use. This needs root, because nodes are not
dumpable. With --dev, it measures the nodes of `safe dev`, which also runs a sidecar and displays their status.
"""

import argparse
import contextlib
import dataclasses
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Iterable, Mapping
from pathlib import Path

from raftsafe.dev import claims, programs
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.dev.processes import bound

SETTLE = 10.0
SECONDS = 20.0
TICKS = os.sysconf("SC_CLK_TCK")
_SIZE = re.compile(r"^(\w+): +(\d+) kB$", re.MULTILINE)
_SWITCHES = re.compile(r"^voluntary_ctxt_switches:\t(\d+)$", re.MULTILINE)


@dataclasses.dataclass(frozen=True)
class Cost:
    """Of one process: memory now in MiB, per cent of one processor and wake-ups a second over the time."""

    pss: float
    rss: float
    cpu: float
    wakeups: float


def sizes(pid: int) -> dict[str, int]:
    """KiB by the names of /proc/PID/smaps_rollup. Raises OSError for who may not read it."""
    text = Path(f"/proc/{pid}/smaps_rollup").read_text("ascii")
    return {name: int(kib) for name, kib in _SIZE.findall(text)}


def cpu_seconds(pid: int) -> float:
    """User and system time so far, of all its threads."""
    fields = Path(f"/proc/{pid}/stat").read_text("utf-8", "replace").rpartition(")")[2].split()
    return sum(map(int, fields[11:13])) / TICKS


def wakeups(pid: int) -> int:
    """How often its threads have waited for something so far."""
    total = 0
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # it has ended
            total += sum(map(int, _SWITCHES.findall((thread / "status").read_text("utf-8", "replace"))))
    return total


def costs(pids: Iterable[int], seconds: float = SECONDS) -> dict[int, Cost]:
    """Of each process, looked at for `seconds` while nothing asks it for anything."""
    before = {pid: (time.monotonic(), cpu_seconds(pid), wakeups(pid)) for pid in pids}
    time.sleep(seconds)
    found = {}
    for pid, (begin, cpu, woken) in before.items():
        took = time.monotonic() - begin
        used, times, memory = cpu_seconds(pid) - cpu, wakeups(pid) - woken, sizes(pid)
        found[pid] = Cost(memory["Pss"] / 1024, memory["Rss"] / 1024, 100 * used / took, times / took)
    return found


def idle_nodes(
    seconds: float = SECONDS, settle: float = SETTLE, settings: Mapping[str, str] | None = None
) -> dict[str, Cost]:
    """The leader of three new nodes as "leader", and the others by name."""
    options = Options(workloads=0, port=0, private=True, restart=False, settings=settings or {})
    with DevCluster(options) as cluster:
        leader = cluster.leader()
        names = {cluster.node(name).pid: "leader" if name == leader else name for name in cluster.names}
        time.sleep(settle)  # what a start leaves to do, and connections of the harness that close
        return {names[pid]: cost for pid, cost in costs(names, seconds).items()}


def idle_dev(seconds: float = SECONDS, settle: float = SETTLE) -> dict[str, Cost]:
    """Run `safe dev`, and return the cost of each of its nodes by name."""
    with tempfile.TemporaryDirectory(dir=claims.find_memory(claims.candidates(os.environ))) as memory:
        command = bound([*programs.command("safe"), "dev", "--port", "0"])
        env = programs.clean(os.environ) | {claims.MEMORY_VARIABLE: memory}
        with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as dev:
            try:
                assert dev.stdout is not None
                if not any("leads in term" in line for line in dev.stdout):
                    raise RuntimeError("`safe dev` did not start")
                names = _nodes_of(dev.pid)
                time.sleep(settle)
                return {names[pid]: cost for pid, cost in costs(names, seconds).items()}
            finally:
                dev.terminate()
                dev.communicate()


def _nodes_of(parent: int) -> dict[int, str]:
    """Return the names of the store nodes among the children of a process, by PID."""
    names = {}
    for children in Path(f"/proc/{parent}/task").glob("*/children"):
        for pid in children.read_text("ascii").split():
            if name := re.search(rb"(?:^|\0)SAFE_NAME=([^\0]+)", Path(f"/proc/{pid}/environ").read_bytes()):
                names[int(pid)] = name[1].decode()
    return names


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=float, default=SECONDS)
    parser.add_argument("--settle", type=float, default=SETTLE)
    parser.add_argument("--dev", action="store_true", help="measure the nodes of `safe dev`")
    args = parser.parse_args()
    measure = idle_dev if args.dev else idle_nodes
    print("node     Pss MiB  Rss MiB  processor  wake-ups/s")
    for name, cost in sorted(measure(args.seconds, args.settle).items()):
        print(f"{name:8} {cost.pss:7.1f}  {cost.rss:7.1f}  {cost.cpu:7.2f} %  {cost.wakeups:10.1f}")


if __name__ == "__main__":
    main()
