"""Decides which of two canaries waits, if each can get its first pod only by restarting the same workload. Pure.

They would otherwise replace each other's pod again and again. All canaries are in one order, so no two wait for each
other. Those without a pause come first, because they must not wait for a user. Among equals, the older comes first.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from node.canaries._bystanders import is_bystander
from node.canaries.replicas import Replicas
from node.rotations.census import Pod
from node.store.canary import Canary, FirstPod
from node.store.records import Record


def reserved_pods(
    record: Record, active: Iterable[Record], pods: Iterable[Pod], replicas: Mapping[str, Replicas]
) -> set[str]:
    """Return the UIDs of other canaries' first pods, which a restart for a first pod of `record` must not replace."""
    canary = record.trying
    if canary is None:
        return set()
    by_uid = {pod.uid: pod for pod in pods}
    reserved = set()
    for other in active:
        if other.trying is None or _order(other.name, other.trying) >= _order(record.name, canary):
            continue
        for first in other.trying.first_pods:
            pod = by_uid.get(first.uid)
            # Another team must not be able to delay a canary with a secret that the pod has not asked for.
            if pod is None or is_bystander(other.name, pod):
                continue
            if _waits_for(canary, first, replicas.get(first.workload)):
                reserved.add(pod.uid)
    return reserved


def _order(secret: str, canary: Canary) -> tuple[bool, int, str]:
    return canary.is_paused, canary.index, secret


def _waits_for(canary: Canary, first: FirstPod, replicas: Replicas | None) -> bool:
    """Return whether a canary waits for the first pod of one that comes before it."""
    if canary.is_paused:
        return first.holds_place
    # A deployment tool may be waiting, so spare only a pod that the other canary would need a successor for. It needs
    # none for a verified single replica (first_pods.py).
    has_one_replica = replicas is not None and replicas.desired == 1
    return first.is_awaited and not has_one_replica
