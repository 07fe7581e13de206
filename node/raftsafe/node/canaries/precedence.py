"""Decides which of two canaries waits, if they need the same workload. Pure.

If each can get its first pod only by a restart, they would otherwise replace each other's pod again and again. If a
held pod has failed with both versions, each needs a pod of its own. All canaries are in one order, so no two wait for
each other. Those without a pause come first, because they must not wait for a user. Among equals, the older comes
first.
"""

from collections.abc import Iterable, Mapping

from raftsafe.node.canaries.bystanders import is_bystander
from raftsafe.node.canaries.replicas import Replicas
from raftsafe.node.kube.census import Pod
from raftsafe.node.store.canary import Canary, FirstPod
from raftsafe.node.store.records import Record


def reserved_pods(
    record: Record, active: Iterable[Record], pods: Iterable[Pod], replicas: Mapping[str, Replicas]
) -> dict[str, str]:
    """Return other canaries' first pods, which a restart for one of `record` must not replace: the secrets by UID."""
    canary = record.trying
    if canary is None:
        return {}
    by_uid = {pod.uid: pod for pod in pods}
    reserved = {}
    for other in active:
        if other.trying is None or _order(other.name, other.trying) >= _order(record.name, canary):
            continue
        for first in other.trying.first_pods:
            pod = by_uid.get(first.uid)
            # Another team must not be able to delay a canary with a secret that the pod has not asked for.
            if pod is None or is_bystander(other.name, pod):
                continue
            if _waits_for(canary, first, replicas.get(first.workload)):
                reserved[pod.uid] = other.name
    return reserved


def held_pods_of_others(record: Record, active: Iterable[Record]) -> set[str]:
    """Return the UIDs of the pods in which the version of another secret has yet to pass `verify`."""
    others = (other.trying.held_first for other in active if other.trying and other.name != record.name)
    return {first.uid for first in others if first is not None and first.uid}


def ahead_in_turn(record: Record, active: Iterable[Record]) -> str:
    """Return a secret whose held pod comes before that of `record` in the same workload, or ""."""
    canary = record.trying
    if canary is None or canary.held_first is None:
        return ""
    for other in active:
        if other.trying is None or other.trying.held_first is None:
            continue
        is_earlier = _order(other.name, other.trying) < _order(record.name, canary)
        if is_earlier and other.trying.held_first.workload == canary.held_first.workload:
            return other.name
    return ""


def _order(secret: str, canary: Canary) -> tuple[bool, int, str]:
    return canary.is_paused, canary.index, secret


def _waits_for(canary: Canary, first: FirstPod, replicas: Replicas | None) -> bool:
    """Return whether a canary waits for the first pod of one that comes before it."""
    if canary.is_paused:
        return first.keeps_place
    # A deployment tool may be waiting, so spare only a pod that the other canary would need a successor for. It needs
    # none for a verified single replica (first_pods.py).
    has_one_replica = replicas is not None and replicas.desired == 1
    return first.is_awaited and not has_one_replica
