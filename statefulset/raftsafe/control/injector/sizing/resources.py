"""Chooses the sidecar's requests and limits. Pure.

For each resource, it chooses the *size*, a request and a limit, that is closest to the wanted one among those that
constraints.py allows. If other pods have left too little of a quota for that size, the sidecar *yields*: it takes less,
so that the pod is not rejected. injector/amounts.py explains `resource`, `kind` and amounts. *The annotation* is
`raftsafe.io/resources`, whose values are in `options.requests` and `options.limits`.

In a BestEffort pod, the sidecar has neither requests nor limits, unless a quota admits no more such pods. Yielding does
not shrink the sidecars of earlier replicas, so a quota may still have no room for the last ones. An in-place resize
cannot lower a pod-level limit below the sidecar's own. From Kubernetes 1.37, an omitted pod-level limit defaults to the
containers' total, including the sidecar, so a Guaranteed pod should set it.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from raftsafe.control.injector import pods
from raftsafe.control.injector.amounts import (
    KINDS,
    SCALE,
    all_set,
    container_requests,
    declared_amount,
    for_reading,
    format_amount,
    parse_amount,
    pod_level_requests,
)
from raftsafe.control.injector.annotations import DEFAULT_REQUESTS, PREFIX, Options, parse_bytes, parse_quantity
from raftsafe.control.injector.pods import Pod
from raftsafe.control.injector.sizing.constraints import Constraints, Size

_STORAGE: Final = "ephemeral-storage"
_STORAGE_BYTES: Final = 64 << 20
"""The sidecar writes only its log to disk, of which the kubelet keeps five files of 10 MiB by default. This is both the
request and the limit, because GKE Autopilot lowers the limit to the request.
"""
BASE_MEMORY_BYTES: Final = 72 << 20
"""The memory that the sidecar may need besides values and files. It peaks below 30 MiB, and a child process that
renders a template or sends an HTTP request needs about 25 MiB more (docs/internals/measurements.md).
"""
CPU_LIMIT_MILLICORES: Final = 250
"""The limit if all of the pod's containers have one. Otherwise there is none, because throttling delays files."""
GUARANTEED_CPU_MILLICORES: Final = 100
"""The amount suggested to Guaranteed pods. As a default, it could make a workload outgrow its quota or nodes."""
MIN_LIMITS: Final = {"cpu": 10, "memory": 32 << 20, _STORAGE: _STORAGE_BYTES}
"""The lowest useful limits. With less, the sidecar may not start or its pod may be evicted, so no limit is better."""
YIELDS: Final = "quota_nearly_full"
"""The code that begins the warning of a sidecar that yields. A warning of admission has no fields."""


class Fit(NamedTuple):
    """The resources chosen for a pod's sidecar."""

    container: dict[str, dict[str, str]]
    """The sidecar's `resources`."""
    pod: dict[str, Any] | None
    """The new pod-level `resources`, or None if they stay as they are."""
    warnings: list[str]


def fit(pod: Pod, options: Options) -> Fit:
    """Choose the sidecar's `resources`, preserving the pod's QoS class where the namespace's policies allow it."""
    sidecar: dict[str, dict[str, str]] = {kind: {} for kind in KINDS}
    declared = pod["spec"].get("resources") or {}
    pod_resources = _with_requests_from_limits(pod)
    if declared.get("limits"):
        pod = {**pod, "spec": {**pod["spec"], "resources": {**declared, "requests": pod_level_requests(pod)}}}
    warnings: list[str] = []
    sizes: list[Size] = []
    qos = _qos_to_preserve(pod, options)
    best_effort = qos == "BestEffort" and not any(map(_best_effort_is_full, options.policies or ()))
    for resource in SCALE:
        constraints = Constraints(pod, options, resource)
        wanted = Size(0, None) if best_effort else _wanted_size(pod, options, resource)
        size = _choose_size(pod, constraints, options, wanted, best_effort, warnings)
        sizes.append(size)
        for kind, quantity in _quantities(pod, options, resource, size).items():
            sidecar[kind][resource] = quantity
        for kind, amount in constraints.pod_increases(size).items():
            pod_resources = pod_resources or dict(declared)
            pod_resources[kind] = {**(pod_resources.get(kind) or {}), resource: format_amount(resource, amount)}
            warnings.append(
                f"the pod's resources.{kind}.{resource} is raised, because a LimitRange requires that much for the "
                "sidecar"
            )
    if qos == "Guaranteed" and not all(0 < size.request == size.limit for size in sizes):
        warnings.append(_not_guaranteed_warning(pod, options))
    warnings += _small_pod_limit_warnings(pod)
    for kind, quantity in _storage(pod, options, warnings).items():
        sidecar[kind][_STORAGE] = quantity
    return Fit({kind: quantities for kind, quantities in sidecar.items() if quantities}, pod_resources, warnings)


