"""Decides how one pod of a workload tries a version at startup, while the other pods keep serving. Pure.

The leader opens a *vacancy* in the workload, and names a pod that safe-control evicts. The next pod that the workload
creates, for whatever reason, fills the vacancy. It is admitted by its UID, and no other pod gets the version. If that
*first pod* is taken away before it has passed, the vacancy opens again. health.py judges the pod.

A release that needs a field which the version adds has pods that are *stuck* without it. The first pod must then be of
that release, so a stuck pod is the one to make room.

A workload that holds (holds.py) is restarted instead if its rolling update may lose no pod, which adds one. It is also
restarted if it cannot spare a pod, and its rolling update keeps an old one.

A paused canary has no time limits, and gives up a first pod only when that terminates, even after it has passed.

Every step is stored in a FirstPod, so a new leader or another safe-control continues where one has stopped.

No time limit runs while the evicted pod terminates, or while the first pod is Pending. If a pod of a StatefulSet is
already terminating, the canary waits up to five minutes to use its replacement.
"""

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, replace
from typing import Final

from raftsafe.node.canaries.health import RecipientState
from raftsafe.node.canaries.hold_facts import has_hold
from raftsafe.node.canaries.progress import PROGRESS_TIMEOUT_SECONDS, Rollback
from raftsafe.node.canaries.readers import Readers
from raftsafe.node.canaries.replicas import MIN_READY_PODS, Replicas
from raftsafe.node.canaries.updates import UNSCHEDULED_SECONDS, Phase, is_disrupted, is_leaving, is_pending, is_unready
from raftsafe.node.kube.census import Pod
from raftsafe.node.store.canary import FirstPod

CALM_SECONDS: Final = 30.0
"""How long a vacancy waits for a workload that is creating pods anyway, before one is evicted."""
MISSED_SECONDS: Final = 10.0
"""How long a first pod may run without being reported with the version, before it counts as having the old one."""
MAX_STEPS: Final = 16
"""Evictions and admissions in one workload. Each first pod needs up to two."""


