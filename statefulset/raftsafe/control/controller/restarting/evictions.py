"""Evicts single pods: the one that makes room for a canary's first pod, and a first pod whose version was undone.

The store names the pod by its UID, so an eviction can be repeated, and safe-control remembers nothing. No workload is
changed, and the API server enforces the disruption budgets.

The store and the workload's status can both be unaware of an eviction that has just happened, as when a second put
undoes one canary and begins the next. So a workload loses one pod in a pass, and never its last Ready one.
"""

import itertools
import logging
from collections.abc import Iterable, Mapping
from typing import Any, Final

from raftsafe.control.controller.restarting import plan
from raftsafe.control.controller.restarting.api import Namespace, ObstacleReporter
from raftsafe.control.controller.restarting.plan import Metadata, Workload
from raftsafe.kube.errors import ForbiddenError, ThrottledError, UnavailableError
from raftsafe.model.api.answers import Canary, FirstPod

log = logging.getLogger("safe-control")

_NO_BUDGET: Final = "this pod cannot be evicted now, as when its disruption budget allows none; safe-control retries"
_REFUSED: Final = "this pod cannot be evicted"


def orders(canary: Canary) -> list[FirstPod]:
    """Return the workloads in which a canary waits for an eviction, or for a restart that brings a first pod."""
    return [first for first in canary.first_pods if first.evict_uid or first.restart]


def awaited_stateful_sets(canary: Canary) -> list[tuple[str, Workload]]:
    """Return the StatefulSets whose first pod is awaited without an order, each after its namespace."""
    awaited: list[tuple[str, Workload]] = []
    for first in canary.first_pods:
        namespace, _, kind_and_name = first.workload.partition("/")
        kind, _, name = kind_and_name.partition("/")
        if kind == "StatefulSet" and name and not first.evict_uid:
            awaited.append((namespace, (kind, name)))
    return awaited


def first_pod(spec: Mapping[str, Any], rejected: Iterable[Metadata], listed: Iterable[Metadata]) -> Metadata | None:
    """Return the workload's only `rejected` pod that no restart is replacing, if its template has other pods too.

    `listed` are all pods of the namespace.
    """
    moment = plan.restarted_at(spec)
    staying = plan.created_at(moment, rejected)
    if len(staying) != 1:
        return None
    others = plan.without(plan.created_at(moment, listed), staying)
    return staying[0] if plan.controller_of(staying[0]) in map(plan.controller_of, others) else None


def _is_last_ready(namespace: Namespace, workload: Workload, pod: Metadata) -> bool:
    ready = (each["uid"] for each, is_ready in namespace.readiness(workload) if is_ready)
    first_two = list(itertools.islice(ready, 2))  # a second Ready pod settles it, so the others are not read
    return first_two == [pod["uid"]]


def evict(namespace: Namespace, workload: Workload, pod: Metadata, cause: str, obstacles: ObstacleReporter) -> bool:
    """Evict a pod, or report why that failed. Return whether it was refused. `cause` completes the log line."""
    try:
        if workload in namespace.evicted_from or _is_last_ready(namespace, workload, pod):
            return False
        if namespace.evict(pod):
            namespace.evicted_from.add(workload)
            log.info("pod %s/%s is evicted, %s", namespace.name, pod["name"], cause)
        return False
    except ThrottledError as error:
        obstacles.report_refusal(namespace.name, workload, [pod], _NO_BUDGET, error)
    except (ForbiddenError, UnavailableError) as error:
        obstacles.report_refusal(namespace.name, workload, [pod], _REFUSED, error)
    return True