def _small_pod_limit_warnings(pod: Pod) -> Iterator[str]:
    """Warn if the sidecar may need half of the pod-level memory limit, which it shares with the application."""
    limit = declared_amount(pod["spec"], "limits", "memory")
    needed = MIN_LIMITS["memory"]
    if limit and limit <= 2 * needed:
        yield (
            f"the sidecar needs up to {for_reading('memory', needed)} of the pod's resources.limits.memory, which is "
            f"{for_reading('memory', limit)}; raise that, or the pod may be OOMKilled"
        )


def _with_requests_from_limits(pod: Pod) -> dict[str, Any] | None:
    """Return the pod-level `resources` with each missing request that would be its limit, or None if there is none.

    The API server would take the sidecar's request instead. A request that is the containers' total stays unset: the
    sidecar adds nothing to that, and the containers of a later webhook must still count.
    """
    own = pod["spec"].get("resources") or {}
    limits = own.get("limits") or {}
    requests = own.get("requests") or {}
    unset = [resource for resource in SCALE if resource in limits and resource not in requests]
    missing = {resource: limits[resource] for resource in unset if resource not in container_requests(pod)}
    return {**own, "requests": {**requests, **missing}} if missing else None


def _storage(pod: Pod, options: Options, warnings: list[str]) -> dict[str, str]:
    """Return the sidecar's request and limit for ephemeral storage. By default, it has each only if all others do.

    The kubelet evicts a pod that uses more than the sum of its containers' limits, even if only one has a limit.
    """
    request, limit = (parse_amount(_STORAGE, given.get(_STORAGE)) for given in (options.requests, options.limits))
    if request is None and limit is None and not any(all_set(pod, kind, _STORAGE) for kind in KINDS):
        return {}
    constraints = Constraints(pod, options, _STORAGE)
    needs_limit = all_set(pod, "limits", _STORAGE)
    if request is None and limit is None and constraints.has_quota:
        return _quantities(pod, options, _STORAGE, _least_storage(pod, constraints, options, warnings))
    if limit is None and needs_limit:
        limit = max(_STORAGE_BYTES, request or 0)
    wanted = Size((limit or _STORAGE_BYTES) if request is None else request, limit or None)
    size = _choose_size(pod, constraints, options, wanted, False, warnings)
    if size.limit and not needs_limit:
        warnings.append(
            f"{PREFIX}resources: the sidecar's {_STORAGE} limit also counts what containers without one use, and the "
            "pod is evicted above it; give every container a limit"
        )
    return _quantities(pod, options, _STORAGE, size)


def _least_storage(pod: Pod, constraints: Constraints, options: Options, warnings: list[str]) -> Size:
    """Return the default size under a quota, which yields in advance.

    A workload may need all of the quota, and the sidecars of its first pods would take the room of the last. If a
    LimitRange does not allow 0, the sidecar takes no more than that would have given it.
    """
    nothing = Size(0, 0 if all_set(pod, "limits", _STORAGE) else None)
    if constraints.allows(nothing):
        warnings.append(
            f"the sidecar takes no {_STORAGE} from the namespace's ResourceQuota, so its log counts toward the other "
            f"containers' amounts; see {PREFIX}resources"
        )
        return nothing
    wanted = Size(0, constraints.default_limit and min(constraints.default_limit, _STORAGE_BYTES))
    return _choose_size(pod, constraints, options, wanted, False, warnings)


