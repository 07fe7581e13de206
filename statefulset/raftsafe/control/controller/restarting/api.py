"""Reads and changes workloads and their pods for restarts, and reports what prevents one.

Every method may raise UnavailableError and ForbiddenError, unless it only reports.

A *workload* is given as its kind and name, such as ("Deployment", "web"). It is restarted by setting the annotation
RESTARTED_AT in its pod template, as `kubectl rollout restart` does. Nodes of all releases read that annotation, and the
admission policies allow no other, so it is used even if the workload's manifest sets it too.
"""

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from raftsafe.client.rollouts.obstacles import RESTART_CONTESTED
from raftsafe.control.controller import event_schedule
from raftsafe.control.controller.refusals import Pace
from raftsafe.control.controller.restarting import plan
from raftsafe.control.controller.restarting.plan import RESTARTED_AT, Metadata, Workload
from raftsafe.control.controller.trouble import Trouble
from raftsafe.control.injector.patch import INJECTED
from raftsafe.control.injector.restart import REPLICA_SET, WORKLOADS, owner
from raftsafe.install.installation import APPLIED
from raftsafe.kube import ownership, pod_status
from raftsafe.kube.api import NAMES_ONLY, Api, utc_now
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.objects import write_event
from raftsafe.model.kube import kube_paths, restart_rights
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.sidecar.wire import reasons

log = logging.getLogger("safe-control")

MAX_PODS_PER_WORKLOAD: Final = 5
"""How many pods of one workload get an Event."""
MAX_WORKLOADS_PER_PASS: Final = 10
"""How many workloads get Events in one reconciliation. The Lease is renewed only between tasks."""
_MAX_OWNERSHIP_ATTEMPTS: Final = 10
"""A restart makes the workload's controller update its status several times in a row."""
_EVICTION_LABELS: Final = {"raftsafe.io/eviction": "true"}
"""The admission policies require it. They apply while any store of the cluster has them."""


def may_restart(api: Api, namespace: str) -> bool:
    """Return whether the installation lets safe-control restart the workloads of a namespace."""
    return api.allowed("SelfSubjectAccessReview", {"resourceAttributes": restart_rights.to_restart(namespace)})


def may_evict(api: Api, namespace: str) -> bool:
    """Return whether the installation lets safe-control evict the pods of a namespace."""
    return api.allowed("SelfSubjectAccessReview", {"resourceAttributes": restart_rights.to_evict(namespace)})


def _owns_restart(entry: Mapping[str, Any]) -> bool:
    """Return whether an entry of `managedFields` has the annotation RESTARTED_AT of the pod template."""
    fields = entry.get("fieldsV1") or {}
    for key in "spec", "template", "metadata", "annotations":
        fields = fields.get(f"f:{key}") or {}
    return f"f:{RESTARTED_AT}" in fields


def _may_revert_restart(entry: Mapping[str, Any]) -> bool:
    """Helm and kubectl apply only when somebody runs them, and a dashboard's restart button applies no manifest."""
    if not _owns_restart(entry) or entry["manager"] == "helm" or entry["manager"].startswith("kubectl"):
        return False
    own_annotations = entry["fieldsV1"].get("f:metadata", {}).get("f:annotations", {})
    return entry.get("operation") == "Apply" or f"f:{APPLIED}" in own_annotations


