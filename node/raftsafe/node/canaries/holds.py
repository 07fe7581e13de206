"""Decides the first stage of a canary, for pods with `hold=yes`. Pure.

Such a pod is *held* if it starts with a version on trial: its sidecar keeps it from becoming Ready until `verify` has
passed. A wrong value costs nothing there, so a workload that holds gets its first pod before any other pod gets the
version (vacancies.py). That first pod is *verified* once it is Ready and its sidecar reports it healthy.

The write has promised this, so nothing that happens later ends the stage: the choice is stored (`Canary.held_first`),
and the version is undone if that workload cannot start a pod.

Secrets that are written together share a held pod, because they may work only together. If it fails, neither is blamed,
and each gets a pod of its own in turn (precedence.py).

model/api/roles.py chooses among several workloads that hold. One that is paused or unhealthy at the write is skipped,
so that a revoked key which has made its pods fail can still be replaced.
"""

from collections.abc import Set
from dataclasses import replace

from raftsafe.node.canaries import precedence
from raftsafe.node.canaries.bystanders import is_bystander
from raftsafe.node.canaries.cut_off import CutOffPods
from raftsafe.node.canaries.hold_facts import has_hold
from raftsafe.node.canaries.progress import PROGRESS_TIMEOUT_SECONDS, Admission, Rollback
from raftsafe.node.canaries.seen import Seen
from raftsafe.node.canaries.startup import StartupStage, WorkloadStep, needs_restart
from raftsafe.node.canaries.undo import Undo
from raftsafe.node.kube.census import Pod
from raftsafe.node.store.canary import Wave


class HoldStage:
    """Keeps one version from all pods but a held one. The workloads in `excused` were unhealthy before the canary."""

    def __init__(self, startup: StartupStage, cut_off: CutOffPods, began: float) -> None:
        """The trial keeps `startup` and `cut_off` current. `began` is when this leader first saw the version."""
        self._startup = startup
        self._cut_off = cut_off
        self._began = began
        self._shared: set[str] = set()
        """The UIDs of the unready pods that may be failing because of another secret's version."""

    def update(self, seen: Seen) -> None:
        """Note which pods try another secret's version. That is remembered, because its canary may react first."""
        self._shared |= precedence.held_pods_of_others(seen.record, seen.active)
        if self._shared:
            self._shared -= {pod.uid for pod in seen.listing.pods if pod.status is not None and pod.status.ready}

    def excuses(self, seen: Seen, pod: Pod) -> bool:
        """Return whether the pod's failure says nothing about this version, because it has tried another too."""
        first = seen.canary.held_first
        if first is None:
            return pod.uid in self._shared
        is_ready = pod.status is not None and pod.status.ready
        return pod.group == first.workload and pod.uid != first.uid and not is_ready

    def instead_of(self, undo: Undo, seen: Seen) -> WorkloadStep | None:
        """Return the step that gives up a shared held pod which has failed, or None if the version is to blame."""
        first = seen.canary.held_first
        if first is None or first.uid not in self._shared:
            return None
        if not any(pod.uid == first.uid and pod.full_name == undo.pod for pod in seen.listing.pods):
            return None
        return WorkloadStep(Admission(seen.canary.wave), (first._replace(uid="", outcome="dropped"),))

    def awaits_held_pod(self, seen: Seen, excused: Set[str]) -> bool:
        """Return whether no further pod may get the version, because a workload that holds has yet to verify it."""
        canary = seen.canary
        if not needs_restart(seen.record):
            return False
        if canary.has_begun_restarts or self._startup.has_verified(canary):
            return False
        if canary.held_first is not None:
            return True
        if seen.holds.can_hold and (seen.listing.is_pending or seen.listing.error):
            return True  # only a list can show whether that pod's workload takes part
        return self._misses_holding_pod or self._startup.has_holding_workload(canary, excused)

    @property
    def _misses_holding_pod(self) -> bool:
        """Its workload takes part once the pod has connected again, is replaced, or counts as cut off."""
        return any(pod.restarts and has_hold(pod) for pod in self._cut_off.recent)

    def next_step(self, seen: Seen, excused: Set[str]) -> WorkloadStep | Rollback | None:
        """Return the next step while `awaits_held_pod`."""
        if not seen.all_reported or seen.listing.is_pending:
            return None
        if not seen.listing.error:
            return self._ask_for_pod(seen, excused)
        if seen.canary.is_paused or seen.now - max(self._began, seen.listing.began) < PROGRESS_TIMEOUT_SECONDS:
            return None
        return Rollback(f"the API server does not list the pods: {seen.listing.error}")

    def _ask_for_pod(self, seen: Seen, excused: Set[str]) -> WorkloadStep | None:
        first = seen.canary.held_first
        if first is None and self._misses_holding_pod:
            return None  # its workload may be the best choice
        if first is None:
            return self._startup.next_holding_step(seen.canary, excused)
        if first.is_awaited or precedence.ahead_in_turn(seen.record, seen.active):
            return None
        return self._startup.reopen_held(seen.canary, first)


def must_guard_waves(seen: Seen, step: object) -> bool:
    """Return whether the canary has a wave after this step, which a later value must not take over.

    That value could otherwise bypass a held pod, even if this one needed none.
    """
    canary = seen.canary
    has_wave = bool(canary.pods) or canary.wave > Wave.ONE_POD
    if isinstance(step, Admission):
        has_wave |= bool(step.pod) or step.wave > Wave.ONE_POD
    if isinstance(step, WorkloadStep):
        has_wave |= bool(step.wave_pods)
    if not has_wave:
        return False
    if seen.listing.is_pending or seen.listing.error:
        return seen.holds.can_hold
    return any(pod.restarts and has_hold(pod) and not is_bystander(seen.record.name, pod) for pod in seen.listing.pods)


def with_hold(undo: Undo, seen: Seen) -> Undo:
    """Add to the reason for an undo that its pod was held, and what `verify` answered."""
    answer = seen.holds.answers.get(undo.pod)
    if answer is None:
        return undo
    why = f"{undo.why}; the pod was held, and never became Ready"
    if answer not in undo.why:
        why += f" (verify: {answer})"
    return replace(undo, why=why)
