"""Decides whether the API server admits a sidecar of a given size into a pod. Pure.

It validates a pod after injection, against the pod-level `resources` and the namespace's LimitRanges and
ResourceQuotas. injector/amounts.py explains `resource`, `kind` and amounts.

https://kubernetes.io/docs/concepts/policy/limit-range/
https://kubernetes.io/docs/tasks/configure-pod-container/assign-pod-level-resources/
"""

import math
from collections.abc import Iterator, Mapping
from fractions import Fraction
from typing import Any, NamedTuple

from raftsafe.control.injector import pods
from raftsafe.control.injector.amounts import KINDS, SCALE, all_set, declared_amount, load, parse_amount, upper_bound
from raftsafe.control.injector.annotations import Options, parse_quantity
from raftsafe.control.injector.pods import Pod
from raftsafe.control.injector.sizing import quota_scopes


class Size(NamedTuple):
    """The request and limit for one resource."""

    request: int
    limit: int | None
    """None if unset. Kubernetes does not enforce a limit of 0 either, but counts it as set."""


class _Range(NamedTuple):
    """The combined bounds of all LimitRanges for one resource of a container or of a pod."""

    minimum: int
    maximum: int | None
    ratio: Fraction | None
    """The lowest maxLimitRequestRatio."""

    def allows(self, request: int, limit: int | None) -> bool:
        """Return whether a request and a limit are within these bounds. `limit` is None if it is unset."""
        if request < self.minimum or (limit is not None and limit < self.minimum):
            return False
        if self.maximum is not None and (limit is None or max(request, limit) > self.maximum):
            return False
        # The API server divides floats, which can put a ratio that is exactly at the maximum above it.
        return not self.ratio or bool(request and limit and limit / request * 1000 <= self.ratio * 1000)