@dataclass(frozen=True)
class WorkloadView:
    """What the leader knows about one workload at the moment."""

    pods: Sequence[Pod]
    replicas: Replicas | None
    """None if the workload has not been read."""
    states: Mapping[str, RecipientState]
    """The states of all pods that started with the version, by UID."""
    connected: Set[str]
    """The UIDs of the pods whose sidecar is known to be connected."""
    kept: Set[str]
    """The UIDs of the pods that a restart would not replace."""
    readers: Readers | None = None
    may_hold: bool = False
    """Whether the workload is no bystander, whose check others cannot rely on."""
    reserved: Set[str] = frozenset()
    """The UIDs of other canaries' first pods that a restart must not replace."""
    is_promised: bool = False
    """All other pods wait for its held pod (`Canary.held_first`)."""

    @property
    def must_delay_restart(self) -> bool:
        """Whether a restart would take away a reserved pod, whose canary would then need a restart of its own."""
        reserved = [pod for pod in self.pods if pod.uid in self.reserved]
        if not reserved or self.replicas is None or not self.replicas.keeps_old_pod:
            return False
        # A StatefulSet stops a pod before it creates the successor, which can therefore serve both canaries.
        return self.holds or reserved[0].kind != "StatefulSet"

    @property
    def expects_successor(self) -> bool:
        """Whether it is a StatefulSet that creates a pod as soon as a terminating one is gone."""
        is_scaling_down = self.replicas is not None and len(self.pods) > self.replicas.desired
        return not is_scaling_down and any(pod.kind == "StatefulSet" and is_leaving(pod) for pod in self.pods)

    @property
    def holds(self) -> bool:
        """Whether a new pod would be held until it has verified the change. The newest has the present template."""
        newest = max(self.pods, key=_age_order, default=None)
        return newest is not None and self._is_proof_by_hold(newest)

    def is_verified(self, uid: str) -> bool:
        """Return whether a pod has started with the version, and its `verify` check has ended its hold."""
        pod = self.pod(uid)
        is_ready_and_healthy = self.states.get(uid) in (RecipientState.OBSERVED, RecipientState.HEALTHY)
        return pod is not None and is_ready_and_healthy and self._is_proof_by_hold(pod)

    def _is_proof_by_hold(self, pod: Pod) -> bool:
        return self.may_hold and has_hold(pod) and self.reads_change(pod)

    @property
    def has_one_replica(self) -> bool:
        return self.replicas is not None and self.replicas.desired == 1

    @property
    def can_restart_safely(self) -> bool:
        """Whether an old pod would keep serving during a restart, until a new one has verified the version."""
        return self.replicas is not None and self.replicas.keeps_old_pod and self.holds

    def reads_change(self, pod: Pod) -> bool:
        return self.readers is None or self.readers.includes(pod)

    @property
    def gets_change(self) -> bool:
        """Whether a new pod would get anything that the version changes. Without pods, that is assumed."""
        return self.readers is None or not self.pods or any(map(self.readers.gets_change, self.pods))

    @property
    def stuck(self) -> list[Pod]:
        """The pods that have the previous version, of a template that seems to need this one to become Ready."""
        if self.readers is None:
            return []
        with_previous = [pod for pod in self.pods if pod.uid in self.connected and pod.uid not in self.states]
        working = {pod.revision for pod in self.ready if pod.uid not in self.states}
        return [pod for pod in with_previous if pod.revision not in working and self.readers.may_lack_field(pod)]

    @property
    def blocking(self) -> list[Pod]:
        """The pods with the previous version that a StatefulSet waits for, and that only a user may delete."""
        if self.replicas is not None and self.replicas.is_unordered:
            return []
        unready = [pod for pod in self.pods if pod.kind == "StatefulSet" and is_unready(pod)]
        with_previous = [pod for pod in unready if pod.uid in self.connected and pod.uid not in self.states]
        return [pod for pod in with_previous if pod not in self.stuck]

    @property
    def replaceable(self) -> list[Pod]:
        """The Ready pods that would come back. A StatefulSet creates no pod above the ordinal of a blocking one."""
        lowest = max(map(_eviction_order, self.blocking), default=None)
        pods = [pod for pod in self.ready if pod.uid not in self.kept]
        return pods if lowest is None else [pod for pod in pods if _eviction_order(pod) > lowest]

    def pod(self, uid: str) -> Pod | None:
        return next((pod for pod in self.pods if pod.uid == uid), None)

    @property
    def ready(self) -> list[Pod]:
        return [pod for pod in self.pods if pod.status is not None and pod.status.ready and not is_disrupted(pod)]

    @property
    def is_calm(self) -> bool:
        """Whether the workload has all its pods, and none of them is starting."""
        statuses = [pod.status for pod in self.pods if pod.status is not None and not pod.status.leaving]
        has_all = self.replicas is not None and len(statuses) >= self.replicas.desired
        return has_all and not any(status.is_starting for status in statuses)

    @property
    def can_spare_pod(self) -> bool:
        is_allowed = self.replicas is not None and self.replicas.obstacle is None and self.replicas.has_budget
        return is_allowed and len(self.ready) >= MIN_READY_PODS


def open_vacancy(workload: str, account: str, pods: Sequence[Pod], steps: int = 0) -> FirstPod:
    """Return a vacancy that any pod can fill which is newer than these."""
    return FirstPod(workload, account, max((pod.created_ms for pod in pods), default=0), steps=steps)


