"""Corrects the injected containers' resources if a policy would reject the pod after a later webhook's change. Pure.

The sidecar follows the application, so it has no requests if the Vertical Pod Autoscaler sets those only afterwards. A
quota on a request or a limit for CPU or memory rejects a pod unless every container has it.

A webhook can also leave too little room for the sidecar under a quota or a LimitRange for pods: by adding a container,
by raising the application's amounts, or by moving the pod into a quota's scope.
"""

from collections.abc import Iterator
from typing import Any

from raftsafe.control.injector import gate, pods
from raftsafe.control.injector.amounts import KINDS, SCALE, all_set, declared_amount, parse_amount
from raftsafe.control.injector.annotations import STATUS, Options
from raftsafe.control.injector.pods import Container, Pod
from raftsafe.control.injector.sizing import quota_scopes, resources
from raftsafe.control.injector.sizing.constraints import Constraints, Size

_GROUPS = ("initContainers", "containers")


def operations(pod: Pod, options: Options) -> Iterator[dict[str, Any]]:
    """Yield the operations that make the pod meet its policies, as if the other webhook had run first."""
    required = sorted({resource for kind, resource in _missing(pod) if _has_quota(pod, options, kind, resource)})
    too_large = _too_large(pod, options)
    if not required and not too_large:
        return
    own = _without_injected(pod)
    of_sidecar = resources.fit(own, options).container
    of_gate = gate.resources_beside(own, of_sidecar) if options.mode == "native" else of_sidecar
    for group in _GROUPS:
        for position, container in enumerate(pod["spec"].get(group) or ()):
            if pods.is_ours(container):
                fitted = of_sidecar if container["name"] == pods.SIDECAR else of_gate
                corrected = _completed(_without_amounts(container, too_large), fitted, required + too_large)
                if corrected != (container.get("resources") or {}):
                    yield {"op": "add", "path": f"/spec/{group}/{position}/resources", "value": corrected}


def warnings(pod: Pod, options: Options) -> list[str]:
    """Return the warnings for a sidecar that `operations` makes smaller."""
    return resources.fit(_without_injected(pod), options).warnings if _too_large(pod, options) else []


def _can_be_corrected(pod: Pod) -> bool:
    """A quota counts pod-level amounts instead of the containers'."""
    is_injected = ((pod.get("metadata") or {}).get("annotations") or {}).get(STATUS) == "injected"
    return is_injected and not any((pod["spec"].get("resources") or {}).values())


def _missing(pod: Pod) -> set[tuple[str, str]]:
    """Return each kind and resource that all of the application's containers have, and an injected one lacks."""
    if not _can_be_corrected(pod):
        return set()
    own = _without_injected(pod)
    injected = list(filter(pods.is_ours, pods.containers(pod)))
    return {
        (kind, resource)
        for kind in KINDS
        for resource in SCALE
        if all_set(own, kind, resource) and any(declared_amount(each, kind, resource) is None for each in injected)
    }


def _too_large(pod: Pod, options: Options) -> list[str]:
    """Return the resources of which an injected container has more than the policies leave to the pod."""
    if not options.policies or not _can_be_corrected(pod):
        return []
    own = _without_injected(pod)
    injected = list(filter(pods.is_ours, pods.containers(pod)))
    left = (Constraints(own, options, resource, counts_usage=True) for resource in (*SCALE, "ephemeral-storage"))
    return [
        each.resource for each in left if not all(each.allows_totals(_size(one, each.resource)) for one in injected)
    ]


def _size(container: Container, resource: str) -> Size:
    return Size(declared_amount(container, "requests", resource) or 0, declared_amount(container, "limits", resource))


def _without_amounts(container: Container, dropped: list[str]) -> Container:
    """Return the container without its requests and limits for these resources."""
    kept = dict(container.get("resources") or {})
    for kind in kept.keys() & KINDS:
        kept[kind] = {name: quantity for name, quantity in (kept[kind] or {}).items() if name not in dropped}
    return {**container, "resources": kept}


def _without_injected(pod: Pod) -> Pod:
    own = {group: [each for each in pod["spec"].get(group) or () if not pods.is_ours(each)] for group in _GROUPS}
    return {**pod, "spec": {**pod["spec"], **own}}


def _has_quota(pod: Pod, options: Options, kind: str, resource: str) -> bool:
    """In a ResourceQuota, the bare name of a resource means the requests."""
    names = {f"{kind}.{resource}", *([resource] if kind == "requests" else [])}
    scopes = quota_scopes.of(pod["spec"])
    return any(
        not names.isdisjoint((policy.get("status") or {}).get("hard") or ())
        and quota_scopes.applies(policy.get("spec") or {}, scopes)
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
            amount = parse_amount(resource, quantity) or 0
            if request and not amount:  # the quota leaves nothing
                completed["requests"] = {**completed["requests"], resource: quantity}
            elif request and request > amount:  # no limit may be below its request
                quantity = completed["requests"][resource]
            completed[kind] = {**(completed.get(kind) or {}), resource: quantity}
    return completed
