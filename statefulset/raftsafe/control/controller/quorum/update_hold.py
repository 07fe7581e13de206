"""Determines which running pod the StatefulSet controller wants to delete next. Pure.

A webhook denies that deletion until the store can spare the pod (disruptions.py). `owner` is the store's StatefulSet,
and `members` names the pods that it should have.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from raftsafe.control.controller.quorum.quorum_proof import pod_problem
from raftsafe.control.controller.quorum.stuck_pods import REVISION, is_running
from raftsafe.install.installation import STATEFULSET, pod_names
from raftsafe.kube import pod_status
from raftsafe.model.kube import rolling_update
from raftsafe.model.kube.documents import Document


class Deletion(NamedTuple):
    """A running pod that the StatefulSet controller wants to delete."""

    pod: str
    is_surplus: bool
    """The pod is scaled away, rather than updated."""
    blockers: list[str]
    """The other members whose pods are missing or not ready."""

    def describe_hold(self, obstacles: Sequence[str] = ()) -> str:
        """Describe the wait, with these causes or else with the blockers."""
        operation = "scaling down" if self.is_surplus else "the rolling update"
        causes = ", ".join(obstacles or [f"{name} is not ready" for name in self.blockers])
        return f"{operation} waits before it deletes {self.pod}, to protect the quorum: {causes}"


def pending_deletion(owner: Document, pods: Iterable[Document]) -> Deletion | None:
    """Return the next deletion of a running pod, if one is due."""
    by_name = {pod["metadata"]["name"]: pod for pod in pods}
    members = pod_names(owner["spec"].get("replicas", 1))
    target = _next_deletion(owner, members, by_name)
    if target is None or not is_running(by_name[target]):
        return None
    blockers = [name for name in members if name != target and pod_problem(by_name.get(name))]
    return Deletion(target, target not in members, blockers)


def may_proceed(owner: Document, pods: Iterable[Document], now_ms: int) -> bool:
    """Return whether the controller has seen the newest spec, and updated pods have been Ready for minReadySeconds."""
    newest = (owner.get("status") or {}).get("updateRevision")
    updated = (pod for pod in pods if _revision(pod) == newest and pod_status.is_serving(pod))
    ready_ms = [now_ms - pod_status.ms(pod_status.condition(pod, "Ready").get("lastTransitionTime")) for pod in updated]
    min_ready_ms = 1000 * owner["spec"].get("minReadySeconds", 0)
    return rolling_update.is_observed(owner) and all(elapsed >= min_ready_ms for elapsed in ready_ms)


def _next_deletion(owner: Document, members: Sequence[str], pods: Mapping[str, Document]) -> str | None:
    """Return the pod that the StatefulSet controller wants to delete now."""
    live = [name for name, pod in pods.items() if not pod["metadata"].get("deletionTimestamp")]
    # Another pod may have the same labels, such as a copy for debugging.
    surplus = [name for name in live if name not in members and name.removeprefix(f"{STATEFULSET}-").isdigit()]
    # Scaling down comes before updating, and both start with the highest ordinal.
    if surplus:
        return max(surplus)
    newest = (owner.get("status") or {}).get("updateRevision")
    strategy = owner["spec"].get("updateStrategy") or {}
    if not newest or strategy.get("type") == "OnDelete":
        return None
    partition = (strategy.get("rollingUpdate") or {}).get("partition") or 0
    for name in reversed(members[partition:]):
        if name not in live:
            return None
        if _revision(pods[name]) != newest:
            return name
        # The controller waits for this pod before it updates the next one.
        if not pod_status.is_serving(pods[name]):
            return None
    return None


def _revision(pod: Document) -> str | None:
    return (pod["metadata"].get("labels") or {}).get(REVISION)
