"""Reads the update strategy and the rollout status of a Deployment, StatefulSet or DaemonSet. Pure."""

import math
from typing import NamedTuple

from raftsafe.model.kube.documents import Document


class Step(NamedTuple):
    """What one step of a rolling update does if its new pods never become Ready."""

    replicas: int
    stopped: int
    """The old pods that it stops."""
    started: int
    """The new pods that it starts."""

    @property
    def stops_all(self) -> bool:
        return 0 < self.replicas <= self.stopped

    @property
    def spares_no_pod(self) -> bool:
        """Whether an update of several pods has stopped all old ones by the time that one new pod is Ready."""
        return self.replicas > 1 and self.stopped >= self.replicas - 1


def first_step(kind: str, workload: Document) -> Step:
    """Return what the first step of an update does, with the defaults and the rounding of Kubernetes' controllers.
    `kind` is Deployment, DaemonSet or StatefulSet.
    """
    replicas = _replicas(kind, workload)
    strategy = _strategy(workload)
    rolling = strategy.get("rollingUpdate") or {}
    if strategy.get("type") == "Recreate":
        return Step(replicas, replicas, replicas)
    if kind == "Deployment":
        surge = math.ceil(_pods(rolling.get("maxSurge", "25%"), replicas))
        stopped = math.floor(_pods(rolling.get("maxUnavailable", "25%"), replicas))
    elif kind == "DaemonSet":
        surge = math.ceil(_pods(rolling.get("maxSurge", 0), replicas))
        stopped = math.ceil(_pods(rolling.get("maxUnavailable", 0 if surge else 1), replicas))
    else:
        surge = 0
        stopped = min(math.floor(_pods(rolling.get("maxUnavailable", 1), replicas)), replicas - _partition(workload))
    # An update that may start no extra pod must stop at least one, or it could not proceed.
    if not surge:
        stopped = max(stopped, 1)
    return Step(replicas, min(stopped, replicas), min(stopped + surge, replicas))


def is_observed(workload: Document) -> bool:
    """Return whether the workload's controller has seen its current template."""
    observed: int = (workload.get("status") or {}).get("observedGeneration", -1)
    return observed >= int(workload["metadata"].get("generation", 0))


def is_rolled_out(kind: str, workload: Document) -> bool:
    """Return whether every pod that an update replaces has the current template, and all pods are available."""
    status = workload.get("status") or {}
    replicas = _replicas(kind, workload)
    surplus = 0 if kind == "DaemonSet" else status.get("replicas", 0) - replicas
    is_updated = updated(kind, workload) >= replicas - _partition(workload)
    return bool(is_observed(workload) and is_updated and available(kind, workload) >= replicas and surplus <= 0)


def updated(kind: str, workload: Document) -> int:
    """Return how many pods of the workload have its current template."""
    status = workload.get("status") or {}
    return int(status.get("updatedNumberScheduled" if kind == "DaemonSet" else "updatedReplicas", 0))


def available(kind: str, workload: Document) -> int:
    """Return how many pods of the workload are available."""
    return int((workload.get("status") or {}).get("numberAvailable" if kind == "DaemonSet" else "availableReplicas", 0))


def _replicas(kind: str, workload: Document) -> int:
    """Return the number of pods that the workload should have."""
    if kind == "DaemonSet":
        return int((workload.get("status") or {}).get("desiredNumberScheduled", 0))
    return int(workload["spec"].get("replicas", 1))


def _strategy(workload: Document) -> Document:
    spec = workload["spec"]
    return spec.get("strategy") or spec.get("updateStrategy") or {}


def _partition(workload: Document) -> int:
    """Return a StatefulSet's partition: the number of pods, from ordinal 0, that an update leaves unchanged. It is 0
    for other workloads.
    """
    return int((_strategy(workload).get("rollingUpdate") or {}).get("partition") or 0)


def _pods(amount: int | str, replicas: int) -> float:
    """Convert a number or a percentage to pods, without rounding."""
    return int(amount.removesuffix("%")) * replicas / 100 if isinstance(amount, str) else amount