class Namespace:
    """The injected pods of one namespace and their workloads, for one reconciliation."""

    def __init__(self, api: Api, name: str) -> None:
        self._api = api
        self.name = name
        self._pods_path = kube_paths.PODS.within(name)
        # The owner of each ReplicaSet that has been read, or the ReplicaSet itself if it has none.
        self._owners: dict[Workload, Workload] = {}
        listed = api.items(self._pods_path, NAMES_ONLY, labelSelector=INJECTED)
        self.pods: list[Metadata] = [plan.summary(pod["metadata"]) for pod in listed]
        self.evicted_from: set[Workload] = set()

    def workload_of(self, pod: Metadata) -> Workload:
        """Return the pod's controller, or that controller's owner if it is a ReplicaSet with one."""
        controller = plan.controller_of(pod)
        kind, name = controller
        if kind == REPLICA_SET and controller not in self._owners:
            replica_set = self._api.get(kube_paths.REPLICA_SETS.one(self.name, name))
            # An owner is a kind and a name. Both are empty if there is none.
            replica_set_owner = ("", "") if replica_set is None else owner(replica_set["metadata"])
            self._owners[controller] = replica_set_owner if replica_set_owner[0] else controller
        return self._owners.get(controller, controller)

    def pods_of_account(self, account: str) -> list[Metadata]:
        """Return the pods of a service account, including those that have not started."""
        query = {"labelSelector": INJECTED, "fieldSelector": kube_paths.by_account(account)}
        listed = self._api.items(self._pods_path, NAMES_ONLY, **query)
        return [plan.summary(pod["metadata"]) for pod in listed]

    def readiness(self, workload: Workload) -> Iterator[tuple[Metadata, bool]]:
        """Read the workload's pods again, and yield each that is not terminating, with whether it is Ready."""
        for pod in self._api.items(self._pods_path, labelSelector=INJECTED):
            metadata = plan.summary(pod["metadata"])
            if not metadata.get("deletionTimestamp") and self.workload_of(metadata) == workload:
                yield metadata, pod_status.is_ready(pod)

    def path(self, workload: Workload) -> str:
        kind, name = workload
        return kube_paths.Resource("apps/v1", WORKLOADS[kind]).one(self.name, name)

    def read(self, workload: Workload) -> MutableDocument | None:
        return self._api.get(self.path(workload))

    def set_restarted_at(self, workload: Workload, document: Mapping[str, Any], moment: str | None) -> bool:
        """Set or remove the template's annotation. Return False if the workload has changed since it was read."""
        body = {
            "metadata": {"resourceVersion": document["metadata"]["resourceVersion"]},
            "spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: moment}}}},
        }
        patched = self._api.patch(self.path(workload), body)
        if patched is None:
            return False
        try:
            self._give_up_ownership(workload, patched)
            self._warn_of_rival(workload, document)
        except (ForbiddenError, UnavailableError) as error:  # the restart itself has succeeded
            log.warning("%s %s/%s: %s may conflict later: %s", workload[0], self.name, workload[1], RESTARTED_AT, error)
        return True

    def _give_up_ownership(self, workload: Workload, patched: Mapping[str, Any]) -> None:
        """Leave the annotation without an owner, so that a server-side apply, as by Helm 4, can set it again.

        A write always makes its author an owner, so this takes a second one.
        """
        document: Mapping[str, Any] | None = patched
        for _ in range(_MAX_OWNERSHIP_ATTEMPTS):
            if document is None:
                return
            managers = ownership.managers(document)
            others = [entry for entry in managers if entry["manager"] != ownership.MANAGER or not _owns_restart(entry)]
            if others == managers:
                return
            metadata = {"resourceVersion": document["metadata"]["resourceVersion"], "managedFields": others}
            if self._api.patch(self.path(workload), {"metadata": metadata}) is not None:
                return
            document = self.read(workload)
        raise UnavailableError("the workload keeps changing")

    def _warn_of_rival(self, workload: Workload, before: Mapping[str, Any]) -> None:
        """Record an Event if a tool that may repair drift has applied the annotation from a manifest."""
        rivals = [entry["manager"] for entry in ownership.managers(before) if _may_revert_restart(entry)]
        if not rivals:
            return
        message = (
            f"{rivals[0]} applies the annotation {RESTARTED_AT}, with which raftsafe restarts the pods; if it reverts "
            "that, as with self-heal, a restart or a canary cannot end; remove the annotation from the manifest, or "
            "give it another name there"
        )
        kind, name = workload
        trouble = Trouble(self.name, name, before["metadata"].get("uid") or "", RESTART_CONTESTED, message)
        write_event(self._api, event_schedule.event(trouble, utc_now(), "apps/v1", kind))

    def evict(self, pod: Metadata) -> bool:
        """Evict the pod, and return False if it is gone. Raises ThrottledError if a disruption budget forbids that."""
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"namespace": self.name, "name": pod["name"], "labels": _EVICTION_LABELS},
            "deleteOptions": {"preconditions": {"uid": pod["uid"]}},
        }
        return self._api.create_on(kube_paths.PODS.one(self.name, pod["name"], "eviction"), eviction)

    def delete_if_unready(self, pod: Metadata, account: str) -> bool:
        """Delete the pod if it is not Ready, and return whether it was deleted.

        `account` is the service account of the sidecar that reported on this pod. The pod is deleted only if it runs as
        that account and still has the same UID.
        """
        name = pod["name"]
        uid = pod["uid"]
        for current in self._api.items(self._pods_path, fieldSelector=kube_paths.by_name(name)):
            same_account = (current["spec"].get("serviceAccountName") or "default") == account
            if pod_status.uid(current) == uid and same_account and not pod_status.is_ready(current):
                return self._api.delete(kube_paths.PODS.one(self.name, name), uid=uid)
        return False


