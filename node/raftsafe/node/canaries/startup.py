"""Decides the last stage of a canary: pods that read the secret only at startup. Pure.

1. One workload tries the version in one pod (vacancies.py). Once that has passed, each other workload does.
   A workload that holds (holds.py) does so before the waves, and the others wait only until its pod is verified.
2. If no workload can spare a pod, the leader admits one service account instead. safe-control restarts one of its
   workloads, and all its new pods start with the version.
3. The leader admits all service accounts, and the workloads restart together. Those that stop their only pod go last.

The canary ends when each workload has passed or was skipped (updates.py). A pod can name any owner, so a workload's
name never gives the version to a pod that lacks a grant.

A StatefulSet replaces no pod while one is not Ready. The canary names that pod, and is not undone for the wait.

A paused canary takes only step 1. If no other pod can try the version, it restarts one workload to get a first pod,
and that workload's other new pods get the previous version.

In a rotation with overlap, this stage runs only for a step that changes the current value, and not for one that changes
only `.next` or `.previous`. A workload is skipped if it is paused, scaled to zero, `OnDelete`, already unhealthy, or
gets no running pod. safe-control restarts it after the canary.
"""

from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass, replace
from typing import Final

from raftsafe.model.api.evidence import PodFacts, proof_of
from raftsafe.model.api.roles import CHECK_FAILS, Check, combined
from raftsafe.node.canaries.first_pods import WorkloadView
from raftsafe.node.canaries.health import Listing, PodHealth, RecipientState
from raftsafe.node.canaries.progress import PROGRESS_TIMEOUT_SECONDS, Admission, Rollback
from raftsafe.node.canaries.readers import Readers
from raftsafe.node.canaries.replicas import Replicas
from raftsafe.node.canaries.report import CanaryReport
from raftsafe.node.canaries.role_facts import seems_to_use
from raftsafe.node.canaries.updates import Phase, Update, is_leaving
from raftsafe.node.canaries.vacancies import Vacancies, awaits_first_pod, has_passed_first_pod
from raftsafe.node.kube.census import Pod
from raftsafe.node.store.canary import MAX_ACCOUNTS, MAX_FIRST_PODS, Canary, FirstPod, Skipped, Wave
from raftsafe.node.store.records import Record
from raftsafe.node.store.rotation import NEXT
from raftsafe.sidecar.wire import names

RECOVERY_SECONDS: Final = 60.0
"""How long the canary waits for an unhealthy workload, which may just be recovering from the last undone version."""
MAX_BLOCKING_PODS: Final = 10
"""How many of the pods that a StatefulSet waits for are named."""


@dataclass(frozen=True)
class WorkloadStep:
    """An admission that also changes the canary's first pods, or the workloads that go last. None changes nothing."""

    admission: Admission
    first_pods: tuple[FirstPod, ...] | None = None
    last: tuple[str, ...] | None = None
    wave_pods: tuple[str, ...] | None = None
    """During a pause, all pods that the first wave is to have (pause.py)."""


def needs_restart(record: Record) -> bool:
    """Return whether trying the version justifies restarting pods.

    It does not if it is only the first step of a rotation with overlap. That step adds the next value, and leaves the
    current one unchanged.
    """
    assert record.trying is not None
    return not (record.trying.contents == "step" and record.rotation is not None and record.rotation.step == NEXT)


