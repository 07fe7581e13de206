"""Decides the next step of a canary from the reports of the nodes and the status of the pods. Pure.

Each decision takes in what was seen (seen.py), undoes the version if a pod has failed, and otherwise advances through
the stages of stage.py. model/api/roles.py decides which workload takes part in which, and health.py judges the pods.

The version is *tried* once a wave or a workload has passed with a pod that proves something (model/api/evidence.py),
and that reads a field which the version changes (readers.py). Any other pod can still fail the canary.
A pod that was already unhealthy (unhealthy.py) is *excused* if another can try the version: the canary neither fails
for it nor waits for it. A running pod without a connection delays the canary (cut_off.py). Another team's pod that does
not name the secret cannot (bystanders.py).
"""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Final

from raftsafe.model.api.answers import CanaryWorkload, Pause
from raftsafe.model.api.evidence import SLOW_PROBES, proof_of
from raftsafe.model.api.roles import CHECK_FAILS
from raftsafe.model.field_changes import FieldChanges
from raftsafe.node.canaries import waiting as waiting_reasons
from raftsafe.node.canaries.bystanders import UNNAMED, Bystanders
from raftsafe.node.canaries.cut_off import CutOffPods
from raftsafe.node.canaries.failures import ReportedFailures
from raftsafe.node.canaries.health import Listing, PodHealth, RecipientState, facts_of
from raftsafe.node.canaries.holds import HoldStage, must_guard_waves, with_hold
from raftsafe.node.canaries.pause import PausedWave, PauseStatus
from raftsafe.node.canaries.progress import Admission, CanaryProgress, Rollback
from raftsafe.node.canaries.readers import Readers
from raftsafe.node.canaries.seen import Seen
from raftsafe.node.canaries.stage import Stage
from raftsafe.node.canaries.startup import StartupStage, WorkloadStep, needs_restart, restartable_workloads
from raftsafe.node.canaries.suspects import Suspects
from raftsafe.node.canaries.undo import Undo
from raftsafe.node.canaries.unhealthy import UNHEALTHY, AlreadyUnhealthy
from raftsafe.node.canaries.updates import Phase
from raftsafe.node.kube.census import Pod
from raftsafe.node.store.canary import MAX_SKIPPED, Skipped, Wave
from raftsafe.node.store.records import Record

