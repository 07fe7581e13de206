"""Reads and changes workloads and their pods for restarts, and reports what prevents one.

Every method may raise UnavailableError and ForbiddenError, unless it only reports.

A *workload* is given as its kind and name, such as ("Deployment", "web"). It is restarted by setting the annotation
RESTARTED_AT in its pod template, as `kubectl rollout restart` does with an annotation of its own.
"""

import datetime
import functools
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from raftsafe.control.controller import event_schedule
from raftsafe.control.controller.refusals import Pace
from raftsafe.control.controller.restarting import plan
from raftsafe.control.controller.restarting.plan import RESTARTED_AT, Metadata, Workload
from raftsafe.control.controller.trouble import Trouble
from raftsafe.control.injector import admission, workloads
from raftsafe.control.injector.patch import INJECTED
from raftsafe.control.injector.restart import REPLICA_SET, WORKLOADS, owner
from raftsafe.kube import pod_status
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
_REVISION: Final = "deployment.kubernetes.io/revision"
"""The annotation that a Deployment has in common with the ReplicaSet of its present template."""
_KEPT_NAME_CHARS: Final = 200
"""How much of a Deployment's name is certain to be in those of its ReplicaSets."""


def new_moment() -> str:
    """Return the time for the annotation. With its microseconds, it differs from that of every earlier restart."""
    return datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def may_restart(api: Api, namespace: str) -> bool:
    """Return whether the installation lets safe-control restart the workloads of a namespace."""
    return api.allowed("SelfSubjectAccessReview", {"resourceAttributes": restart_rights.to_restart(namespace)})


def _revision_of(document: Mapping[str, Any]) -> str:
    return str(((document.get("metadata") or {}).get("annotations") or {}).get(_REVISION, ""))


class Namespace:
    """The injected pods of one namespace and their workloads, for one reconciliation."""

    def __init__(self, api: Api, name: str) -> None:
        self._api = api
        self.name = name
        self._pods_path = kube_paths.PODS.within(name)
        # The owner of each ReplicaSet that has been read, or the ReplicaSet itself if it has none.
        self._owners: dict[Workload, Workload] = {}
        self._revisions: dict[Workload, str] = {}  # of those ReplicaSets

    @functools.cached_property
    def pods(self) -> list[Metadata]:
        """The injected pods, which are listed on first use."""
        listed = self._api.items(self._pods_path, NAMES_ONLY, labelSelector=INJECTED)
        return [plan.summary(pod["metadata"]) for pod in listed]

    def workload_of(self, pod: Metadata) -> Workload:
        """Return the pod's controller, or that controller's owner if it is a ReplicaSet with one."""
        controller = plan.controller_of(pod)
        kind, name = controller
        if kind == REPLICA_SET and controller not in self._owners:
            replica_set = self._api.get(kube_paths.REPLICA_SETS.one(self.name, name))
            # An owner is a kind and a name. Both are empty if there is none.
            replica_set_owner = ("", "") if replica_set is None else owner(replica_set["metadata"])
            self._owners[controller] = replica_set_owner if replica_set_owner[0] else controller
            self._revisions[controller] = _revision_of(replica_set or {})
        return self._owners.get(controller, controller)

    def pods_of(self, workload: Workload) -> list[Metadata]:
        """Return the workload's pods that are not terminating."""
        return [pod for pod in self.pods if self._belongs_to(pod, workload)]

    def _belongs_to(self, pod: Metadata, workload: Workload) -> bool:
        # A ReplicaSet's name begins with that of its Deployment, so those of other Deployments need not be read.
        is_candidate = plan.controller_of(pod)[1].startswith(workload[1][:_KEPT_NAME_CHARS])
        return is_candidate and not pod.get("deletionTimestamp") and self.workload_of(pod) == workload

    def staying(self, document: Mapping[str, Any], pods: Iterable[Metadata]) -> list[Metadata]:
        """Return those of a workload's pods that have its present template, so that no update is replacing them."""
        revision = _revision_of(document)
        current = [pod for pod in pods if plan.has_template_of(document, pod)]
        return [pod for pod in current if not revision or self._replica_set_revision(pod) in ("", revision)]

    def _replica_set_revision(self, pod: Metadata) -> str:
        self.workload_of(pod)
        return self._revisions.get(plan.controller_of(pod), "")

    def readiness(self, workload: Workload) -> Iterator[tuple[Metadata, bool]]:
        """Read the workload's pods again, and yield each that is not terminating, with whether it is Ready."""
        for pod in self._api.items(self._pods_path, labelSelector=INJECTED):
            metadata = plan.summary(pod["metadata"])
            if self._belongs_to(metadata, workload):
                yield metadata, pod_status.is_ready(pod)

    def path(self, workload: Workload) -> str:
        kind, name = workload
        return kube_paths.Resource("apps/v1", WORKLOADS[kind]).one(self.name, name)

    def read(self, workload: Workload) -> MutableDocument | None:
        return self._api.get(self.path(workload))

    def require_admissible(self, workload: Workload, document: Mapping[str, Any]) -> None:
        """Raise ForbiddenError if the webhook would deny the workload's next pod, so that a restart would lose one."""
        pod = workloads.predict_pod(workload[0], document, ())
        if denial := admission.denial(pod, self.name, vault_json=True):  # that setting only admits more
            raise ForbiddenError(f"its new pods would be denied: {denial}")

    def set_restarted_at(self, workload: Workload, document: Mapping[str, Any], moment: str | None) -> bool:
        """Set or remove the template's annotation. Return False if the workload has changed since it was read."""
        self.require_admissible(workload, document)
        body = {
            "metadata": {"resourceVersion": document["metadata"]["resourceVersion"]},
            "spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: moment}}}},
        }
        return self._api.patch(self.path(workload), body) is not None

    def delete_if_spare(self, workload: Workload, uid: str) -> bool:
        """Delete the workload's pod with this UID if another one is Ready, and return whether it was deleted."""
        pods = list(self.readiness(workload))
        name = next((pod["name"] for pod, _ in pods if pod["uid"] == uid), None)
        if name is None or not any(is_ready for pod, is_ready in pods if pod["uid"] != uid):
            return False
        return self._api.delete(kube_paths.PODS.one(self.name, name), uid=uid)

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
