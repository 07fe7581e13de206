"""Decides which of the failures that sidecars report count against the version on trial. Pure."""

from collections.abc import Iterable, Sequence

from raftsafe.node.canaries.health import Listing, PodHealth
from raftsafe.node.canaries.report import MAX_REPORTED_PODS, CanaryReport, Failure, WaitingPod
from raftsafe.node.kube.census import Pod


class ReportedFailures:
    """What one leader knows about the failures with one version. Times are monotonic seconds."""

    def __init__(self, health: PodHealth) -> None:
        self._health = health
        self._excused_pods: dict[str, str] = {}
        """The UID of each excused pod, by namespace/name. It stays after a deletion, because reports name it longer."""
        self._failing_since: dict[str, float] = {}
        """When each pod that reports a failure began to, by namespace/name."""

    @property
    def excused_uids(self) -> frozenset[str]:
        return frozenset(self._excused_pods.values())

    def update(self, reports: Iterable[CanaryReport], now: float) -> None:
        """Take in the current reports, and forget the pods that have recovered."""
        failing = (failure.pod for report in reports for failure in report.failures)
        self._failing_since = {pod: self._failing_since.get(pod, now) for pod in failing}

    def set_excused(self, pod: Pod, is_excused: bool) -> None:
        """Note whether the canary neither fails for a pod nor waits for it."""
        if is_excused:
            self._excused_pods[pod.full_name] = pod.uid
        else:
            self._excused_pods.pop(pod.full_name, None)

    def any_newer_than(self, listing: Listing) -> bool:
        """Return whether a failure began after this list, which then cannot show that its pod is only shutting down."""
        return any(since > listing.began for since in self._failing_since.values())

    def weigh(self, report: CanaryReport, unawaited_pods: Sequence[Pod], now: float) -> CanaryReport:
        """Return a copy of the report without the failures that say nothing about the version.

        A pod of a wave that is only unreachable while it starts counts as waiting instead.
        """
        report = self._without_excused(report, unawaited_pods)
        if not report.failures:
            return report
        for failure in report.failures:
            if not self._is_explained(failure, now):
                return report._replace(failure_message=failure.message)
        starting = [WaitingPod(failure.pod, "starting") for failure in report.failures if failure.in_wave]
        return report._replace(
            failure_message="",
            waiting_count=report.waiting_count + len(starting),
            oldest_waiting=starting[0] if starting else report.oldest_waiting,
        )

    def _is_explained(self, failure: Failure, now: float) -> bool:
        """Return whether an application fails only because it is starting or shutting down."""
        if self._health.is_warming_up(failure.pod, now):
            return True
        is_starting = failure.is_unreachable and self._health.may_be_starting(failure.pod, now)
        return is_starting or self._health.may_be_shutting_down(failure.pod, self._failing_since.get(failure.pod, now))

    def _without_excused(self, report: CanaryReport, unawaited_pods: Sequence[Pod]) -> CanaryReport:
        """Return a copy of the report in which no excused pod fails, and only awaited pods are waited for."""
        if 0 < len(report.failures) < MAX_REPORTED_PODS:  # a full list may hide the failure of another pod
            failures = tuple(failure for failure in report.failures if failure.pod not in self._excused_pods)
            report = report._replace(failures=failures, failure_message="")
        unawaited = {pod.full_name for pod in unawaited_pods} if report.waiting_pods else set()
        waiting = report.waiting_count - sum(
            pod in self._excused_pods or pod in unawaited for pod in report.waiting_pods
        )
        if unawaited and unawaited.issuperset(report.waiting_pods):  # bystanders could also fill the whole list
            waiting = 0
        return report._replace(waiting_count=waiting, oldest_waiting=report.oldest_waiting if waiting else None)