class FirstPodWatch:
    """What one leader has seen of the first pod of one workload. Times are monotonic seconds."""

    def __init__(self) -> None:
        self.phase = Phase.NOT_RESTARTED
        """What the canary waits for."""
        self._verified_uid = ""
        """The last first pod that has passed `verify` while it was held."""
        self._progress: object = None
        """Changes whenever the workload's pods or its FirstPod do. Only compared for equality."""
        self._progress_at = 0.0

    def advance(self, first: FirstPod, view: WorkloadView, now: float) -> FirstPod | Rollback:
        """Return the workload's FirstPod after the next step, which is the same one if there is none yet."""
        pod = view.pod(first.uid)
        idle_seconds = self._idle_seconds(first, view, now)
        if first.steps > MAX_STEPS:
            return _give_up(first, "its first pods were deleted again and again before one had passed")
        if not first.uid:
            return self._fill(first, view, idle_seconds)
        if pod is None or _is_taken_away(pod, view) or _yields_to_release(pod, view):
            if first.uid == self._verified_uid and view.has_one_replica:
                # The last step restarts it anyway. A restart now could replace the first pod of another secret's
                # canary, which would then do the same.
                return first._replace(outcome="waived")
            return self._fill(first._replace(uid="", evict="", evict_uid=""), view, 0.0)
        return self._observe(first, pod, view, idle_seconds)

    def advance_paused(self, first: FirstPod, view: WorkloadView, now: float) -> FirstPod:
        """Do `advance` for a paused canary, which keeps its pod for as long as that exists."""
        pod = view.pod(first.uid)
        idle_seconds = self._idle_seconds(first, view, now)
        if pod is None or is_leaving(pod):
            result = self._fill_during_pause(first, view, idle_seconds)
        elif first.is_awaited:
            result = self._observe(first, pod, view, idle_seconds)
        else:
            result = first
        if isinstance(result, Rollback):
            return first  # a time limit has passed, and a pause has none
        return result

    def advance_held(self, first: FirstPod, view: WorkloadView, now: float, *, is_paused: bool) -> FirstPod | Rollback:
        """Do `advance` for the pod that all others wait for. If it never comes, the version is undone."""
        view = replace(view, is_promised=True)
        result = self.advance_paused(first, view, now) if is_paused else self.advance(first, view, now)
        if isinstance(result, Rollback) or result.outcome in ("", "passed"):
            return result
        if self.has_verified:
            return result._replace(outcome="waived")
        if not is_paused and now - self._progress_at >= PROGRESS_TIMEOUT_SECONDS:
            why = f"it could not make room for a held pod {_IN_TIME}; check its replicas and disruption budget"
            return _give_up(first, why)
        return result._replace(outcome="")

    @property
    def has_verified(self) -> bool:
        """Whether some first pod of the workload has passed `verify` while it was held."""
        return bool(self._verified_uid)

    def _fill_during_pause(self, first: FirstPod, view: WorkloadView, idle_seconds: float) -> FirstPod | Rollback:
        """Find a first pod for a workload that has had none yet, or has lost it."""
        if first.steps > MAX_STEPS:
            # Its pods keep being deleted. That is not the value's fault, so the pause does without this workload.
            return first._replace(uid="", evict="", evict_uid="", outcome="waived")
        if first.uid:
            # The admitted pod is gone. Steps count from the last pass, so that any number of deployments can follow.
            steps = first.steps if first.is_awaited else 0
            vacancy = first._replace(uid="", outcome="", steps=steps)
            return self._fill(vacancy, view, idle_seconds=0.0)
        if first.awaits_restart and not view.can_restart_safely:
            if view.must_delay_restart and not _candidates(first, view):
                return first._replace(evict="", outcome="dropped")  # it asks again when the other canary has ended
            if not _has_new_pod(first, view):
                self.phase = Phase.NOT_RESTARTED
                return first
            if not _candidates(first, view):
                # Its new pods did not wait for their admission, and have started with the previous version.
                return first._replace(evict="", outcome="waived")
        return self._fill(first, view, idle_seconds)

    def _idle_seconds(self, first: FirstPod, view: WorkloadView, now: float) -> float:
        pods = {(each.uid, each.scheduled, _has_started(each)) for each in view.pods}
        progress = first, pods, bool(first.is_vacant and view.blocking), view.must_delay_restart
        if progress != self._progress:
            self._progress = progress
            self._progress_at = now
        return now - self._progress_at

    def _observe(self, first: FirstPod, pod: Pod, view: WorkloadView, idle_seconds: float) -> FirstPod | Rollback:
        """Follow the admitted pod until it has passed."""
        if view.is_verified(pod.uid):
            self._verified_uid = pod.uid
        state = view.states.get(pod.uid)
        if state is RecipientState.HEALTHY:
            return first._replace(outcome="passed")
        self.phase = Phase.PENDING if is_pending(pod) else Phase.STARTING
        if state is RecipientState.OBSERVED:
            self.phase = Phase.OBSERVED
        if state is not None or not _has_started(pod):
            return first
        if pod.uid in view.connected and idle_seconds >= MISSED_SECONDS:  # it stopped waiting for its admission
            return first._replace(uid="", evict="", evict_uid="")
        if idle_seconds >= PROGRESS_TIMEOUT_SECONDS:
            return _give_up(first, f"no store node has reported which version its pod {pod.name} started with")
        return first

    def _fill(self, first: FirstPod, view: WorkloadView, idle_seconds: float) -> FirstPod | Rollback:
        """Admit a new pod to the vacancy, or make room for one."""
        new = _candidates(first, view) or _returned(first, view)
        if scheduled := [pod for pod in new if pod.scheduled]:
            pod = min(scheduled, key=lambda pod: (pod.created_ms, pod.name))
            self.phase = Phase.STARTING
            return FirstPod(first.workload, pod.account, pod.created_ms, uid=pod.uid, steps=first.steps + 1)
        evicted = view.pod(first.evict_uid)
        if first.steps and (new or (evicted is not None and is_disrupted(evicted))):
            self.phase = Phase.PENDING  # the value is not the cause, and it is still untried in this workload
            return first
        if not first.steps and view.expects_successor and idle_seconds < PROGRESS_TIMEOUT_SECONDS:
            self.phase = Phase.PENDING  # as right after an undo; the successor fills the vacancy, so no pod has to go
            return first
        self.phase = Phase.NOT_EVICTED
        if evicted is None and _needs_restart(first, view, idle_seconds):
            return self._restart(first, view, idle_seconds)
        if evicted is None:
            return self._make_room(first, view, idle_seconds)
        if evicted in view.ready and _must_spare(view):
            return first._replace(evict="", evict_uid="")
        if idle_seconds >= PROGRESS_TIMEOUT_SECONDS:
            hint = "check that safe-control is running, and the pod's Events and disruption budget"
            if evicted.uid in view.states:
                hint = "that pod has also tried another secret, so this value may be right; put it again"
            return _give_up(first, f"its pod {first.evict} was not evicted {_IN_TIME}; {hint}")
        return first

    def _restart(self, first: FirstPod, view: WorkloadView, idle_seconds: float) -> FirstPod | Rollback:
        """Ask for a restart by naming a pod without its UID. If that pod goes and no first pod comes, ask again."""
        if view.must_delay_restart:
            self.phase = Phase.OTHER_CANARY
            return first._replace(evict="", evict_uid="")
        self.phase = Phase.NOT_RESTARTED
        if idle_seconds >= PROGRESS_TIMEOUT_SECONDS:
            hint = "check that safe-control is running, and its Events and quotas"
            return _give_up(first, f"no restart has brought a new pod {_IN_TIME}; {hint}")
        running = [pod for pod in view.pods if not (is_pending(pod) or is_disrupted(pod))]
        with_previous = [pod for pod in running if pod.uid not in view.states and pod.uid not in view.kept]
        if any(pod.name == first.evict for pod in with_previous):
            return first
        if not with_previous or not (view.is_calm or idle_seconds >= CALM_SECONDS):
            return first
        newest = max(with_previous, key=_age_order)
        return first._replace(evict=newest.name, evict_uid="", steps=first.steps + 1)

    def _make_room(self, first: FirstPod, view: WorkloadView, idle_seconds: float) -> FirstPod | Rollback:
        """Name the pod to evict. A second one is named only after the workload has replaced the last."""
        may_evict = view.is_calm or (not first.steps and idle_seconds >= CALM_SECONDS)
        candidates = view.stuck  # such a pod serves nothing, so it can always be spared
        if not candidates and may_evict and view.can_spare_pod:
            candidates = view.replaceable
        if candidates:
            pod = min(candidates, key=_eviction_order)
            return first._replace(evict=pod.name, evict_uid=pod.uid, steps=first.steps + 1)
        if view.replicas is not None and view.replicas.obstacle is not None and not view.can_restart_safely:
            return first._replace(evict="", evict_uid="", outcome="dropped")
        if view.blocking and (first.steps or view.can_spare_pod or view.can_restart_safely):
            return first  # it could not restart either, and the replacement of such a pod fills the vacancy
        if not first.steps:
            has_nothing_to_lose = view.is_calm and not view.ready
            is_hopeless = has_nothing_to_lose or idle_seconds >= UNSCHEDULED_SECONDS
            return first._replace(outcome="waived") if is_hopeless else first
        if idle_seconds >= PROGRESS_TIMEOUT_SECONDS:
            return _give_up(first, f"no new pod of it has tried the version {_IN_TIME}; check its Events and quotas")
        self.phase = Phase.UPDATING
        return first


