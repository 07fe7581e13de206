"""Decides which ResourceQuotas apply to a pod. Pure.

https://kubernetes.io/docs/concepts/policy/resource-quotas/#quota-scopes
"""

from collections.abc import Mapping
from typing import Any

from raftsafe.control.injector import pods
from raftsafe.control.injector.amounts import KINDS, SCALE, declared_amount
from raftsafe.model.kube.labels import holds


def of(spec: Mapping[str, Any]) -> dict[str, str]:
    """Return the scopes that a pod with this spec is in. Only PriorityClass has a value."""
    has_resources = any(
        declared_amount(owner, kind, resource)
        for owner in (spec, *pods.containers({"spec": spec}))
        for kind in KINDS
        for resource in SCALE
    )
    scopes = {
        "NotBestEffort" if has_resources else "BestEffort": "",
        "NotTerminating" if spec.get("activeDeadlineSeconds") is None else "Terminating": "",
    }
    if priority := spec.get("priorityClassName"):
        scopes["PriorityClass"] = priority
    if _crosses_namespaces(spec):
        scopes["CrossNamespacePodAffinity"] = ""
    return scopes


def applies(quota: Mapping[str, Any], scopes: Mapping[str, str]) -> bool:
    """Return whether the quota with this `spec` counts a pod that is in these scopes."""
    required = [{"scopeName": scope, "operator": "Exists"} for scope in quota.get("scopes") or ()]
    required += (quota.get("scopeSelector") or {}).get("matchExpressions") or ()
    return all(holds({**each, "key": each["scopeName"]}, scopes) for each in required)


def _crosses_namespaces(spec: Mapping[str, Any]) -> bool:
    terms = (
        each.get("podAffinityTerm", each)
        for kind in ("podAffinity", "podAntiAffinity")
        for listed in ((spec.get("affinity") or {}).get(kind) or {}).values()
        for each in listed or ()
    )
    return any(term.get("namespaces") or term.get("namespaceSelector") is not None for term in terms)
