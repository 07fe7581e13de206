"""Decides which pods are replaced when their workload is restarted."""

from collections.abc import Mapping
from typing import Any, Final

from raftsafe.model import shell
from raftsafe.model.kube import weight

Metadata = Mapping[str, Any]
RESTARTED_AT: Final = "control.raftsafe.io/restarted-at"
"""The pod template annotation with which safe-control restarts a workload. Manifests often set the one of `kubectl
rollout restart`, and a tool that repairs drift would take back a restart through that.

It must not begin with `raftsafe.io/`: the webhook of 0.11.0 denies a pod with an unknown annotation of that prefix, so
a restarted workload could create no pod after a rollback.
"""


def restarted_at(pod: Mapping[str, Any]) -> str | None:
    """Return the restart annotation of a pod or a pod template, or None if it has none."""
    return ((pod.get("metadata") or {}).get("annotations") or {}).get(RESTARTED_AT)


def restart_mark(moment: str | None) -> str | None:
    """Return what is kept of a restart annotation for comparing it with others."""
    return moment and weight.shortened(moment)


def not_replaced(name: str, spec: Mapping[str, Any], pods: list[Metadata]) -> tuple[list[Metadata], str]:
    """Return the pods that a new pod template would not replace, and why. `name` and `spec` are their workload's.

    A paused Deployment and the update strategy OnDelete replace no pod. A StatefulSet with a partition keeps the pods
    whose ordinal, counted from its first one, is below the partition.
    """
    strategy = spec.get("updateStrategy") or {}
    if spec.get("paused"):
        return pods, f"it is paused; it will be restarted after `kubectl rollout resume deployment/{shell.names(name)}`"
    if strategy.get("type") == "OnDelete":
        return pods, "its update strategy is OnDelete; delete its pods"
    partition = (strategy.get("rollingUpdate") or {}).get("partition") or 0
    first_replaced = partition + ((spec.get("ordinals") or {}).get("start") or 0)
    ordinals = ((pod, pod["name"].rpartition("-")[2]) for pod in pods)
    kept = [pod for pod, ordinal in ordinals if partition and ordinal.isdecimal() and int(ordinal) < first_replaced]
    return kept, f"its partition keeps the pods below ordinal {first_replaced}; lower the partition, or delete them"


def waits_for_unready_pods(kind: str, spec: Mapping[str, Any]) -> bool:
    """Return whether one pod that is not Ready stops a workload's update, and the creation of its higher ordinals.

    safe-control does not delete such a pod for a new value, because it may be a database that is recovering.
    """
    is_rolling = (spec.get("updateStrategy") or {}).get("type") != "OnDelete"
    return kind == "StatefulSet" and is_rolling and spec.get("podManagementPolicy") != "Parallel"


def delete_command(namespace: str, *pods: str) -> str:
    return f"kubectl -n {shell.names(namespace)} delete pod {shell.names(*pods)}"


def wants_pods(kind: str, workload: Mapping[str, Any]) -> bool:
    """Return whether a Deployment, StatefulSet or DaemonSet is meant to have at least one pod."""
    if kind == "DaemonSet":
        return bool((workload.get("status") or {}).get("desiredNumberScheduled"))
    return bool((workload.get("spec") or {}).get("replicas", 1))
