"""Completes the injected containers' resources after a later webhook has set the application's. Pure.

The sidecar follows the application, so it has no requests if the Vertical Pod Autoscaler sets those only afterwards. A
quota on a request or a limit for CPU or memory rejects a pod unless every container has it. Only such a pod is changed.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from statefulset.injector import _quota_scopes, gate, pods, resources
from statefulset.injector.amounts import KINDS, SCALE, all_set, declared_amount, parse_amount
from statefulset.injector.annotations import STATUS, Options
from statefulset.injector.pods import Container, Pod

_GROUPS = ("initContainers", "containers")


def missing(pod: Pod) -> set[tuple[str, str]]:
    """Return each kind and resource that all of the application's containers have, and an injected one lacks."""
    is_injected = ((pod.get("metadata") or {}).get("annotations") or {}).get(STATUS) == "injected"
    if not is_injected or any((pod["spec"].get("resources") or {}).values()):  # pod-level amounts satisfy a quota
        return set()
    own, injected = _without_injected(pod), list(filter(pods.is_ours, pods.containers(pod)))
    return {
        (kind, resource)
        for kind in KINDS
        for resource in SCALE
        if all_set(own, kind, resource) and any(declared_amount(each, kind, resource) is None for each in injected)
    }


def operations(pod: Pod, options: Options) -> Iterator[dict[str, Any]]:
    """Yield the operations that add what a quota requires, as if the other webhook had run first."""
    required = sorted({resource for kind, resource in missing(pod) if _has_quota(pod, options, kind, resource)})
    if not required:
        return
    own = _without_injected(pod)
    of_sidecar = resources.fit(own, options).container
    of_gate = gate.resources_beside(own, of_sidecar) if options.mode == "native" else of_sidecar
    for group in _GROUPS:
        for position, container in enumerate(pod["spec"].get(group) or ()):
            if pods.is_ours(container):
                fitted = of_sidecar if container["name"] == pods.SIDECAR else of_gate
                if (completed := _completed(container, fitted, required)) != (container.get("resources") or {}):
                    yield {"op": "add", "path": f"/spec/{group}/{position}/resources", "value": completed}


def _without_injected(pod: Pod) -> Pod:
    own = {group: [each for each in pod["spec"].get(group) or () if not pods.is_ours(each)] for group in _GROUPS}
    return {**pod, "spec": {**pod["spec"], **own}}


def _has_quota(pod: Pod, options: Options, kind: str, resource: str) -> bool:
    """In a ResourceQuota, the bare name of a resource means the requests."""
    names = {f"{kind}.{resource}", *([resource] if kind == "requests" else [])}
    return any(
        not names.isdisjoint((policy.get("status") or {}).get("hard") or ())
        and _quota_scopes.applies(policy.get("spec") or {}, _quota_scopes.of(pod["spec"]))
        for policy in options.policies or ()
    )


def _completed(container: Container, fitted: gate.Resources, required: list[str]) -> dict[str, Any]:
    """Return the container's `resources` with the fitted amounts that it lacks. Those that it has stay."""
    completed = dict(container.get("resources") or {})
    for resource in required:
        request = declared_amount(container, "requests", resource)
        for kind in KINDS:
            quantity = fitted.get(kind, {}).get(resource)
            if quantity is None or declared_amount(container, kind, resource) is not None:
                continue
            if request and request > (parse_amount(resource, quantity) or 0):  # no limit may be below its request
                quantity = completed["requests"][resource]
            completed[kind] = {**(completed.get(kind) or {}), resource: quantity}
    return completed
