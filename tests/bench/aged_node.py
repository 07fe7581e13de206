"""Measures whether nodes grow while pods and secrets come and go, as in a cluster for CI and preview environments.

    python -m tests.bench.aged_node [--quick] [--json FILE] [--rounds N] [--pods N] [--secrets N]

In each round, new simulated pods (generator/) connect, get a change and are deleted, and new secrets are written and
purged. Nodes remember some of that for ten minutes, so a shorter run ends before their memory levels off. The exit code
is 0 whatever the figures are, and 1 if they could not be measured.

Memory levels off because each of these has a limit: the pods that left or connected in the last ten minutes, the
results of requests, idempotency keys, purged names, recent and refused tokens, and access reviews. They explain most of
the rise. The rest is mainly freed memory that the allocators still hold.
"""

import contextlib
import dataclasses
import json
import math
import os
import resource
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftsafe.dev.harness import DevCluster
from raftsafe.model.api import routes

from .children import BenchError, disk
from .generator import fleet
from .large import writes
from .large.phases import CHANGE_TIMEOUT_SECONDS, CONNECT_TIMEOUT_SECONDS
from .large.systems import GRANT, KEY, SECRET, Raftsafe
from .load.pods import resident_kib
from .rows import cluster
from .runner import positive, run_rows
from .table import Line, Sample

VALUE_BYTES: Final = 1000
SECRETS_PER_NAMESPACE: Final = 10
PERIODS: Final = 8
"""The table divides the rounds into at most this many periods."""


@dataclasses.dataclass(frozen=True)
class Plan:
    """`pods` and `secrets` are those of one round."""

    rounds: int = 88
    pods: int = 1500
    secrets: int = 500


def _pass_pods_through(system: Raftsafe, numbers: range, version: int, folder: Path) -> None:
    """Connect new pods, write this version of SECRET, and delete the pods once they all have it."""
    with fleet.start(len(numbers), system.create_pods(numbers), folder, numbers.start) as pods:
        pods.wait(lambda state: state.streams.total() == pods.size, CONNECT_TIMEOUT_SECONDS)
        written = system.store.safe("put", SECRET, stdin=b"version %d" % version)
        if written.code:
            raise BenchError(f"safe put failed: {written.err}")
        pods.wait(lambda state: state.holders == pods.size, CHANGE_TIMEOUT_SECONDS, SECRET, version)
    system.delete_pods(numbers)


def _pass_secrets_through(store: DevCluster, numbers: range) -> None:
    """Write new secrets into new namespaces, and purge them."""
    names = [f"preview-{number // SECRETS_PER_NAMESPACE}/secret-{number}" for number in numbers]
    declared = {name: {"value": os.urandom(VALUE_BYTES // 2).hex(), "for": [GRANT]} for name in names}
    applied = store.safe("apply", "-f", "-", stdin=json.dumps({"secrets": declared}).encode())
    if applied.code:
        raise BenchError(f"safe apply failed: {applied.err}")
    with store.client(CHANGE_TIMEOUT_SECONDS) as client:
        for name in names:
            client.send(routes.PURGE, name)


def _file_bytes(folder: Path) -> int:
    total = 0
    for path in filter(Path.is_file, folder.rglob("*")):
        with contextlib.suppress(FileNotFoundError):  # a node replaces its files after a purge
            total += path.stat().st_size
    return total


def _sizes_mib(store: DevCluster) -> dict[str, float]:
    resident = [resident_kib(store.node(name).pid) / 1024 for name in store.names]
    return {
        "resident memory of the largest node": max(resident),
        "resident memory of the smallest node": min(resident),
        "files of the fullest volume": max(_file_bytes(store.folders.node_data(name)) for name in store.names) / 2**20,
    }


def _lines(rounds: list[dict[str, float]]) -> list[Line]:
    length = math.ceil(len(rounds) / PERIODS)
    periods = {
        f"rounds {first + 1} to {min(first + length, len(rounds))}": rounds[first : first + length]
        for first in range(0, len(rounds), length)
    }
    return [
        Line("aged", f"{what}, {label}", "MiB", Sample.of(sizes[what] for sizes in period))
        for what in rounds[0]
        for label, period in periods.items()
    ]


def run(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))  # inherited: each stream is an open file
    rounds = []
    with disk() as folder, cluster.three() as store:
        system, began = Raftsafe(store), time.monotonic()
        writes.put(system.api, system.leader(), KEY)
        for done in range(plan.rounds):
            _pass_pods_through(system, range(done * plan.pods, (done + 1) * plan.pods), done + 2, folder)
            _pass_secrets_through(store, range(done * plan.secrets, (done + 1) * plan.secrets))
            rounds.append(_sizes_mib(store))
            said(f"round {done + 1}: " + ", ".join(f"{what} {mib:.0f} MiB" for what, mib in rounds[-1].items()))
        minutes = (time.monotonic() - began) / 60
    total = f"time for {plan.rounds * plan.pods} pods and {plan.rounds * plan.secrets} secrets"
    return [*_lines(rounds), Line("aged", total, "min", Sample.of([minutes]))]


if __name__ == "__main__":
    fields = dict.fromkeys(("rounds", "pods", "secrets"), positive)
    sys.exit(run_rows(__doc__.partition("\n")[0], {"aged": run}, Plan(), Plan(2, 5, 5), fields))
