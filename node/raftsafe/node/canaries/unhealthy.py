"""Finds the pods and workloads that were unhealthy before they got the version on trial. Pure.

Their failures say nothing about the version. A workload is unhealthy if all pods of one of its templates are, because
its new pods would then fail with any value. For a Job or CronJob, the last run decides. A pod that was healthy
and gets the version while it runs counts even in such a workload.

A pod that is restarted for the version, and that lost its readiness only after the write, excuses nothing. Otherwise a
few seconds of trouble would take the one workload that can notice a wrong value out of the canary.
"""

from collections import defaultdict
from collections.abc import Sequence, Set
from typing import Final

from raftsafe.model.api import roles
from raftsafe.node.canaries.health import MIN_STARTUP_SECONDS, Listing
from raftsafe.node.kube.census import Pod
from raftsafe.node.store.canary import Skipped, admission_index
from raftsafe.node.store.records import Record

UNHEALTHY: Final = roles.UNHEALTHY
JOB_RETRY_MS: Final = 600_000
"""How long after a failure a Job may start another pod. Kubernetes backs off for up to six minutes."""


class AlreadyUnhealthy:
    """What one leader knows about the health of pods without the version. It begins with what the record has."""

    def __init__(self, skipped: Skipped) -> None:
        self.workloads = {workload for workload, reason in skipped if reason == UNHEALTHY}
        self._uids: set[str] = set()
        self._serving: set[str] = set()
        """The UIDs of the pods of the waves that were healthy without the version."""

    def includes(self, pod: Pod) -> bool:
        return pod.uid in self._uids or (pod.group in self.workloads and pod.uid not in self._serving)

    def acquit(self, pod: Pod) -> None:
        """Let a pod that is healthy with the version count again, and its workload too."""
        self._uids.discard(pod.uid)
        self.workloads.discard(pod.group)

    def update(self, record: Record, listing: Listing, holders: Set[str], failing: Set[str]) -> None:
        """Take in a pod list. `holders` have had the version, and the sidecars of `failing` report a problem (UIDs)."""
        assert record.trying is not None
        held = record.trying.held_first
        for name, pods in listing.by_workload().items():
            health = {pod.uid: _is_healthy(pod, listing.wall_ms, pod.uid in failing) for pod in pods}
            if False not in health.values() and not any(map(self.includes, pods)):
                continue
            if held is not None and held.workload == name:
                continue  # it was healthy enough to be chosen
            self._update_workload(record, name, pods, health, holders)

    def _update_workload(
        self, record: Record, name: str, pods: Sequence[Pod], health: dict[str, bool | None], recipients: Set[str]
    ) -> None:
        judged = [pod for pod in pods if health[pod.uid] is not None]
        has_recovered = any(health[pod.uid] and pod.uid in self._uids for pod in judged)
        self._update_pods(record, judged, health, recipients)
        without_version = [pod for pod in judged if pod.uid not in recipients and not may_have_version(record, pod)]
        if not without_version:
            return
        is_failing = self._is_failing(without_version, was_listed=(name, UNHEALTHY) in record.skipped, health=health)
        # Once pods have the version, the failing ones may only have been replaced. So it takes a recovery.
        has_recipient = not recipients.isdisjoint(health)
        if is_failing and not has_recipient:
            self.workloads.add(name)
        elif not is_failing and (has_recovered or not has_recipient):
            self.workloads.discard(name)

    def _update_pods(
        self, record: Record, pods: Sequence[Pod], health: dict[str, bool | None], recipients: Set[str]
    ) -> None:
        """Add the pods whose failure began before any pod had the version, and remove those that have recovered."""
        for pod in pods:
            if health[pod.uid]:
                if pod.uid not in recipients:
                    self._uids.discard(pod.uid)
                    if not (pod.restarts or pod.is_job or may_have_version(record, pod)):
                        self._serving.add(pod.uid)
            elif _was_unready_at(pod, record.written_ms):
                self._uids.add(pod.uid)
            elif not recipients:
                is_unrelated = not may_have_version(record, pod) and not _has_only_lost_readiness(pod)
                if is_unrelated:
                    self._uids.add(pod.uid)

    def _is_failing(self, pods: Sequence[Pod], *, was_listed: bool, health: dict[str, bool | None]) -> bool:
        """Return whether all pods of some template fail. If the record lists the workload, they have from the start."""
        if pods[0].is_job:
            pods = [max(pods, key=lambda pod: pod.created_ms)]
        by_revision = defaultdict(list)
        for pod in pods:
            by_revision[pod.revision].append(not health[pod.uid] and (was_listed or pod.uid in self._uids))
        return any(map(all, by_revision.values()))


def failing_workloads(pods: Sequence[Pod], wall_ms: int) -> set[str]:
    """Return the workloads that a canary which began now would find unhealthy, by the status of their pods."""
    by_template = defaultdict(set)
    for pod in pods:
        by_template[pod.group, pod.revision].add(_is_healthy(pod, wall_ms, reports_problem=False))
    return {workload for (workload, _), health in by_template.items() if False in health and True not in health}


def _is_healthy(pod: Pod, wall_ms: int, reports_problem: bool) -> bool | None:
    """Return whether a pod is healthy, or None if it shows nothing about its workload, as while it starts."""
    status = pod.status
    if status is None or not pod.scheduled:
        return None
    if status.succeeded:
        return True
    has_crashed_while_held = status.has_hold and status.is_sidecar_down and status.crashes > 0
    if status.is_held or has_crashed_while_held:
        return None  # it has some value on trial, perhaps of an earlier canary, which its replacement will not get
    is_over = status.finished and pod.kind != "CronJob" and wall_ms - status.crashed_ms > JOB_RETRY_MS
    is_young = wall_ms - pod.created_ms < 1000 * max(MIN_STARTUP_SECONDS, status.allowed_startup_seconds)
    if is_over or status.is_disrupted or (status.is_starting and is_young):
        return None
    return status.is_stable(wall_ms) and not reports_problem


def _was_unready_at(pod: Pod, at_ms: int) -> bool:
    """Return whether the pod has not been Ready since before a time. Kubernetes' timestamps have whole seconds."""
    status = pod.status
    if status is None or status.ready:
        return False
    return pod.created_ms <= at_ms if status.is_starting else status.ready_changed_ms + 1000 <= at_ms


def _has_only_lost_readiness(pod: Pod) -> bool:
    """Return whether a pod that is restarted for new versions was Ready before, and is in no crash loop."""
    status = pod.status
    if status is None or not pod.restarts or pod.is_job:
        return False
    return not (status.ready or status.is_starting or status.looping_until_ms)


def may_have_version(record: Record, pod: Pod) -> bool:
    """Return whether the canary has admitted the pod, even if no node has reported that it has the version."""
    assert record.trying is not None
    if pod.restarts:
        return pod.created_ms > record.written_ms and record.trying.account_index(pod.account) > 0
    return admission_index(record.name, record.trying, pod.full_name) > 0
