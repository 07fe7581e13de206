"""The steps that every cause of a restart takes, and what safe-control remembers of earlier ones.

restarts.py explains the causes and the terms.
"""

import logging
from collections.abc import Callable, Mapping, Sequence, Set
from typing import Any, Final

from raftsafe.control.controller.restarting import plan
from raftsafe.control.controller.restarting.api import MAX_PODS_PER_WORKLOAD, Namespace, ObstacleReporter
from raftsafe.control.controller.restarting.pauses import Pauses, SecretVersion
from raftsafe.control.controller.restarting.plan import Metadata, Workload
from raftsafe.control.controller.restarting.reverts import Reverts
from raftsafe.kube.api import Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api.answers import Sidecar
from raftsafe.model.kube import rolling_update
from raftsafe.model.kube.workloads import delete_command, not_replaced, waits_for_unready_pods

log = logging.getLogger("safe-control")

ACTIVE_SECONDS: Final = 120.0
"""How long after a restart the next step of its change is expected."""
CANNOT_DELETE: Final = (
    "delete this pod, which is not Ready with an undone version or an ended login; safe-control may not delete it"
)

Receipts = Mapping[str, Sidecar]
"""The receipts of one namespace's connected sidecars, by pod."""


class RestartSteps:
    """Restarts single workloads. `now` returns the time for the annotation, and `clock` returns monotonic seconds."""

    def __init__(self, api: Api, now: Callable[[], str], clock: Callable[[], float]) -> None:
        self._now = now
        self._clock = clock
        self.pauses = Pauses()
        self.obstacles = ObstacleReporter(api, clock)
        self._reverts = Reverts()
        self._active_until = 0.0

    @property
    def is_active(self) -> bool:
        """Whether a change is in progress."""
        return self._clock() < self._active_until

    def note_activity(self) -> None:
        self._active_until = self._clock() + ACTIVE_SECONDS

    def is_prevented(self, namespace: Namespace, workload: Workload, pods: list[Metadata], cannot_start: str) -> bool:
        """Return whether the workload cannot be restarted, and report the reason on `pods`."""
        why = f"new pods would not start: {cannot_start}" if cannot_start else plan.unsupported(*workload)
        if why and pods:
            self.obstacles.report(namespace.name, workload, pods, why)
        return bool(why)

    def read(self, namespace: Namespace, workload: Workload, pods: list[Metadata]) -> Mapping[str, Any] | None:
        """Return the workload. If it is missing or forbidden, report that and return None, so that others proceed."""
        try:
            if (document := namespace.read(workload)) is not None:
                return document
        except ForbiddenError as error:
            if pods:
                self.obstacles.report_refusal(namespace.name, workload, pods, "it cannot be read", error)
            return None
        if pods:
            why = "it does not exist in the API group apps; delete its pods"
            self.obstacles.report(namespace.name, workload, pods, why)
        return None

    def replaceable(
        self, namespace: Namespace, workload: Workload, document: Mapping[str, Any], pods: list[Metadata]
    ) -> list[Metadata]:
        """Return the pods that a new template would replace, and report the others."""
        kept, why = not_replaced(workload[1], document["spec"], pods)
        if kept:
            self.obstacles.report(namespace.name, workload, kept, why)
        return plan.without(pods, kept)

    def report_unready(self, namespace: Namespace, workload: Workload, pods: list[Metadata]) -> None:
        """Say how to replace those of a StatefulSet's outdated `pods` that keep it from replacing any."""
        kind, _ = workload
        if kind != "StatefulSet" or not pods:
            return
        document = self.read(namespace, workload, pods)
        if document is None or not waits_for_unready_pods(kind, document["spec"]):
            return
        if rolling_update.available(kind, document) >= document["spec"].get("replicas", 1):
            return  # all its pods are Ready, so they need not be read
        outdated = {pod["uid"] for pod in pods}
        unready = [pod for pod, is_ready in namespace.readiness(workload) if pod["uid"] in outdated and not is_ready]
        why = "it waits for this pod to be Ready; if the pod needs the new value for that, delete it"
        for pod in unready[:MAX_PODS_PER_WORKLOAD]:
            command = delete_command(namespace.name, pod["name"])
            self.obstacles.report(namespace.name, workload, [pod], f"{why}: {command}")

    def restart(
        self,
        namespace: Namespace,
        workload: Workload,
        document: Mapping[str, Any],
        pods: Sequence[Metadata],
        paced: Set[SecretVersion],
        cause: str,
        changed: Set[SecretVersion] = frozenset(),
        *,
        urgent: bool = False,
    ) -> None:
        """Restart a workload unless it is too soon.

        `pods` get an Event if the restart fails. `paced` has the versions that may skip the pause, and `cause`
        completes the log line. `changed` has any other versions that the restart is for. An `urgent` restart skips
        the pause even during a rolling update.
        """
        (kind, name) = workload
        path = namespace.path(workload)
        now = self._clock()
        if why := self._reverts.obstacle(path, document, paced | changed):
            self.obstacles.report(namespace.name, workload, pods, why)
            return
        skips_pause = self.pauses.may_skip(path, paced) and (urgent or rolling_update.is_rolled_out(kind, document))
        if not skips_pause and not self.pauses.is_over(path, now):
            return
        moment = self._now()
        try:
            if not namespace.set_restarted_at(workload, document, moment):
                return
            outcome = f"is restarted, {cause}"
            self._reverts.record(path, document, paced | changed, moment)
            self.note_activity()
        except (ForbiddenError, UnavailableError) as error:
            # A namespace's policy or an unavailable webhook may reject the patch. That must not block other workloads.
            outcome = f"has to be restarted, {cause}: {error}"
            self.obstacles.write_events(namespace.name, workload, pods, str(error))
        if skips_pause:
            self.pauses.skip(path, now, paced)
        else:
            outcome += f"; the next restart is in {self.pauses.begin(path, now):.0f} s at the earliest"
        log.info("%s %s/%s %s", kind, namespace.name, name, outcome)

    def set_moment(
        self,
        namespace: Namespace,
        workload: Workload,
        document: Mapping[str, Any],
        pods: Sequence[Metadata],
        versions: Set[SecretVersion],
        moment: str | None,
    ) -> bool:
        """Set the annotation because of `versions`, without regard to the pause. Return whether that has succeeded.

        `pods` get an Event if it fails.
        """
        path = namespace.path(workload)
        if why := self._reverts.obstacle(path, document, versions):
            self.obstacles.report(namespace.name, workload, pods, why)
            return False
        try:
            if not namespace.set_restarted_at(workload, document, moment):
                return False
        except (ForbiddenError, UnavailableError) as error:
            self.obstacles.report_refusal(namespace.name, workload, pods, "it cannot be changed", error)
            return False
        self._reverts.record(path, document, versions, moment)
        return True

    def delete_unready(
        self, namespace: Namespace, receipts: Receipts, workload: Workload, pods: Sequence[Metadata]
    ) -> None:
        """Delete those of the pods with an undone version or an ended login that are not Ready, or report why not."""
        for pod in pods:
            name = pod["name"]
            try:
                if namespace.delete_if_unready(pod, receipts[name].serviceaccount):
                    log.info("pod %s/%s is deleted: it is not Ready with an unusable value", namespace.name, name)
            except ForbiddenError as error:
                self.obstacles.report_refusal(namespace.name, workload, [pod], CANNOT_DELETE, error)
            except UnavailableError as error:
                self.obstacles.report_refusal(namespace.name, workload, [pod], "this pod cannot be deleted", error)
