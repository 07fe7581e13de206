"""Decides the next step of a canary from the reports of the nodes and the status of the pods. Pure.

The waves (progress.py) come first, and then the startup stage (startup.py). health.py judges the pods of both.

The version is *tried* once a wave or a workload has passed with a pod that proves something (node/model/evidence.py),
and that reads a field which the version changes (readers.py). Any other pod can still fail the canary.
A pod that was already unhealthy (unhealthy.py) is *excused* if another can try the version: the canary neither fails
for it nor waits for it. A running pod without a connection holds the canary (cut_off.py). Another team's pod that does
not name the secret cannot (_bystanders.py). A paused canary stops at its first pods (_pause.py).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from dataclasses import replace
from typing import Final

from node.canaries._bystanders import UNNAMED, Bystanders
from node.canaries._pause import PausedWave
from node.canaries._suspects import Suspects
from node.canaries.cut_off import CUT_OFF, CutOffPods
from node.canaries.health import HolderState, Listing, PodHealth, facts_of
from node.canaries.progress import Admission, CanaryProgress, Rollback
from node.canaries.readers import Readers
from node.canaries.replicas import Replicas
from node.canaries.report import MAX_REPORTED_PODS, CanaryReport, Failure, WaitingPod
from node.canaries.startup import StartupStage, WorkloadStep, needs_restart, restartable_workloads
from node.canaries.unhealthy import UNHEALTHY, AlreadyUnhealthy
from node.canaries.updates import Phase
from node.model.answers import CanaryWorkload, Pause
from node.model.evidence import SLOW_PROBES, proof_of
from node.model.field_changes import FieldChanges
from node.rotations.census import Pod
from node.store.canary import MAX_SKIPPED, Skipped, Wave
from node.store.records import Record
from sidecar.wire.reasons import is_absence

FIRST_LIST_SECONDS: Final = 3.0
"""How long the choice of the first pod waits for the first list of pods."""
_BEFORE_NEW_PODS: Final = (Phase.NOT_RESTARTED, Phase.NOT_EVICTED, Phase.UPDATING)

Step = Admission | WorkloadStep | Rollback


def _unscheduled_readers(secret: str, listing: Listing) -> set[str]:
    """Return the workloads that would try the version in a wave, but have no pod on a Kubernetes node."""
    waiting = {pod.group for pod in listing.pods if not pod.scheduled and proof_of(facts_of(secret, pod)).tries}
    return waiting.difference(pod.group for pod in listing.pods if pod.scheduled)


class Trial:
    """Combines the waves, the pods' health and the startup stage for one secret, on one leader. Times are monotonic
    seconds.
    """

    candidates: set[str]
    """The service accounts whose new pods could try the version."""

    def __init__(self) -> None:
        self._progress = CanaryProgress()
        self._begin_version(0, (), 0.0)

    def _begin_version(self, put_index: int, skipped: Skipped, now: float) -> None:
        """Forget what was observed of the previous version. `put_index` is the log index of the write on trial."""
        self._put_index = put_index
        self._began = now
        self._health = PodHealth()
        self._startup = StartupStage()
        self._unhealthy = AlreadyUnhealthy(skipped)
        self._cut_off = CutOffPods()
        self._bystanders = Bystanders()
        self._suspects = Suspects()
        self._unawaited: list[Pod] = []
        """The bystanders that the canary does not wait for."""
        self._tried = self._excuses = False
        self._excused_pods: dict[str, str] = {}
        """The UID of each excused pod, by namespace/name. It stays after a deletion, because reports name it longer."""
        self._failing_since: dict[str, float] = {}
        """When each pod that reports a failure began to, by namespace/name."""
        self._pause: tuple[int, Sequence[Pod], Pause] | None = None
        """The log index of the secret's last change, its pods, and where the pause stood, at the last decision."""
        self.candidates = set()

    def decide(
        self,
        record: Record,
        by_node: Mapping[str, CanaryReport | None],
        pods: Listing,
        now: float,
        *,
        restarts: bool,
        together: bool = False,
        replicas: Mapping[str, Replicas] | None = None,
        connected: Set[bytes] | None = None,
        changes: FieldChanges | None = None,
    ) -> Step | None:
        """Return the next step of the canary, or None to wait. A failure comes first, and the startup stage comes last.

        `by_node` has each store node's report, or None. `restarts` is whether the storage level allows the startup
        stage, and `together` whether it allows admitting all service accounts. `replicas` is None unless it allows
        first pods. `connected` has the digests of the connected pods, if they are known.

        Without `changes`, every pod counts as reading what the version changes.
        """
        canary = record.trying
        assert canary is not None
        if canary.index != self._put_index:
            self._begin_version(canary.index, record.skipped, now)
        if self._pause is not None and not canary.is_paused:
            self._pause = None
            self._startup.restart_timers()
        self._tried |= canary.tried
        self._readers = Readers(record, changes or FieldChanges())
        reports = [report for report in by_node.values() if report is not None and report.index == record.index]
        is_complete = len(reports) == len(by_node)
        self._cut_off.update(record.name, pods, connected if is_complete else None, now)
        self._judge_pods(record, reports, pods, now, is_complete)
        if is_complete and restarts and needs_restart(record):
            self._follow_restarts(record, reports, pods, replicas, now)
        self._follow_bystanders(record, pods, now)
        if pods.is_pending and self._unhealthy.workloads:
            return None  # a new leader cannot tell yet whose failures count
        step = self._decide_waves(record, by_node, pods, now)
        if isinstance(step, Rollback):
            return step
        if self._health.failure:
            return Rollback(self._health.failure)
        if canary.is_paused:
            return self._advance_paused(record, reports, pods, step, now, is_complete=is_complete)
        return self._advance(record, reports, pods, step, now, is_complete=is_complete, together=together)

    def _advance_paused(
        self,
        record: Record,
        reports: Sequence[CanaryReport],
        pods: Listing,
        step: Admission | None,
        now: float,
        *,
        is_complete: bool,
    ) -> Step | None:
        """Do `_advance` for a paused canary, and note at which pods it stands."""
        canary = record.trying
        assert canary is not None
        self._pause = record.index, (), Pause(pods=(), complete=False)
        if not is_complete or pods.is_pending or self._awaits_list(pods, now):
            return None
        wave = self._paused_wave(record, pods)
        excused = self._excused_workloads
        if not pods.error and (first := self._startup.advance_first_pods(canary, excused, now)):
            return self._with_findings(record, pods, first)
        if step is not None and step.pod and wave.may_admit(step.pod, self._progress):
            return self._with_findings(record, pods, step)
        # Without a list of pods, nothing is known about those that read the secret only at startup.
        expects_pod = bool(pods.error and self.candidates)
        expects_pod |= self._startup.expects_first_pod(canary, excused, has_wave_pod=wave.has_trying_pod)
        ready = wave.ready_pods(reports, self._health)
        is_wave_done = canary.first in ready or (step is not None and not wave.awaits_pod(reports, self._progress))
        self._pause = record.index, pods.pods, Pause(pods=ready, complete=is_wave_done and not expects_pod)
        return None if step is None else self._after_paused_wave(record, reports, pods, wave)

    def _after_paused_wave(
        self, record: Record, reports: Sequence[CanaryReport], pods: Listing, wave: PausedWave
    ) -> Step | None:
        """Ask for more first pods, or else record that the version has been tried, for a promotion or a new leader."""
        canary = record.trying
        excused = self._excused_workloads
        assert canary is not None
        if any(report.admitted_count for report in reports):
            self._take_proof(record, reports, pods)
        step = None if pods.error else self._startup.next_paused_step(canary, excused, has_wave_pod=wave.has_trying_pod)
        if step is None and self._tried != canary.tried:
            step = WorkloadStep(Admission(canary.wave), canary.first_pods)
        return self._with_findings(record, pods, step)

    def _paused_wave(self, record: Record, pods: Listing) -> PausedWave:
        able = {pod.uid for pod in pods.pods if self._readers.gets_change(pod) and self._can_try(record, pod)}
        return PausedWave(record, pods, self._readers, able)

    def pause(self, record: Record, secrets_of: Callable[[Pod], Iterable[Record]]) -> Pause | None:
        """Return the pods at which the canary is paused, or None unless that is known for its present state."""
        index, pods, pause = self._pause or (0, (), None)
        if pause is None or index != record.index:
            return None
        ready = (pod for pod in pods if pod.full_name in pause.pods)
        suspects = {pod.full_name: "; ".join(self._suspects.describe(record, pod, secrets_of(pod))) for pod in ready}
        return Pause(pods=pause.pods, complete=pause.complete, suspects=suspects)

    def _advance(
        self,
        record: Record,
        reports: Sequence[CanaryReport],
        pods: Listing,
        step: Admission | None,
        now: float,
        *,
        is_complete: bool,
        together: bool,
    ) -> Step | None:
        """Return the next step of a canary in which no pod has failed. `step` is that of the waves."""
        canary = record.trying
        assert canary is not None
        # A new pod waits only briefly for its admission, so that does not wait for the waves.
        is_current = is_complete and not (pods.is_pending or pods.error or self._awaits_list(pods, now))
        first = self._startup.advance_first_pods(canary, self._excused_workloads, now) if is_current else None
        if self._cut_off.hold(first):
            return self._with_findings(record, pods, first)
        if step is None or self._awaits_list(pods, now):
            return None
        if any(report.admitted_count for report in reports):  # so the step follows a healthy wave
            self._take_proof(record, reports, pods)
        if step.wave != Wave.OVER:
            return self._with_findings(record, pods, step)
        return self._with_findings(record, pods, self._cut_off.hold(self._decide_startup(record, pods, now, together)))

    def _decide_waves(
        self, record: Record, by_node: Mapping[str, CanaryReport | None], pods: Listing, now: float
    ) -> Admission | Rollback | None:
        by_node = {node: report and self._weigh_failures(report, now) for node, report in by_node.items()}
        evidence = self._health.evidence(now, {pod.uid for pod in self._unawaited})
        # Like a deleted pod, a cut-off bystander neither blames the version nor keeps its place in the wave.
        evidence = evidence._replace(disrupted=evidence.disrupted | {pod.full_name for pod in self._cut_off.bystanders})
        if record.trying is not None and record.trying.wave == Wave.ONE_POD:
            # If the first pod read no changed field, several that do would get the version together.
            others = {pod.full_name for pod in pods.pods if not self._readers.includes(pod)}
            if any(self._can_try(record, pod) and not pod.restarts for pod in self._bystanders.others):
                others.update(pod.full_name for pod in self._bystanders.pods)
            if record.trying.is_paused:
                others |= self._paused_wave(record, pods).spared
            evidence = evidence._replace(not_ready=evidence.not_ready | others)
        step = self._progress.decide(record, by_node, now, evidence)
        return None if self._cut_off.holds_waves(record, list(filter(None, by_node.values()))) else step

    def with_suspects(
        self, record: Record, undo: Rollback, pods: Listing, secrets_of: Callable[[Pod], Iterable[Record]]
    ) -> Rollback:
        """Add the other suspects to an undo. Its reason begins with the pod that has failed, if there is one."""
        blamed = undo.why.partition(" ")[0].rstrip(":,")
        if (pod := next((pod for pod in pods.pods if pod.full_name == blamed), None)) is None:
            return undo
        return Rollback("; ".join([undo.why, *self._suspects.describe(record, pod, secrets_of(pod))]))

    def waiting(self, record: Record) -> list[CanaryWorkload]:
        """Return the first few workloads that the canary waited for at the last decision."""
        canary = record.trying
        if canary is None or canary.index != self._put_index:
            return []
        remaining = self._health.remaining_seconds()
        phases = {name: Phase.OBSERVED if seconds else Phase.STARTING for name, seconds in remaining.items()}
        unfinished = self._startup.unfinished(self._excused_workloads)
        for name, update in self._startup.updates.items():
            is_last_hope = not (unfinished or self._tried) and update.skipped_as
            if is_last_hope or (name in unfinished and canary.restarts(update.account)):
                phases[name] = update.phase
        phases |= self._startup.waiting_for(canary)
        blocking = self._startup.blocking_pods(canary)
        phases |= {name: Phase.STALLED for name in blocking if phases.get(name) in _BEFORE_NEW_PODS}
        reasons = {name: phase.value for name, phase in phases.items()}
        reasons |= {name: SLOW_PROBES for name in self._health.slow_workloads() if phases.get(name) is Phase.OBSERVED}
        reasons |= {pod.group: CUT_OFF for pod in self._cut_off.lasting}
        return [
            CanaryWorkload(
                workload=name, reason=reason, seconds=remaining.get(name, 0), blocking_pods=blocking.get(name, ())
            )
            for name, reason in sorted(reasons.items())[:MAX_SKIPPED]
        ]

    @property
    def _excused_workloads(self) -> set[str]:
        return self._unhealthy.workloads if self._excuses else set()

    def _awaits_list(self, pods: Listing, now: float) -> bool:
        """Return whether the next step needs the first pod list, or one that can explain a reported failure."""
        if pods.is_pending and now - self._began < FIRST_LIST_SECONDS:
            return True
        return not pods.error and any(since > pods.began for since in self._failing_since.values())

    def _judge_pods(
        self, record: Record, reports: Sequence[CanaryReport], pods: Listing, now: float, is_complete: bool
    ) -> None:
        """Find out which pods are excused, and judge the others. `is_complete` means that every node has reported."""
        failures = (failure.pod for report in reports for failure in report.failures)
        self._failing_since = {pod: self._failing_since.get(pod, now) for pod in failures}
        holders = [holder for report in reports for holder in report.holders]
        if is_complete:
            self._find_unhealthy(record, reports, pods)
        self._suspects.update(record, pods, self._unhealthy.workloads)
        readers = list(filter(self._readers.includes, pods.pods))
        self._excuses = self._tried or any(self._can_try(record, pod) for pod in readers or pods.pods)
        for pod in pods.pods:
            if self._excuses and self._unhealthy.includes(pod):
                self._excused_pods[pod.full_name] = pod.uid
            else:
                self._excused_pods.pop(pod.full_name, None)
        self._health.update(record, holders, pods, now, frozenset(self._excused_pods.values()))
        for pod in self._health.started_well():
            proof = proof_of(facts_of(record.name, pod)._replace(started_with_value=True))
            self._tried |= proof.tries and self._readers.includes(pod)
            self._unhealthy.acquit(pod)

    def _find_unhealthy(self, record: Record, reports: Sequence[CanaryReport], pods: Listing) -> None:
        """Note the pods that are unhealthy without the version. One that only waits for a new field is not."""
        failing = {uid for report in reports for uid in report.failing}
        with_version = self._health.holders | {holder.uid for report in reports for holder in report.holders}
        judged = [pod for pod in pods.pods if pod.uid in with_version or not self._readers.waits_for_field(pod)]
        self._unhealthy.update(record, pods._replace(pods=judged), with_version, failing)

    def _can_try(self, record: Record, pod: Pod) -> bool:
        """Return whether the pod was healthy, and it or its replacement is expected to try the version."""
        if self._unhealthy.includes(pod):
            return False
        if update := self._startup.updates.get(pod.group):
            return not update.skipped_as
        if pod.restarts:  # a new leader does not know yet which workloads take part
            return not self._startup.updates and bool(record.trying and record.trying.has_restarts)
        return pod.scheduled and proof_of(facts_of(record.name, pod)).tries

    def _follow_restarts(
        self,
        record: Record,
        reports: Sequence[CanaryReport],
        pods: Listing,
        replicas: Mapping[str, Replicas] | None,
        now: float,
    ) -> None:
        self.candidates = {account for report in reports for account in report.candidates}
        if not pods.error:
            workloads = restartable_workloads(record.name, reports, pods, {pod.uid for pod in self._cut_off.lasting})
            self._startup.follow(record, workloads, self._health, pods, now)
            if replicas is not None:
                self._startup.follow_replicas(replicas, reports, self._health, pods, self._readers)

    def _follow_bystanders(self, record: Record, pods: Listing, now: float) -> None:
        self._bystanders = Bystanders(record.name, pods.pods)
        are_awaited = self._bystanders.are_awaited(
            now - self._began, self._tried, lambda pod: self._can_try(record, pod)
        )
        self._unawaited = self._cut_off.bystanders if are_awaited else self._bystanders.pods
        self._startup.set_bystanders(self._bystanders.workloads, are_awaited=are_awaited)

    def _take_proof(self, record: Record, reports: Sequence[CanaryReport], pods: Listing) -> None:
        """Note whether a pod of the wave that has just passed was notified of the version, or passed `verify`.

        A pod's spec stands in for a sidecar or a node before 0.5.0. A pod that is not Ready proves nothing.
        """
        proving = {pod for report in reports for pod in report.proving}
        confirmed = {holder.uid for report in reports for holder in report.holders if holder.confirmed}
        for pod in pods.pods:
            if pod.status is not None and not (pod.status.is_stable(pods.wall_ms) and pod.status.is_up):
                proving.discard(pod.full_name)
            elif pod.full_name in proving or (pod.uid in confirmed and proof_of(facts_of(record.name, pod)).tries):
                proving.add(pod.full_name)
                self._unhealthy.acquit(pod)
        listed = {pod.full_name: pod for pod in pods.pods}
        self._tried |= any(self._readers.includes(listed.get(name)) for name in proving)

    def _decide_startup(self, record: Record, pods: Listing, now: float, together: bool) -> Step | None:
        """Return the next step after the waves."""
        canary = record.trying
        assert canary is not None
        if not (canary.has_restarts or self.candidates or self._startup.updates):
            return Admission(Wave.OVER)
        if pods.is_pending:
            return None
        needs_no_proof = self._tried or self._restarts_no_reader()
        return self._startup.next_step(
            canary, self._excused_workloads, pods.error, now, tried=needs_no_proof, together=together
        )

    def _restarts_no_reader(self) -> bool:
        """Return whether the startup stage has pods, but none whose replacement could prove the version."""
        updates = self._startup.updates.values()
        pods = [pod for update in updates if update.phase is not Phase.PAUSED for pod in update.pods]
        return bool(pods) and not any(map(self._readers.includes, pods))

    def _with_findings(self, record: Record, pods: Listing, step: Step | None) -> Step | None:
        """Add to an admission what the next leader and the user must know.

        While workloads restart, a change in that is committed by itself, because safe-control acts on it.
        """
        canary = record.trying
        assert canary is not None
        if isinstance(step, WorkloadStep):
            return replace(step, admission=self._annotated(record, pods, step.admission))
        if step is None and canary.restart_stage and self._startup.updates:
            news = self._annotated(record, pods, Admission(canary.wave, restart_stage=canary.restart_stage))
            return news if (news.skipped, news.tried) != (record.skipped, canary.tried) else None
        return self._annotated(record, pods, step) if isinstance(step, Admission) else step

    def _annotated(self, record: Record, pods: Listing, step: Admission) -> Admission:
        reasons = self._startup.skipped(record)
        reasons |= dict.fromkeys(_unscheduled_readers(record.name, pods), Phase.PENDING.value)
        reasons |= dict.fromkeys(self._unhealthy.workloads, UNHEALTHY)
        if step.wave == Wave.OVER:
            reasons |= self._readers.unread(pods)
            reasons = dict.fromkeys(self._skipped_bystanders(), UNNAMED) | reasons
            reasons = dict.fromkeys(self._health.unprobed_workloads(), SLOW_PROBES) | reasons
        # Any number of bystanders must not displace the other entries.
        kept = sorted(reasons.items(), key=lambda entry: (entry[1] == UNNAMED, entry))[:MAX_SKIPPED]
        skipped = tuple(sorted(kept))
        return step._replace(untried=step.wave == Wave.OVER and not self._tried, tried=self._tried, skipped=skipped)

    def _skipped_bystanders(self) -> set[str]:
        """Return the workloads that were not waited for, unless one of their pods was seen healthy with the version."""
        healthy = (pod for pod in self._bystanders.pods if self._health.states.get(pod.uid) is HolderState.HEALTHY)
        return {pod.group for pod in self._unawaited}.difference(pod.group for pod in healthy)

    def _weigh_failures(self, report: CanaryReport, now: float) -> CanaryReport:
        """Return a copy of the report without the failures that say nothing about the version.

        A pod of a wave that is only unreachable while it starts counts as waiting instead.
        """
        report = self._without_excused(report)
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
        is_starting = is_absence(failure.why) and self._health.may_be_starting(failure.pod, now)
        return is_starting or self._health.may_be_shutting_down(failure.pod, self._failing_since.get(failure.pod, now))

    def _without_excused(self, report: CanaryReport) -> CanaryReport:
        """Return a copy of the report in which no excused pod fails, and only awaited pods are waited for."""
        if 0 < len(report.failures) < MAX_REPORTED_PODS:  # a full list may hide the failure of another pod
            failures = tuple(failure for failure in report.failures if failure.pod not in self._excused_pods)
            report = report._replace(failures=failures, failure_message="")
        unawaited = {pod.full_name for pod in self._unawaited} if report.waiting_pods else set()
        waiting = report.waiting_count - sum(
            pod in self._excused_pods or pod in unawaited for pod in report.waiting_pods
        )
        if unawaited and unawaited.issuperset(report.waiting_pods):  # bystanders could also fill the whole list
            waiting = 0
        return report._replace(waiting_count=waiting, oldest_waiting=report.oldest_waiting if waiting else None)