def _choose_size(
    pod: Pod, constraints: Constraints, options: Options, wanted: Size, best_effort: bool, warnings: list[str]
) -> Size:
    """Return the full size, or a smaller one if the sidecar has to yield. Add the warnings about the result."""
    resource = constraints.resource
    reasons = list[str]()
    size = _full_size(constraints, options, wanted, best_effort, reasons)
    left = Constraints(pod, options, resource, counts_usage=True) if constraints.has_quota else None
    if left and not left.allows(size) and (smaller := _closest_allowed(left, options, wanted, best_effort)):
        cause = f"a ResourceQuota is nearly full, so {_describe(resource, smaller)}"
        size = smaller
        reasons = [f"{YIELDS}: {cause}; raise the quota, or see {PREFIX}resources"]
    warnings += reasons
    return size


def _describe(resource: str, size: Size) -> str:
    limit = for_reading(resource, size.limit) if size.limit else "none"
    return f"the sidecar's {resource} is request {for_reading(resource, size.request)}, limit {limit}"


def _full_size(
    constraints: Constraints, options: Options, wanted: Size, best_effort: bool, warnings: list[str]
) -> Size:
    """Return the allowed size closest to `wanted`, or `wanted` if there is none. Add a warning if that matters."""
    if constraints.allows(wanted) and not constraints.pod_increases(wanted):
        return wanted
    resource = constraints.resource
    size = _closest_allowed(constraints, options, wanted, best_effort)
    if size is None:
        warnings.append(f"the namespace's LimitRange or ResourceQuota leaves no {resource} for the sidecar")
        return wanted
    if best_effort and any(size):
        warnings.append(
            f"the pod is not BestEffort: a LimitRange or ResourceQuota does not allow that for the sidecar's {resource}"
        )
    elif size != wanted and _needs_warning(options, resource, wanted, size):
        warnings.append(
            f"{_describe(resource, size)}, to fit the pod's resources and the namespace's LimitRange or ResourceQuota; "
            f"see {PREFIX}resources"
        )
    return size


def _quantities(pod: Pod, options: Options, resource: str, size: Size) -> dict[str, str]:
    """Return the quantities for the sidecar's "requests" and "limits", leaving out those that stay unset."""
    quantities = {}
    if size.limit is not None or size.request or all_set(pod, "requests", resource):
        preferred = options.requests.get(resource, DEFAULT_REQUESTS.get(resource))
        quantities["requests"] = format_amount(resource, size.request, preferred)
    if size.limit is not None:
        quantities["limits"] = format_amount(resource, size.limit, options.limits.get(resource))
    return quantities


def _not_guaranteed_warning(pod: Pod, options: Options) -> str:
    """Return the warning for a pod that loses its Guaranteed class, with any annotation that preserves it."""
    problem = "the pod is not Guaranteed with the sidecar"
    advice: list[str] = []
    for resource, wanted in (("cpu", GUARANTEED_CPU_MILLICORES), ("memory", _default_limit(options, "memory"))):
        constraints = Constraints(pod, options, resource)
        lowest = MIN_LIMITS[resource]
        usable = (each for each in (wanted, lowest, *constraints.boundary_amounts()) if each >= lowest)
        allowed = [(abs(each - wanted), each) for each in usable if constraints.allows(Size(each, each))]
        if not allowed:
            return f"{problem}; the namespace's LimitRange or ResourceQuota leaves too little {resource} to keep that"
        advice += (f"{kind}.{resource}={for_reading(resource, min(allowed)[1])}" for kind in KINDS)
    return f"{problem}; to keep that, set {PREFIX}resources: {','.join(advice)}"