_IN_TIME: Final = f"within {PROGRESS_TIMEOUT_SECONDS / 60:g} minutes"


def _give_up(first: FirstPod, why: str) -> Rollback:
    namespace, kind, name = first.workload.split("/")
    return Rollback(f"{namespace}/{name}: this {kind} has not tried the version: {why}")


def _is_taken_away(pod: Pod, view: WorkloadView) -> bool:
    """Return whether a first pod needs a successor. One that has replaced the only old pod has none until it goes."""
    is_only_pod = view.can_restart_safely and all(each is pod or is_leaving(each) for each in view.pods)
    return is_leaving(pod) if is_only_pod else is_disrupted(pod)


def _must_spare(view: WorkloadView) -> bool:
    """Return whether a Ready pod is no longer to be evicted, because of what has changed since it was named."""
    has_obstacle = view.replicas is not None and view.replicas.obstacle is not None
    return len(view.ready) < MIN_READY_PODS or (has_obstacle and view.can_restart_safely)


def _needs_restart(first: FirstPod, view: WorkloadView, idle_seconds: float) -> bool:
    """Return whether a restart is to bring the first pod of a workload that holds, instead of an eviction."""
    if view.replicas is None or not view.can_restart_safely or view.stuck or view.blocking:
        return False
    if first.awaits_restart:
        return True
    if not view.ready and not view.is_promised:
        return False  # it has nothing to lose, and a whole restart ends its outage sooner
    if view.replicas.obstacle is not None or view.replicas.keeps_all_pods:
        return True
    return not view.can_spare_pod and idle_seconds >= CALM_SECONDS


