"""Asks the API server whether one pod of a workload can be evicted, so that its replacement tries a version first."""

import contextlib
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, replace
from typing import Any, Final

from raftsafe.model.api.evidence import NoFirstPod
from raftsafe.model.kube import kube_paths, rolling_update, weight
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.labels import selects
from raftsafe.model.kube.workloads import waits_for_unready_pods
from raftsafe.node.base.clock import Clock
from raftsafe.node.canaries.workloads import WORKLOADS_PER_PAGE
from raftsafe.node.kube.census import scopes
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi
from raftsafe.node.kube.object_list import ObjectList, Turns
from raftsafe.node.kube.shared_lists import SharedLists

MIN_READY_PODS: Final = 2
"""One pod is evicted only if another keeps serving."""


@dataclass(frozen=True)
class Replicas:
    """What a workload's spec, its disruption budgets and safe-control's permissions say about its pods."""

    desired: int = 0
    stops_only_pod: bool = False
    """It has one replica, which a restart stops before it starts the next."""
    obstacle: NoFirstPod | None = None
    """Why no pod can go first, however long the canary waits."""
    has_budget: bool = True
    """Its disruption budgets allow an eviction at the moment."""
    is_unordered: bool = False
    """It is a StatefulSet that does not wait for its unready pods."""
    keeps_old_pod: bool = False
    """Its rolling update keeps an old pod until a new one is Ready."""
    keeps_all_pods: bool = False
    """Its rolling update adds a pod before it stops any."""


@dataclass(frozen=True)
class _Budget:
    """A PodDisruptionBudget, as Kubernetes last computed it."""

    namespace: str
    selector: Mapping[str, Any]
    allows_now: bool
    expected_pods: int
    required_pods: int
    """How many of those must stay healthy."""

    def never_allows(self, replicas: int) -> bool:
        """Return whether it requires all pods. It may expect fewer than `replicas` while one is being replaced."""
        return not self.allows_now and self.required_pods >= self.expected_pods >= replicas


class ReplicaReader:
    """Reads the Replicas of workloads. `namespace` and `account` are those of safe-control."""

    def __init__(
        self, api: KubeApi, namespace: str, account: str, clock: Clock, turns: Turns, *, keeps_lists: bool = True
    ) -> None:
        self._api = api
        self._namespace = namespace
        self._account = account
        self._budgets = SharedLists(self._new_list, clock, turns, keeps_lists=keeps_lists)

    async def of(
        self, workloads: Set[str], documents: Mapping[str, Document], may_evict: dict[str, bool]
    ) -> dict[str, Replicas]:
        """Return the Replicas of these workloads, by namespace/Kind/name. Those that stay unknown are left out.

        `documents` has those that could be read. `may_evict` has safe-control's permission by namespace. Missing
        entries are added, for the next call.
        """
        from_spec = {name: _from_spec(name, documents[name]) for name in workloads & documents.keys()}
        found = {name: replicas for name, replicas in from_spec.items() if replicas.obstacle is not None}
        undecided = workloads - found.keys()
        with contextlib.suppress(ApiUnavailable):
            for namespace in sorted(set(map(_namespace_of, undecided)) - may_evict.keys()):
                may_evict[namespace] = await self._api.may_evict(self._namespace, self._account, namespace)
            forbidden = {name for name in undecided if not may_evict[_namespace_of(name)]}
            found |= dict.fromkeys(forbidden, Replicas(obstacle=NoFirstPod.PERMISSION))
            permitted = from_spec.keys() - found.keys()
            namespaces = scopes(f"{_namespace_of(name)}/*" for name in permitted)
            budgets = await self._budgets.items([namespace for namespace, _ in namespaces])
            for name in permitted:
                found[name] = _within_budgets(from_spec[name].desired, _budgets_of(name, documents[name], budgets))
        for name in found.keys() & documents.keys():
            step = rolling_update.first_step(name.split("/")[1], documents[name])
            keeps_old_pod = step.stopped < step.replicas
            keeps_all_pods = keeps_old_pod and not step.stopped
            found[name] = replace(found[name], keeps_old_pod=keeps_old_pod, keeps_all_pods=keeps_all_pods)
            if "/StatefulSet/" in name and not waits_for_unready_pods("StatefulSet", documents[name]["spec"]):
                found[name] = replace(found[name], is_unordered=True)
        return found

    def _new_list(self, namespace: str) -> ObjectList[_Budget]:
        path = kube_paths.DISRUPTION_BUDGETS.matching(namespace)
        return ObjectList(self._api, path, _parse_budget, "", WORKLOADS_PER_PAGE)


def _namespace_of(workload: str) -> str:
    return workload.partition("/")[0]


def _from_spec(name: str, workload: Document) -> Replicas:
    step = rolling_update.first_step(name.split("/")[1], workload)
    if step.replicas >= MIN_READY_PODS:
        return Replicas(step.replicas)
    return Replicas(step.replicas, stops_only_pod=step.stops_all, obstacle=NoFirstPod.SINGLE_REPLICA)


def _budgets_of(name: str, workload: Document, budgets: Sequence[_Budget]) -> list[_Budget]:
    """Return the budgets that cover a workload. If it has too many labels to keep, any in its namespace may."""
    labels = ((workload["spec"].get("template") or {}).get("metadata") or {}).get("labels", {})
    nearby = [each for each in budgets if each.namespace == _namespace_of(name)]
    return nearby if labels is None else [each for each in nearby if selects(each.selector, labels)]


def _within_budgets(desired: int, budgets: Sequence[_Budget]) -> Replicas:
    """Return the Replicas of a workload with these budgets. Kubernetes evicts no pod that has more than one."""
    if len(budgets) > 1 or any(budget.never_allows(desired) for budget in budgets):
        return Replicas(desired, obstacle=NoFirstPod.BUDGET, has_budget=False)
    return Replicas(desired, has_budget=all(budget.allows_now for budget in budgets))


def _parse_budget(budget: Mapping[str, Any]) -> _Budget | None:
    """Convert a PodDisruptionBudget object. Without a selector, it covers no pod. With one that is too long to keep,
    it may cover any.
    """
    if (selector := budget["spec"].get("selector")) is None:
        return None
    if weight.is_heavy(selector):
        selector = {}
    status = budget.get("status") or {}
    allows_now = status.get("disruptionsAllowed", 0) > 0
    expected = status.get("expectedPods", 0)
    required = status.get("desiredHealthy", 0)
    return _Budget(budget["metadata"]["namespace"], selector, allows_now, expected, required)