class Constraints:
    """The constraints that the API server enforces on one resource of a pod.

    With `counts_usage`, a quota allows only what other pods have left of it. Otherwise it allows its hard amount.
    """

    def __init__(self, pod: Pod, options: Options, resource: str, counts_usage: bool = False) -> None:
        self._pod = pod
        self._mode = options.mode
        self.resource = resource
        # The pod-level request and limit, each None if it is unset.
        self._pod_level = {kind: declared_amount(pod["spec"], kind, resource) for kind in KINDS}
        policies = options.policies or ()
        items = [item for policy in policies for item in (policy.get("spec") or {}).get("limits") or ()]
        self._loads = {kind: load(pod, kind, resource) for kind in KINDS}
        self._container_range = self._range(items, "Container", 0)
        self._pod_range = self._range(items, "Pod", max(self._charged(kind, 0) for kind in KINDS))
        # The most that each pod-level amount allows the containers.
        self._pod_bounds = {
            kind: upper_bound(resource, pod["spec"]["resources"][kind][resource], self._total("requests", 0))
            for kind, amount in self._pod_level.items()
            if amount is not None
        }
        owners = (pod["spec"], *pods.containers(pod))
        self._has_limit = any(declared_amount(owner, "limits", resource) is not None for owner in owners)
        # For "requests" and "limits", the most that the tightest quota allows one pod.
        self._quota_bounds = dict(sorted(self._quotas(policies, counts_usage), reverse=True))
        # The sidecar needs a limit if a LimitRange would otherwise give it its default. It also needs one if all
        # containers have one and a quota on limits exists, or may exist because the policies are unknown. A quota
        # requires that only for CPU and memory.
        has_quota = resource in SCALE and (options.policies is None or "limits" in self._quota_bounds)
        self.default_limit = self._default_limit(items)
        self._needs_limit = self.default_limit is not None or (has_quota and all_set(pod, "limits", resource))

    def _default_limit(self, items: list[Mapping[str, Any]]) -> int | None:
        """Return the lowest limit that a LimitRange gives a container without one."""
        defaults = (item["default"][self.resource] for item in items if self.resource in (item.get("default") or {}))
        return min((parse_amount(self.resource, text) or 0 for text in defaults), default=None)

    def _range(self, items: list[Mapping[str, Any]], limit_type: str, taken: int) -> _Range:
        """Combine the LimitRange items whose type is `limit_type`, which is "Container" or "Pod". `taken` is what
        counts toward their maximum without the sidecar.
        """
        minimums, maximums, ratios = (
            [
                item[key][self.resource]
                for item in items
                if item["type"] == limit_type and self.resource in (item.get(key) or {})
            ]
            for key in ("min", "max", "maxLimitRequestRatio")
        )
        return _Range(
            max((parse_amount(self.resource, text) or 0 for text in minimums), default=0),
            min((upper_bound(self.resource, text, taken) for text in maximums), default=None),
            min(map(parse_quantity, ratios), default=None),
        )

    @property
    def has_quota(self) -> bool:
        return bool(self._quota_bounds)

    def _quotas(self, policies: tuple[Mapping[str, Any], ...], counts_usage: bool) -> Iterator[tuple[str, int]]:
        """Yield "requests" or "limits", and the most that one pod may have, for each quota on this resource.

        A bound that is too low even without the sidecar is skipped, because it rejects the pod anyway.
        """
        # In a ResourceQuota, the bare name of a resource means the requests.
        keys = {self.resource: "requests", **{f"{kind}.{self.resource}": kind for kind in KINDS}}
        overhead = parse_amount(self.resource, (self._pod["spec"].get("overhead") or {}).get(self.resource)) or 0
        # A sidecar that takes anything puts even a BestEffort pod in the scope NotBestEffort.
        scopes = quota_scopes.of(self._pod["spec"]) | {"NotBestEffort": ""}
        in_scope = (policy for policy in policies if quota_scopes.applies(policy.get("spec") or {}, scopes))
        for status in (policy.get("status") or {} for policy in in_scope):
            for key in keys.keys() & (status.get("hard") or {}).keys():
                taken = self._charged(keys[key], 0)
                used = parse_amount(self.resource, (status.get("used") or {}).get(key)) or 0
                for unavailable in (overhead, overhead + used) if counts_usage else (overhead,):
                    hard = upper_bound(self.resource, status["hard"][key], taken + unavailable)
                    if (bound := max(0, hard - unavailable)) >= taken:
                        yield keys[key], bound

    def _total(self, kind: str, sidecar_amount: int) -> int:
        """Return the peak total of the pod's containers, including a sidecar with this amount."""
        return self._loads[kind].peak(sidecar_amount, self._mode)

    def _charged(self, kind: str, sidecar_amount: int) -> int:
        """Return the amount that counts toward a quota or a LimitRange of type Pod: the pod-level amount if there is
        one, and otherwise the containers' total.
        """
        pod_level = self._pod_level[kind]
        return self._total(kind, sidecar_amount) if pod_level is None else pod_level

    def pod_increases(self, size: Size) -> dict[str, int]:
        """Return the new value of each pod-level amount that is too low for a sidecar of this size."""
        total = self._total("requests", size.request)
        needed = {"requests": total, "limits": max(total, size.limit or 0)}
        return {kind: needed[kind] for kind, bound in self._pod_bounds.items() if bound < needed[kind]}

    def allows(self, size: Size) -> bool:
        """Return whether the API server admits a sidecar of this size, once the pod-level amounts are raised for it."""
        request, limit = size
        has_invalid_limit = self._needs_limit if limit is None else request > limit
        return not has_invalid_limit and self._container_range.allows(*size) and self.allows_totals(size)

    def allows_totals(self, size: Size) -> bool:
        """Return whether the pod's totals with this sidecar meet the LimitRanges for pods and the quotas."""
        pod_amounts = self._pod_amounts(size)
        pod_has_limit = size.limit is not None or self._has_limit
        if not self._pod_range.allows(pod_amounts["requests"], pod_amounts["limits"] if pod_has_limit else None):
            return False
        return all(pod_amounts[kind] <= bound for kind, bound in self._quota_bounds.items())

    def _pod_amounts(self, size: Size) -> dict[str, int]:
        """Return the totals of the pod with this sidecar, to which a LimitRange for pods and the quotas apply."""
        totals = {
            "requests": self._charged("requests", size.request),
            "limits": self._charged("limits", size.limit or 0),
        }
        return totals | self.pod_increases(size)

    def boundary_amounts(self) -> Iterator[int]:
        """Yield the sidecar amounts at which a constraint starts or stops being met."""
        bounds = (
            self._container_range.minimum,
            self._container_range.maximum,
            self._pod_range.minimum,
            self._pod_range.maximum,
            *self._pod_bounds.values(),
            *self._quota_bounds.values(),
        )
        for bound in filter(None, bounds):
            # A bound applies either to the sidecar alone, or to its sum with the requests or limits of the other
            # containers.
            yield from (max(0, bound - others_total) for others_total in (0, *(self._total(kind, 0) for kind in KINDS)))

    def ratio_requests(self, limit: int) -> Iterator[int]:
        """Yield the lowest request that each maxLimitRequestRatio allows with this limit."""
        if self._container_range.ratio:
            yield math.ceil(limit / self._container_range.ratio)
        if self._pod_range.ratio:
            total = math.ceil(self._charged("limits", limit) / self._pod_range.ratio)
            yield max(0, total - self._total("requests", 0))