def _age_order(pod: Pod) -> tuple[int, str]:
    return pod.created_ms, pod.name


def _yields_to_release(pod: Pod, view: WorkloadView) -> bool:
    """Return whether a stuck pod of another template takes over. A first pod that reads the change passes before."""
    is_done = not view.reads_change(pod) or view.states.get(pod.uid) is RecipientState.HEALTHY
    return is_done and any(each.revision != pod.revision for each in view.stuck)


def _has_started(pod: Pod) -> bool:
    """Return whether a container of the application has run, so that the pod has had its files."""
    return pod.status is not None and (pod.status.running or pod.status.crashes > 0)


def _has_new_pod(first: FirstPod, view: WorkloadView) -> bool:
    return any(pod.created_ms > first.after_ms for pod in view.pods)


def _candidates(first: FirstPod, view: WorkloadView) -> list[Pod]:
    """Return the pods that can fill a vacancy, once they are scheduled."""
    return [pod for pod in view.pods if pod.created_ms > first.after_ms and _has_no_files(pod, view)]


def _returned(first: FirstPod, view: WorkloadView) -> list[Pod]:
    """Return a former first pod that is Ready again, if no pod is left whose replacement could succeed it."""
    staying = [pod for pod in view.pods if not is_leaving(pod)]
    if any(pod.uid not in view.states for pod in staying):
        return []
    return [pod for pod in view.ready if pod.uid != first.evict_uid]


def _has_no_files(pod: Pod, view: WorkloadView) -> bool:
    return not (_has_started(pod) or is_disrupted(pod) or pod.uid in view.connected)


def _eviction_order(pod: Pod) -> tuple[int, str]:
    """Put first a StatefulSet's highest ordinal, as its rolling update does, and otherwise the oldest pod.

    The newest may be the first pod of another canary.
    """
    ordinal = pod.name.rpartition("-")[2]
    return -int(ordinal) if pod.kind == "StatefulSet" and ordinal.isdecimal() else pod.created_ms, pod.name