def _qos_to_preserve(pod: Pod, options: Options) -> str:
    """Return the QoS class that injection should preserve. Return "" for a Burstable pod, or if the annotation or
    pod-level `resources` determine the class.
    """
    if SCALE.keys() & {*options.requests, *options.limits} or any((pod["spec"].get("resources") or {}).values()):
        return ""
    sizes = [
        [declared_amount(container, kind, resource) for kind in KINDS]
        for container in pods.containers(pod)
        for resource in SCALE
    ]
    if not any(map(any, sizes)):
        return "BestEffort"
    # A request that is not set defaults to the limit.
    return "Guaranteed" if all(limit and request in (limit, None) for request, limit in sizes) else ""


def _best_effort_is_full(policy: Mapping[str, Any]) -> bool:
    """Return whether this is a quota that admits no more BestEffort pods. A sidecar with requests takes the pod out of
    its scope.
    """
    spec = policy.get("spec") or {}
    status = policy.get("status") or {}
    selected = (
        expression["scopeName"] for expression in (spec.get("scopeSelector") or {}).get("matchExpressions") or ()
    )
    return "BestEffort" in (*(spec.get("scopes") or ()), *selected) and any(
        parse_quantity((status.get("used") or {}).get(key, "0")) >= parse_quantity(hard)
        for key, hard in (status.get("hard") or {}).items()
    )


def _wanted_size(pod: Pod, options: Options, resource: str) -> Size:
    """Return the request and limit from the annotation, with defaults for what it omits."""
    request = parse_amount(resource, options.requests.get(resource))
    limit = parse_amount(resource, options.limits.get(resource))
    if request is None:
        # The default request must not exceed the limit. 1 << 62 stands for no limit.
        request = min(parse_amount(resource, DEFAULT_REQUESTS[resource]) or 0, limit or 1 << 62)
    if limit is None and (resource == "memory" or all_set(pod, "limits", resource)):
        limit = max(_default_limit(options, resource), request)
    return Size(request, limit or None)


def _default_limit(options: Options, resource: str) -> int:
    """Return the sidecar's default limit for a resource.

    The memory limit includes the size of the secrets volume twice: for the values in the process, and for the files,
    which are in memory too.
    """
    if resource == _STORAGE:
        return _STORAGE_BYTES
    return CPU_LIMIT_MILLICORES if resource == "cpu" else BASE_MEMORY_BYTES + 2 * parse_bytes(options.size)


def _needs_warning(options: Options, resource: str, wanted: Size, size: Size) -> bool:
    """Return whether an adjusted size needs a warning: it overrides the annotation, or lowers or removes the limit."""
    return resource in {**options.requests, **options.limits} or (size.limit or 0) < (wanted.limit or 0)


def _closest_allowed(constraints: Constraints, options: Options, wanted: Size, best_effort: bool) -> Size | None:
    """Return the allowed size that is closest to `wanted`, or None if the constraints allow none."""
    # The limit to aim for, if the constraints require one although none is wanted.
    target_limit = wanted.limit or max(_default_limit(options, constraints.resource), wanted.request)
    lowest_limit = MIN_LIMITS[constraints.resource]

    def cost(size: Size) -> tuple[object, ...]:
        """Return a sort key that lists the drawbacks of a size, the most serious first."""
        request, limit = size
        return (
            # The limit is too low for the sidecar to start.
            bool(limit) and (limit or 0) < min(lowest_limit, target_limit),
            # The pod-level resources would have to be raised.
            bool(constraints.pod_increases(size)),
            # The pod would lose its BestEffort class.
            best_effort and any(size),
            # If the wanted limit is not possible, prefer any limit to none, and then the closest amounts.
            limit != wanted.limit,
            not limit,
            abs((limit or 0) - target_limit),
            abs(request - wanted.request),
            # An unset limit is better than a limit of 0.
            limit == 0,
        )

    # The best size has a wanted amount or lies on the boundary of a constraint, so only those amounts are tried.
    amounts = {0, wanted.request, target_limit, lowest_limit, *constraints.boundary_amounts()}
    sizes = (
        Size(request, limit)
        for limit in (None, *amounts)
        for request in {*amounts, *constraints.ratio_requests(limit or 0)}
    )
    return min(filter(constraints.allows, sizes), key=cost, default=None)
