"""Starts many real sidecars, for the benchmarks and the chaos suites."""

import json
import time
from collections.abc import Iterable
from typing import Final

from raftsafe.dev.harness import DevCluster, Workload

from ..waiting import poll

STARTING_AT_ONCE: Final = 6
"""Starting a sidecar takes about a third of a second of CPU."""
TIMEOUT_SECONDS: Final = 120.0


def start_sidecars(cluster: DevCluster, names: Iterable[str], namespace: str) -> list[Workload]:
    """Start a few at a time, and wait until each has written its secrets. Raise DevError."""
    started: list[Workload] = []
    waiting: list[Workload] = []
    deadline = time.monotonic() + TIMEOUT_SECONDS

    def count_waiting() -> int:
        waiting[:] = [each for each in waiting if not has_secrets(each)]
        return len(waiting)

    def wait_for_fewer_than(limit: int) -> None:
        poll(count_waiting, accept=lambda count: count < limit, seconds=deadline - time.monotonic(), pause=0.02)
        if len(waiting) >= limit:
            message = f"{len(waiting)} sidecars received no secrets within {TIMEOUT_SECONDS:g} s"
            raise cluster.error_with_logs([each.process for each in waiting], message)

    for name in names:
        wait_for_fewer_than(STARTING_AT_ONCE)
        workload = cluster.add_workload(name, namespace=namespace)
        started.append(workload)
        waiting.append(workload)
    wait_for_fewer_than(1)
    return started


def has_secrets(workload: Workload) -> bool:
    try:
        return bool(json.loads((workload.mount / "..data/..manifest.json").read_bytes())["complete"])
    except FileNotFoundError:
        return False