class ObstacleReporter:
    """Logs why pods are not replaced, and records it as an Event: once for each cause, and again before that expires.
    `clock` returns monotonic seconds."""

    def __init__(self, api: Api, clock: Callable[[], float]) -> None:
        self._api = api
        self._clock = clock
        self._reported: dict[tuple[str, Workload, str], float] = {}  # cause -> when it was reported
        self._count = 0  # in this reconciliation
        self._refusals = Pace(clock)

    def refresh(self) -> None:
        """Start a reconciliation: reset its count of reports, and forget those that are due to be repeated."""
        now = self._clock()
        self._count = 0
        self._reported = {cause: at for cause, at in self._reported.items() if now - at < event_schedule.REPEAT_SECONDS}

    def report(self, namespace: str, workload: Workload, pods: Sequence[Metadata], why: str) -> None:
        """Log and record why a workload is not restarted, unless that was done recently or this pass is at its
        limit.
        """
        if (namespace, workload, why) in self._reported or self._count >= MAX_WORKLOADS_PER_PASS:
            return
        self._reported[namespace, workload, why] = self._clock()
        self._count += 1
        kind, name = workload
        log.warning("%s %s/%s is not restarted, although its secrets have changed: %s", kind, namespace, name, why)
        self.write_events(namespace, workload, pods, why)

    def report_refusal(
        self, namespace: str, workload: Workload, pods: Sequence[Metadata], what: str, error: Exception
    ) -> None:
        """Report `what` has failed, with the API server's reason. A reason that keeps changing is paced."""
        if self._refusals.is_due((namespace, workload, what)) and self._count < MAX_WORKLOADS_PER_PASS:
            self._refusals.record((namespace, workload, what))
            self.report(namespace, workload, pods, f"{what}: {error}")

    def write_events(self, namespace: str, workload: Workload, pods: Sequence[Metadata], why: str) -> None:
        """Record on the first few pods why they are not replaced. A failure is only logged."""
        message = reasons.NOTES[reasons.NOT_RESTARTED].format(workload=" ".join(workload), detail=why)
        for pod in pods[:MAX_PODS_PER_WORKLOAD]:
            trouble = Trouble(namespace, pod["name"], pod.get("uid") or "", reasons.NOT_RESTARTED, message)
            try:
                write_event(self._api, event_schedule.event(trouble, utc_now()))
            except (ForbiddenError, UnavailableError) as error:  # as in a namespace that is being deleted
                log.warning("pod %s/%s: cannot record an Event: %s", namespace, pod["name"], error)
                return
