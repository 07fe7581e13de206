"""Sidecars for the delivery benchmarks: many in one process when thousands are needed, and what a process costs."""

import contextlib
import json
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

from raftsafe.dev import claims, programs
from raftsafe.dev.harness import TOKEN_LIFETIME_SECONDS, DevCluster
from raftsafe.install import installation

from ..children import Child, stop_all
from .files import Place

NAMESPACE = "bench"
GRANT = f"{NAMESPACE}/*"
PATIENCE = 120.0
HERTZ = os.sysconf("SC_CLK_TCK")


def place(mount: Path | str, key: str) -> Place:
    return Place(f"{mount}/{key}", f"{mount}/..data")


@contextlib.contextmanager
def light(cluster: DevCluster, count: int, processes: int) -> Iterator[tuple[list[Child], list[str]]]:
    """`count` sidecars in a few processes, connected, and their mounts. They live as long as one token."""
    children: dict[str, Child] = {}
    mounts = []
    try:
        for number in range(processes):
            pods = []
            for turn in range(number, count, processes):
                pod = f"light-{turn:05}"
                token_file, mount = cluster.folders.tokens / pod, cluster.folders.mount(pod)
                token = cluster.issuer.token(
                    NAMESPACE,
                    "light",
                    audience=installation.DELIVERY_AUDIENCE,
                    pod=pod,
                    lifetime=4 * TOKEN_LIFETIME_SECONDS,
                )
                token_file.write_text(token, "ascii")
                pods.append({"pod": pod, "token_file": str(token_file), "target": str(mount)})
                mounts.append(str(mount))
            env = programs.sidecar_env(cluster.ports, cluster.folders.ca_file, Path("-"), Path("/-"), "-")
            told = cluster.folders.logs / f"light-{number}.json"
            told.write_text(json.dumps({"env": env, "pods": pods}), "utf-8")
            log = cluster.folders.logs / f"light-{number}.log"
            children[str(number)] = Child("workers.clients", {"file": str(told)}, log)
        for child in children.values():
            child.tell("connect")
        for child in children.values():
            child.answer(PATIENCE)
        yield list(children.values()), mounts
    finally:
        stop_all(children)


def resident_kib(pid: int) -> int:
    """VmRSS by proc(5)."""
    lines = Path(f"/proc/{pid}/status").read_text("ascii", "replace").splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmRSS"))


def peak_resident_kib(pid: int) -> int:
    """Return VmHWM of proc(5), or 0 for a process that has exited and was not waited for yet."""
    lines = Path(f"/proc/{pid}/status").read_text("ascii", "replace").splitlines()
    return next((int(line.split()[1]) for line in lines if line.startswith("VmHWM")), 0)


def cpu_seconds(pid: int) -> float:
    """User and system time so far, in ticks of 10 ms."""
    fields = Path(f"/proc/{pid}/stat").read_text("utf-8", "replace").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / HERTZ


@contextlib.contextmanager
def memory() -> Iterator[Path]:
    """A folder in memory, as a pod's volume is."""
    base = claims.find_memory(claims.candidates(os.environ))
    with tempfile.TemporaryDirectory(prefix="raftsafe-bench-", dir=base) as path:
        yield Path(path)
