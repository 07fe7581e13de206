"""Asks all running nodes. `DevCluster.ask` and `status` leave out a node that needs more than a second to answer."""

from collections.abc import Callable
from typing import Any

from raftsafe.dev.harness import READY_TIMEOUT_SECONDS, DevCluster

from ..waiting import poll


def from_all[Data](cluster: DevCluster, ask: Callable[[], dict[str, Data]]) -> dict[str, Data]:
    """The first result of `ask` that has an answer from every running node. Raises DevError."""

    def look() -> tuple[dict[str, Data], list[str]]:
        found = ask()
        return found, [name for name in cluster.running() if name not in found]

    answers, silent = poll(look, accept=lambda seen: not seen[1], seconds=READY_TIMEOUT_SECONDS)
    if silent:
        raise cluster.error_with_logs(silent, f"{', '.join(silent)} did not answer within {READY_TIMEOUT_SECONDS:g} s")
    return answers


def statuses(cluster: DevCluster) -> dict[str, dict[str, Any]]:
    return from_all(cluster, cluster.status)