def restartable_workloads(
    secret: str, reports: Collection[CanaryReport], listing: Listing, cut_off: Set[str] = frozenset()
) -> dict[str, bool]:
    """Return the workloads whose new pods would try the secret, each with whether a sidecar has confirmed that.

    The spec decides while no pod of a workload is Ready, if a node names only service accounts, and for the pods whose
    UID is in `cut_off`.
    """
    running = {pod.group for pod in listing.pods if pod.status and pod.status.ready and pod.status.is_up}
    uids = {uid for report in reports for uid in report.restartable or ()}
    accounts = {account for report in reports if report.restartable is None for account in report.candidates}
    may_restart = dict(listing.may_restart)

    def tries(pod: Pod) -> bool:
        is_unreported = pod.account in accounts or pod.group not in running or pod.uid in cut_off
        facts = PodFacts(
            notify=pod.notify_kind,
            pinned=True,
            tries_at_startup=pod.uid in uids or (is_unreported and seems_to_use(secret, pod)),
            kind=pod.kind,
            may_restart=may_restart.get(pod.namespace, False),
        )
        # The log stores a service account only if its name has the form of a secret's name.
        return proof_of(facts).tries and names.is_secret(pod.account)

    trying = [pod for pod in listing.pods if pod.restarts and pod.workload and tries(pod)]
    between_pods = [group for group, account in listing.podless.items() if names.is_secret(account)]
    unconfirmed = dict.fromkeys([*between_pods, *(pod.group for pod in trying)], False)
    return unconfirmed | {pod.group: True for pod in trying if pod.uid in uids}