FIRST_LIST_SECONDS: Final = 3.0
"""How long the choice of the first pod waits for the first list of pods."""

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
    has_hold: bool
    """Whether the last step is to set `Canary.has_hold`."""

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
        self._hold = HoldStage(self._startup, self._cut_off, now)
        self._bystanders = Bystanders()
        self._suspects = Suspects()
        self._unawaited: list[Pod] = []
        """The bystanders that the canary does not wait for."""
        self._tried = False
        self._excuses = False
        """Whether pods that were already unhealthy are excused, because another pod can try the version."""
        self._useless_checks = {workload for workload, reason in skipped if reason == CHECK_FAILS}
        """The workloads that are excused because of their check."""
        self._failures = ReportedFailures(self._health)
        self._pause: PauseStatus | None = None
        """Where the pause stood at the last decision, or None if the canary was not paused."""
        self._other_secrets: dict[str, str] = {}
        """The secret whose canary comes first in a workload, by workload."""
        self.candidates = set()
        self.has_hold = False

    def next_step(self, seen: Seen) -> Admission | WorkloadStep | Undo | None:
        """Return the next step of the canary, or None to wait. A failure comes first, in every stage."""
        self._take_in(seen)
        if seen.listing.is_pending and self._unhealthy.workloads:
            return None  # a new leader cannot tell yet whose failures count
        wave_step = self._decide_waves(seen)
        if isinstance(wave_step, Undo):
            return self._after_failure(seen, wave_step)
        if self._health.failure:
            return self._after_failure(seen, Undo(self._health.failure, self._health.failed_pod))
        step = self._advance(seen, wave_step)
        if isinstance(step, Rollback):
            return Undo(step.why)  # the startup stage gives up on a workload, and blames no pod
        self.has_hold |= must_guard_waves(seen, step)
        return step

    def _after_failure(self, seen: Seen, undo: Undo) -> WorkloadStep | Undo:
        step = self._hold.instead_of(undo, seen)
        if step is None:
            return with_hold(undo, seen)
        self._health.forget_failure()
        return replace(step, admission=self._annotated(seen.record, seen.listing, step.admission))

    def _take_in(self, seen: Seen) -> None:
        """Bring all that this leader remembers up to date. This decides nothing."""
        record = seen.record
        canary = seen.canary
        if canary.index != self._put_index:
            self._begin_version(canary.index, record.skipped, seen.now)
        was_resumed = self._pause is not None and not canary.is_paused
        if was_resumed:
            self._pause = None
            self._startup.restart_timers()
        self._tried |= canary.tried
        self.has_hold = False
        self._hold.update(seen)
        self._other_secrets = waiting_reasons.other_secrets(seen)
        self._readers = Readers(record, seen.changes or FieldChanges())
        connected = seen.connected if seen.all_reported else None
        self._cut_off.update(record.name, seen.listing, connected, seen.now)
        self._judge_pods(seen)
        if seen.all_reported and needs_restart(record):
            self._follow_restarts(seen)
        self._follow_bystanders(seen)
        if seen.all_reported and self._startup.updates:
            self._startup.follow_checks(seen.holds.checks)
            self._useless_checks = self._startup.with_useless_check(
                canary, self._unhealthy.workloads, self._useless_checks
            )

    def _advance(self, seen: Seen, wave_step: Admission | None) -> Step | None:
        """Return the next step of a canary in which no pod has failed.

        `wave_step` is what the waves would do next. It is None while the present wave has not passed.
        """
        if seen.canary.is_paused:
            # Any step changes the pods that have the version, so they are named only when no step is due.
            self._pause = PauseStatus(seen.record.index)
        # A new pod waits only briefly for its admission, so that comes first in every stage.
        first_pod_step = self._advance_first_pods(seen)
        if first_pod_step is not None:
            return self._with_findings(seen.record, seen.listing, first_pod_step)
        if self._awaits_list(seen):
            return None
        return self._decide_in(self._stage(seen, wave_step), seen, wave_step)

    def _stage(self, seen: Seen, wave_step: Admission | None) -> Stage:
        if self._hold.awaits_held_pod(seen, self._unable_to_hold):
            return Stage.HELD_POD
        if seen.canary.is_paused:
            return Stage.PAUSE
        if wave_step is None or wave_step.wave != Wave.OVER:
            return Stage.WAVES
        return Stage.STARTUP

    def _decide_in(self, stage: Stage, seen: Seen, wave_step: Admission | None) -> Step | None:
        if stage is Stage.HELD_POD:
            hold_step = self._hold.next_step(seen, self._unable_to_hold)
            self.has_hold = True
            return self._with_findings(seen.record, seen.listing, hold_step)
        if stage is Stage.PAUSE:
            return self._decide_pause(seen, wave_step)
        if wave_step is None:
            return None
        self._take_proof(seen)
        if stage is Stage.WAVES:
            return self._with_findings(seen.record, seen.listing, wave_step)
        startup_step = self._decide_startup(seen.record, seen.listing, seen.now)
        return self._with_findings(seen.record, seen.listing, self._cut_off.unless_delayed(startup_step))

    def _advance_first_pods(self, seen: Seen) -> WorkloadStep | Rollback | None:
        """Return the next step of the first pods that have been asked for. It needs current knowledge of all pods."""
        if not seen.all_reported or seen.listing.is_pending or seen.listing.error or self._awaits_list(seen):
            return None
        step = self._startup.advance_first_pods(seen.canary, self._excused_workloads, seen.now)
        return self._cut_off.unless_delayed(step)

    def _decide_pause(self, seen: Seen, wave_step: Admission | None) -> Step | None:
        """Return the next step of the pause, which brings the version to single pods and never to a later wave."""
        if not seen.all_reported or seen.listing.is_pending:
            return None  # a pod that is not known yet may have the version already
        wave = self._paused_wave(seen)
        if wave_step is not None and wave.allows(wave_step):
            return self._with_findings(seen.record, seen.listing, wave_step)
        expects_first_pod = self._expects_first_pod(seen, wave)
        self._pause = wave.status(self._health, has_ended=wave_step is not None, expects_first_pod=expects_first_pod)
        if wave_step is None:
            return None

        self._take_proof(seen)
        return self._with_findings(seen.record, seen.listing, self._reach_other_workloads(seen, wave))

    def _reach_other_workloads(self, seen: Seen, wave: PausedWave) -> WorkloadStep | None:
        """Return the step that a pause takes in place of the second wave: to one pod of each other workload."""
        canary = seen.canary
        wave_pods = wave.widened()
        if wave_pods is not None:
            return WorkloadStep(Admission(canary.wave), wave_pods=wave_pods)
        if not seen.listing.error:
            step = self._startup.next_paused_step(
                canary, self._excused_workloads, has_wave_pod=wave.has_trying_pod, web_server=wave.web_server
            )
            if step is not None:
                return step
        if self._tried != canary.tried:
            # This step admits no pod. It stores that the version was tried, for a promotion or a new leader.
            return WorkloadStep(Admission(canary.wave), canary.first_pods)
        return None

    def _expects_first_pod(self, seen: Seen, wave: PausedWave) -> bool:
        if seen.listing.error and self.candidates:
            return True  # some pods read the secret at startup, and without a list nothing is known about them
        return self._startup.expects_first_pod(
            seen.canary, self._excused_workloads, has_wave_pod=wave.has_trying_pod, web_server=wave.web_server
        )

    def _paused_wave(self, seen: Seen) -> PausedWave:
        affected = filter(self._readers.gets_change, seen.listing.pods)
        able = {pod.uid for pod in affected if self._can_try(seen.record, pod)}
        return PausedWave(seen, self._progress, self._readers, able)

    def _decide_waves(self, seen: Seen) -> Admission | Undo | None:
        """Return what the waves would do next, judging only by the failures that count."""
        weighed = {
            node: self._failures.weigh(report, self._unawaited, seen.now)
            for node, report in seen.by_node.items()
            if report is not None
        }
        by_node = {node: weighed.get(node) for node in seen.by_node}
        evidence = self._health.evidence(seen.now, {pod.uid for pod in self._unawaited})
        # Like a deleted pod, a cut-off bystander neither blames the version nor keeps its place in the wave.
        evidence = evidence._replace(disrupted=evidence.disrupted | {pod.full_name for pod in self._cut_off.bystanders})
        if seen.canary.wave == Wave.ONE_POD:
            evidence = evidence._replace(not_ready=evidence.not_ready | self._last_choices(seen))
        step = self._progress.next_step(seen.record, by_node, seen.now, evidence)
        if self._cut_off.delays_waves(seen.record, list(weighed.values())):
            return None
        return step

    def _last_choices(self, seen: Seen) -> set[str]:
        """Return the pods (namespace/name) that the first wave chooses only if there is no other."""
        # If the first pod read no changed field, several that do would get the version together.
        names = {pod.full_name for pod in seen.listing.pods if not self._readers.includes(pod)}
        if any(self._can_try(seen.record, pod) and not pod.restarts for pod in self._bystanders.others):
            names.update(pod.full_name for pod in self._bystanders.pods)
        if seen.canary.is_paused:
            names |= self._paused_wave(seen).spared
        return names

    def pause(
        self, record: Record, secrets_of: Callable[[Pod], Iterable[Record]], now: float | None = None
    ) -> Pause | None:
        """Return the pods at which the canary is paused, or None unless that is known for its present state."""
        status = self._pause
        if status is None or status.index != record.index:
            return None
        # `safe` words the undo after a failed check itself, so it needs each pod's other suspects in advance.
        suspects = {}
        for pod in status.listed:
            if pod.full_name in status.ready:
                clauses = self._suspects.describe(record, pod, secrets_of(pod))
                suspects[pod.full_name] = "; ".join(clauses)
        age_ms = None
        if now is not None and status.listed_at is not None:
            age_ms = round((now - status.listed_at) * 1000)
        return Pause(
            pods=status.ready, complete=status.is_complete, suspects=suspects, workloads=status.workloads, age_ms=age_ms
        )

    def explain(
        self, record: Record, undo: Undo, pods: Listing, secrets_of: Callable[[Pod], Iterable[Record]]
    ) -> Rollback:
        """Word an undo for users: its reason, and what else may have made its pod fail."""
        for pod in pods.pods:
            if pod.full_name == undo.pod:
                clauses = self._suspects.describe(record, pod, secrets_of(pod))
                return Rollback("; ".join([undo.why, *clauses]))
        return Rollback(undo.why)

    def waiting(self, record: Record) -> list[CanaryWorkload]:
        """Return the first few workloads that the canary waited for at the last decision."""
        canary = record.trying
        if canary is None or canary.index != self._put_index:
            return []
        phases = waiting_reasons.startup_phases(canary, self._startup, self._excused_workloads, is_tried=self._tried)
        blocking = self._startup.blocking_pods(canary)
        return waiting_reasons.describe(phases, blocking, self._other_secrets, self._health, self._cut_off)

    @property
    def _excused_workloads(self) -> set[str]:
        return self._unable_to_hold if self._excuses else self._useless_checks

    @property
    def _unable_to_hold(self) -> set[str]:
        """An unhealthy workload is promised no held pod, even if it is not excused for lack of another."""
        return self._unhealthy.workloads | self._useless_checks

    def _awaits_list(self, seen: Seen) -> bool:
        """Return whether the next step needs the first pod list, or one that can explain a reported failure."""
        if seen.listing.is_pending and seen.now - self._began < FIRST_LIST_SECONDS:
            return True
        return not seen.listing.error and self._failures.any_newer_than(seen.listing)

    def _judge_pods(self, seen: Seen) -> None:
        """Find out which pods are excused, and judge the others."""
        self._failures.update(seen.reports, seen.now)
        recipients = [recipient for report in seen.reports for recipient in report.recipients]
        if seen.all_reported:
            self._find_unhealthy(seen)
        self._suspects.update(seen.record, seen.listing, self._unhealthy.workloads)
        readers = list(filter(self._readers.includes, seen.listing.pods))
        self._excuses = self._tried or any(self._can_try(seen.record, pod) for pod in readers or seen.listing.pods)
        for pod in seen.listing.pods:
            was_unhealthy = self._excuses and self._unhealthy.includes(pod)
            has_other_cause = pod.group in self._useless_checks or self._hold.excuses(seen, pod)
            self._failures.set_excused(pod, was_unhealthy or has_other_cause)
        self._health.update(seen.record, recipients, seen.listing, seen.now, self._failures.excused_uids)
        for pod in self._health.started_well():
            proof = proof_of(facts_of(seen.record.name, pod)._replace(started_with_value=True))
            self._tried |= proof.tries and self._readers.includes(pod)
            self._unhealthy.acquit(pod)

    def _find_unhealthy(self, seen: Seen) -> None:
        """Note the pods that are unhealthy without the version. One that only waits for a new field is not."""
        failing = {uid for report in seen.reports for uid in report.failing}
        reported = {recipient.uid for report in seen.reports for recipient in report.recipients}
        with_version = self._health.recipients | reported
        judged = [pod for pod in seen.listing.pods if pod.uid in with_version or not self._readers.waits_for_field(pod)]
        self._unhealthy.update(seen.record, seen.listing._replace(pods=judged), with_version, failing)

    def _can_try(self, record: Record, pod: Pod) -> bool:
        """Return whether the pod was healthy, and it or its replacement is expected to try the version."""
        if self._unhealthy.includes(pod):
            return False
        if update := self._startup.updates.get(pod.group):
            return not update.skipped_as
        if pod.restarts:  # a new leader does not know yet which workloads take part
            return not self._startup.updates and bool(record.trying and record.trying.has_restarts)
        return pod.scheduled and proof_of(facts_of(record.name, pod)).tries

    def _follow_restarts(self, seen: Seen) -> None:
        self.candidates = {account for report in seen.reports for account in report.candidates}
        if not seen.listing.error:
            workloads = restartable_workloads(
                seen.record.name, seen.reports, seen.listing, {pod.uid for pod in self._cut_off.lasting}
            )
            self._startup.follow(seen.record, workloads, self._health, seen.listing, seen.now)
            if seen.replicas is not None:
                self._startup.follow_replicas(
                    seen.replicas,
                    seen.reports,
                    self._health,
                    seen.listing,
                    self._readers,
                    reserved=seen.reserved.keys(),
                )

    def _follow_bystanders(self, seen: Seen) -> None:
        self._bystanders = Bystanders(seen.record.name, seen.listing.pods)
        are_awaited = self._bystanders.are_awaited(
            seen.now - self._began, self._tried, lambda pod: self._can_try(seen.record, pod)
        )
        self._unawaited = self._cut_off.bystanders if are_awaited else self._bystanders.pods
        self._startup.set_bystanders(self._bystanders.workloads, are_awaited=are_awaited)

    def _take_proof(self, seen: Seen) -> None:
        """Note whether a pod of the wave that has just passed was notified of the version, or passed `verify`.

        A pod's spec stands in where its sidecar does not say what it proves. A pod that is not Ready proves nothing.
        """
        if not seen.has_pod_in_wave:
            return  # the wave has ended for lack of a pod
        proving = {pod for report in seen.reports for pod in report.proving}
        confirmed = {recipient.uid for report in seen.reports for recipient in report.recipients if recipient.confirmed}
        for pod in seen.listing.pods:
            if pod.status is not None and not (pod.status.is_stable(seen.listing.wall_ms) and pod.status.is_up):
                proving.discard(pod.full_name)
            elif pod.full_name in proving or (pod.uid in confirmed and proof_of(facts_of(seen.record.name, pod)).tries):
                proving.add(pod.full_name)
                self._unhealthy.acquit(pod)
        listed = {pod.full_name: pod for pod in seen.listing.pods}
        self._tried |= any(self._readers.includes(listed.get(name)) for name in proving)

    def _decide_startup(self, record: Record, pods: Listing, now: float) -> Step | None:
        """Return the next step after the waves."""
        canary = record.trying
        assert canary is not None
        if not (canary.has_restarts or self.candidates or self._startup.updates):
            return Admission(Wave.OVER)
        if pods.is_pending:
            return None
        needs_no_proof = self._tried or self._restarts_no_reader()
        return self._startup.next_step(canary, self._excused_workloads, pods.error, now, tried=needs_no_proof)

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
        reasons |= dict.fromkeys(self._useless_checks, CHECK_FAILS)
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
        healthy = (pod for pod in self._bystanders.pods if self._health.states.get(pod.uid) is RecipientState.HEALTHY)
        return {pod.group for pod in self._unawaited}.difference(pod.group for pod in healthy)
