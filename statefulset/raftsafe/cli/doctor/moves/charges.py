"""Computes what a pod counts toward a ResourceQuota. Pure.

https://kubernetes.io/docs/concepts/policy/resource-quotas/
"""

from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Final, NamedTuple

from raftsafe.cli.doctor.moves.objects import dig
from raftsafe.control.injector.sizing import quota_scopes
from raftsafe.kube import pod_status, scheduling
from raftsafe.model.kube.workload import workload_of

_ALIASES: Final = {
    "count/pods": "pods",
    **{name: f"requests.{name}" for name in ("cpu", "memory", "ephemeral-storage")},
}


class Charge(NamedTuple):
    amounts: Mapping[str, Decimal]
    """By a quota's names, such as limits.memory."""
    scopes: Mapping[str, str]
    """The scopes that the pod is in. Only PriorityClass has a value."""

    def toward(self, quota: Mapping[str, Any], name: str) -> Decimal:
        """Return what it adds to one entry of the quota with this `spec`."""
        applies = quota_scopes.applies(quota, self.scopes)
        return self.amounts.get(_ALIASES.get(name, name), Decimal(0)) if applies else Decimal(0)


class LivePod(NamedTuple):
    """All that is kept of a pod in a namespace with a quota."""

    workload: tuple[str, str]
    """The kind and name of its workload."""
    labels: Mapping[str, str]
    charge: Charge


def of_live_pod(pod: Mapping[str, Any]) -> LivePod | None:
    """Return None for a pod that has ended or is about to."""
    metadata = pod["metadata"]
    if metadata.get("deletionTimestamp") or pod_status.ended(pod):
        return None
    workload = workload_of(metadata)
    return LivePod((workload.kind, workload.name), metadata.get("labels") or {}, of(pod["spec"]))


def of(spec: Mapping[str, Any]) -> Charge:
    """Return the charge of a pod with this spec."""
    limited = _limits_as_requests(spec)
    for group in ("initContainers", "containers"):
        limited[group] = list(map(_limits_as_requests, spec.get(group) or ()))
    amounts = {
        f"{kind}.{name}": amount
        for kind, counted in (("requests", spec), ("limits", limited))
        for name, amount in scheduling.requests(counted).items()
    }
    return Charge(amounts | {"pods": Decimal(1)}, quota_scopes.of(spec))


def _limits_as_requests(owner: Mapping[str, Any]) -> dict[str, Any]:
    """Limits add up in the same way."""
    return {**owner, "resources": {"requests": dig(owner, "resources", "limits")}}