class StartupStage:
    """What one leader has seen of this stage. Times are monotonic seconds."""

    def __init__(self) -> None:
        self.updates: dict[str, Update] = {}
        """The workloads that take part, by namespace/Kind/name."""
        self._confirmed: set[str] = set()
        """Those that keep taking part while they have no connected pod."""
        self._vacancies = Vacancies(self.updates, self._rank)
        self._bystanders: Set[str] = frozenset()
        self._delayed: str | None = None
        """The workload that a pause would restart, if that did not replace another canary's first pod."""
        self._began: float | None = None
        self._progress: object = None
        """The admissions and the phases of the admitted workloads, as last seen. Only compared for equality."""
        self._progress_at = 0.0

    @property
    def has_passed(self) -> bool:
        """Whether some workload has tried the version, and stayed healthy."""
        return any(update.phase is Phase.PASSED for update in self.updates.values())

    def follow(
        self, record: Record, workloads: Mapping[str, bool], health: PodHealth, listing: Listing, now: float
    ) -> None:
        """Take in a pod list. `workloads` is the result of `restartable_workloads`."""
        assert record.trying is not None
        self._vacancies.secret = record.name
        self._follow(record.trying, record.skipped, workloads, health, listing, now)

    def _follow(
        self,
        canary: Canary,
        skipped: Skipped,
        workloads: Mapping[str, bool],
        health: PodHealth,
        listing: Listing,
        now: float,
    ) -> None:
        self._confirmed.update(name for name, is_confirmed in workloads.items() if is_confirmed)
        for name in self.updates.keys() - workloads.keys() - self._confirmed:
            del self.updates[name]
        for name in sorted(workloads.keys() - self.updates.keys()):
            self.updates[name] = Update(dict(skipped).get(name, ""))
        states = _startup_states(health)
        by_workload = listing.by_workload() if self.updates else {}
        for name, update in self.updates.items():
            pods = [pod for pod in by_workload.get(name, ()) if pod.restarts]
            update.follow(canary, pods, states, listing, now, listing.podless.get(name, ""))

    def follow_replicas(
        self,
        replicas: Mapping[str, Replicas],
        reports: Collection[CanaryReport],
        health: PodHealth,
        listing: Listing,
        readers: Readers | None = None,
        reserved: Set[str] = frozenset(),
    ) -> None:
        """Take in what first pods need. Call it after `follow`."""
        self._vacancies.staying = {pod.uid for pod in listing.pods if not is_leaving(pod)}
        states = _startup_states(health)
        connected = {uid for report in reports for uid in report.restartable or ()}
        self._vacancies.views = {
            name: WorkloadView(
                update.pods,
                replicas.get(name),
                states,
                connected,
                listing.kept,
                readers,
                may_hold=True,
                reserved=reserved,
            )
            for name, update in self.updates.items()
        }

    def follow_checks(self, by_pod: Mapping[str, Check]) -> None:
        """Take in what `verify` has shown in each pod, by namespace/name. Call it after `follow_replicas`."""
        self._vacancies.checks = {
            name: combined(by_pod.get(pod.full_name, Check.UNKNOWN) for pod in view.pods)
            for name, view in self._vacancies.views.items()
        }

    def with_useless_check(self, canary: Canary, unhealthy: Set[str], earlier: Set[str]) -> set[str]:
        """Return the workloads whose role is to be skipped, because their check could only undo a right value.

        Those that were skipped `earlier` stay so until their check passes, since the better one's pods come and go.
        """
        roles = self._vacancies.roles(canary, unhealthy)
        still_failing = {name for name in earlier if self._vacancies.checks.get(name) is not Check.PASSES}
        return still_failing | {name for name, each in roles.items() if each.reason == CHECK_FAILS}

    def set_bystanders(self, workloads: Set[str], *, are_awaited: bool) -> None:
        """Let these workloads go after all others, or take no part. Call it after each `follow`."""
        self._bystanders = workloads
        for name in self._vacancies.views.keys() & workloads:
            self._vacancies.views[name] = replace(self._vacancies.views[name], may_hold=False)
        for name in () if are_awaited else workloads:
            self.updates.pop(name, None)
            self._vacancies.views.pop(name, None)
            self._confirmed.discard(name)

    def waiting_for(self, canary: Canary) -> dict[str, Phase]:
        """Return the phase of each workload whose first pod is awaited, and of those that go last."""
        phases = self._vacancies.phases(canary) | dict.fromkeys(canary.last, Phase.LAST)
        if canary.is_paused and self._delayed is not None:
            phases[self._delayed] = Phase.OTHER_CANARY
        return phases

    def blocking_pods(self, canary: Canary) -> dict[str, tuple[str, ...]]:
        """Return the pods that block each StatefulSet, if a replacement of them would get the version."""
        vacant = {first.workload for first in canary.first_pods if first.is_vacant}
        blocking = {}
        for name, view in self._vacancies.views.items():
            is_admitted = canary.restarts(self.updates[name].account) and name not in canary.last
            if name not in vacant and not is_admitted:
                continue
            pod_names = sorted(pod.name for pod in view.blocking)
            if pod_names:
                blocking[name] = tuple(pod_names[:MAX_BLOCKING_PODS])
        return blocking

    def advance_first_pods(self, canary: Canary, excused: Set[str], now: float) -> WorkloadStep | Rollback | None:
        """Return the next step of the first pods that are awaited, or None if there is none at the moment."""
        result = self._vacancies.advance(canary, excused, now)
        if isinstance(result, Rollback):
            return result
        return _step_to(canary, result)

    def has_verified(self, canary: Canary) -> bool:
        return self._vacancies.has_verified(canary)

    def has_holding_workload(self, canary: Canary, excused: Set[str]) -> bool:
        """Return whether a workload that holds awaits its first pod, or can get one."""
        return self._vacancies.open_holding(canary, excused) is not None

    def next_holding_step(self, canary: Canary, excused: Set[str]) -> WorkloadStep | None:
        """Return the step that asks for the first pod of a workload that holds, if that is due."""
        first_pods = self._vacancies.open_holding(canary, excused)
        return None if first_pods is None else _step_to(canary, first_pods)

    def reopen_held(self, canary: Canary, first: FirstPod) -> WorkloadStep | None:
        """Return the step that asks for a held pod again, after it has waited for another secret's."""
        return _step_to(canary, (self._vacancies.reopen(first),))

    def _step_beside_awaited(self, canary: Canary, excused: Set[str]) -> WorkloadStep | None:
        """Let the other first pods come while a verified one is still observed."""
        if not self.has_verified(canary):
            return None
        return _step_to(canary, self._vacancies.open(canary, excused))

    def restart_timers(self) -> None:
        """Forget how long the first pods have been awaited, because a pause does not count."""
        self._vacancies.restart_timers()

    def next_paused_step(
        self, canary: Canary, excused: Set[str], *, has_wave_pod: bool, web_server: str | None = None
    ) -> WorkloadStep | None:
        """Return the next step of a paused canary whose wave is done. `has_wave_pod` is whether its pod tries it.

        `web_server` is a workload that gets a first pod even if it cannot spare one.
        """
        self._delayed = None
        if awaits_first_pod(canary):
            return self._step_beside_awaited(canary, excused)
        if web_server and self._vacancies.needs_restart(web_server, canary, excused):
            return self._restart_for_pause(web_server, canary)
        step = _step_to(canary, self._vacancies.open(canary, excused))
        if step is not None or has_wave_pod:
            return step
        last_resort = self._vacancies.last_resort(canary, excused)
        if last_resort is None:
            return None
        return self._restart_for_pause(last_resort, canary)

    def _restart_for_pause(self, name: str, canary: Canary) -> WorkloadStep | None:
        if self._vacancies.views[name].must_delay_restart:
            self._delayed = name
            return None
        return _step_to(canary, self._vacancies.open_by_restart(name, canary))

    def expects_first_pod(
        self, canary: Canary, excused: Set[str], *, has_wave_pod: bool, web_server: str | None = None
    ) -> bool:
        """Return whether a paused canary has a first pod that is not Ready, or is going to ask for one."""
        if not self._vacancies.are_ready(canary) or self._vacancies.due(canary, excused):
            return True
        if web_server and self._vacancies.needs_restart(web_server, canary, excused):
            return True
        return not has_wave_pod and self._vacancies.last_resort(canary, excused) is not None

    def skipped(self, record: Record) -> dict[str, str]:
        """Return why the canary does not wait for each workload that it has skipped, or that is gone."""
        assert record.trying is not None
        gone = {name for name, reason in record.skipped if reason == Phase.GONE and name not in self.updates}
        gone |= {name for name, update in self.updates.items() if update.phase is Phase.GONE}
        gone -= {first.workload for first in record.trying.first_pods if first.has_passed}
        reasons = {name: update.skipped_as for name, update in self.updates.items() if update.skipped_as}
        return reasons | dict.fromkeys(gone, Phase.GONE.value)

    def unfinished(self, excused: Set[str]) -> dict[str, Update]:
        """Return the workloads that have still to try the version. Those in `excused` were already unhealthy."""
        return {
            name: update
            for name, update in self.updates.items()
            if update.phase not in (Phase.PASSED, Phase.GONE) and not update.skipped_as and name not in excused
        }

    def next_step(
        self, canary: Canary, excused: Set[str], error: str, now: float, *, tried: bool
    ) -> Admission | WorkloadStep | Rollback | None:
        """Return the next step once the waves are done, or None to wait.

        `error` is why the API server does not list the pods, if so. `tried` is whether any pod has tried the version.
        """
        self._began = now if self._began is None else self._began
        unfinished = self.unfinished(excused)
        admitted = {
            name: update.phase
            for name, update in unfinished.items()
            if canary.restarts(update.account) and name not in canary.last
        }
        blocked = self.blocking_pods(canary).keys()
        progress = canary.accounts, canary.restart_stage, canary.first_pods, bool(error), admitted, blocked
        if progress != self._progress:
            self._progress = progress
            self._progress_at = now
        is_overdue = now - self._progress_at >= PROGRESS_TIMEOUT_SECONDS
        if error:
            return Rollback(f"the API server does not list the pods: {error}") if is_overdue else None
        if awaits_first_pod(canary):
            return self._step_beside_awaited(canary, excused)
        if blocked and blocked >= admitted.keys():  # the wait for a user is no reason to undo
            is_overdue = False
        if not canary.has_begun_restarts:
            step = _step_to(canary, self._vacancies.open(canary, excused))
            if step is not None:
                return step
        if canary.last and not any(unfinished[name].has_old_pods for name in admitted):
            return WorkloadStep(Admission(canary.wave, restart_stage="all"), last=())
        if not unfinished:
            may_recover = now - self._began < RECOVERY_SECONDS and not excused.isdisjoint(self.updates)
            return None if may_recover else self._finish(canary, tried, is_overdue)
        return self._restart(canary, unfinished, admitted, is_overdue=is_overdue, tried=tried)

    def _restart(
        self,
        canary: Canary,
        unfinished: Mapping[str, Update],
        admitted: Mapping[str, Phase],
        *,
        is_overdue: bool,
        tried: bool,
    ) -> Admission | WorkloadStep | Rollback | None:
        """Decide which of the `unfinished` workloads may restart, besides those that are `admitted` already."""
        may_admit_all = canary.restart_stage != "all"
        if may_admit_all and (self.has_passed or has_passed_first_pod(canary)):
            return self._admit_all(canary, unfinished)
        admit_next = self._admit_next(canary, unfinished)
        if not admitted and (admit_next or may_admit_all):
            return admit_next or self._admit_all(canary, unfinished)
        if not admitted:
            return self._finish(canary, tried, is_overdue)
        if is_overdue and set(admitted.values()) == {Phase.NOT_RESTARTED}:
            return admit_next or _not_restarted(canary, min(admitted))
        return None

    def _admit_next(self, canary: Canary, unfinished: Mapping[str, Update]) -> Admission | None:
        """Admit the service account of the best workload that is not admitted yet, if any, and if there is room."""
        waiting = [name for name, update in unfinished.items() if update.account not in dict(canary.accounts)]
        if not waiting or canary.restart_stage == "all" or len(canary.accounts) >= MAX_ACCOUNTS:
            return None
        account = unfinished[min(waiting, key=self._rank)].account
        return Admission(canary.wave, account=account, restart_stage="first")

    def _admit_all(self, canary: Canary, unfinished: Mapping[str, Update]) -> Admission | WorkloadStep:
        """Admit all service accounts. A server with one pod waits, or it would lock out clients with the old value."""
        # The stage needs one service account by name.
        account = "" if canary.accounts else min(update.account for update in unfinished.values())
        admission = Admission(canary.wave, account=account, restart_stage="all")
        last = sorted(name for name in unfinished if self._stops_only_pod(name))[:MAX_FIRST_PODS]
        return WorkloadStep(admission, last=tuple(last)) if 0 < len(last) < len(unfinished) else admission

    def _stops_only_pod(self, name: str) -> bool:
        view = self._vacancies.views.get(name)
        return view is not None and view.replicas is not None and view.replicas.stops_only_pod

    def _rank(self, name: str) -> tuple[bool, bool, bool, bool, bool, int, str, str]:
        """Return a sort key that puts first a workload that is no bystander, keeps a pod, is Ready, has readiness
        probes, is probably no server of the others, and has few pods.
        """
        update = self.updates[name]
        statuses = [pod.status for pod in update.pods if pod.status is not None]
        is_ready = bool(statuses) and all(status.ready for status in statuses)
        has_probes = all(status.has_readiness_probe for status in statuses)
        is_stateful = name.split("/")[1] == "StatefulSet"
        return (
            name in self._bystanders,
            self._stops_only_pod(name),
            not is_ready,
            not has_probes,
            is_stateful,
            len(statuses),
            update.account,
            name,
        )

    def _finish(self, canary: Canary, tried: bool, is_overdue: bool) -> Admission | Rollback | None:
        """Decide once no workload is left to wait for. After restarts have begun, the version needs evidence, unless
        all workloads are gone.
        """
        phases = {update.phase for update in self.updates.values()} - {Phase.GONE}
        if tried or not canary.has_begun_restarts or not phases:
            return Admission(Wave.OVER)
        return _not_restarted(canary) if is_overdue and Phase.PENDING not in phases else None


def _startup_states(health: PodHealth) -> dict[str, RecipientState]:
    """Return the states of the listed pods that started with the version, by UID."""
    return {uid: health.states[uid] for uid in health.startup_recipients if uid in health.states}


def _step_to(canary: Canary, first_pods: tuple[FirstPod, ...]) -> WorkloadStep | None:
    """Return the step that stores these first pods, or None if the canary has them already."""
    if first_pods == canary.first_pods:
        return None
    return WorkloadStep(Admission(canary.wave), first_pods)


def _not_restarted(canary: Canary, workload: str = "") -> Rollback:
    """Blame the admitted service account, or the workload if all are admitted."""
    subject = f"{canary.restarting}: no pod of this service account"
    if workload and canary.restart_stage == "all":
        namespace, kind, name = workload.split("/")
        subject = f"{namespace}/{name}: no pod of this {kind}"
    return Rollback(
        f"{subject} was restarted with the version within {PROGRESS_TIMEOUT_SECONDS / 60:g} minutes; check that "
        "safe-control is running, and the Events of the pods"
    )
