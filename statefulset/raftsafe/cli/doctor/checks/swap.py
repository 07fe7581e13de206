"""Checks whether the kubelet can give swap to the store's containers.

https://kubernetes.io/docs/concepts/cluster-administration/swap-memory-management/

It does not read the kubelet's `swapBehavior`, and with cgroup v2 only `LimitedSwap` swaps pods. The pods' own logs say
whether they can be swapped.
"""

from collections.abc import Iterator
from typing import Final

from raftsafe.cli.doctor import outages
from raftsafe.cli.doctor.facts import Facts, Installed
from raftsafe.cli.doctor.finding import Finding, few
from raftsafe.control.injector.amounts import declared_amount
from raftsafe.kube import pod_status
from raftsafe.model.kube.documents import Document
from raftsafe.version import DOCS

_CRITICAL_PRIORITY: Final = 2_000_000_000


def swap(facts: Facts) -> Iterator[Finding]:
    """There is no `ok`, because older kubelets do not report swap. No Node shows its kubelet's `swapBehavior`."""
    installed = facts.installed
    if not isinstance(installed, Installed):
        return
    members, control = outages.own_pods(installed)
    exposed = [
        pod["metadata"]["name"]
        for pod in (*members, *control)
        if _has_swap(installed.machines.get(pod_status.machine(pod)) or {}) and _may_get_swap(pod)
    ]
    if exposed:
        what = f"{few(exposed)}: the Kubernetes node has swap, so values can reach a disk unless its kubelet has NoSwap"
        remedy = f"set each container's memory request equal to its limit, also for sidecars: {DOCS}/clusters.md#swap"
        yield Finding("swap", "warn", what, remedy)


def _has_swap(node: Document) -> bool:
    info = (node.get("status") or {}).get("nodeInfo") or {}
    return bool((info.get("swap") or {}).get("capacity"))


def _may_get_swap(pod: Document) -> bool:
    """LimitedSwap exempts critical pods, and containers whose memory request is missing or equal to the limit."""
    spec = pod["spec"]
    if pod_status.ended(pod) or spec.get("priority", 0) >= _CRITICAL_PRIORITY:
        return False
    for container in (*spec.get("initContainers", ()), *spec["containers"]):
        request = declared_amount(container, "requests", "memory")
        if request and request != declared_amount(container, "limits", "memory"):
            return True
    return False
