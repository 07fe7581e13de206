"""Decides the first stage of a canary, for pods with `hold=yes`. Pure.

Such a pod is *held* if it starts with a version on trial: its sidecar keeps it from becoming Ready until `verify` has
passed. A wrong value costs nothing there, so a workload that holds gets its first pod before any other pod gets the
version (_vacancies.py). That first pod is *verified* once it is Ready and its sidecar reports it healthy.
"""

from __future__ import annotations

from collections.abc import Set
from dataclasses import replace

from node.canaries._bystanders import is_bystander
from node.canaries._hold_facts import has_hold
from node.canaries._seen import Seen
from node.canaries._undo import Undo
from node.canaries.cut_off import CutOffPods
from node.canaries.progress import PROGRESS_TIMEOUT_SECONDS, Rollback
from node.canaries.startup import StartupStage, WorkloadStep, needs_restart


class HoldStage:
    """Keeps one version from all pods but a held one. The workloads in `excused` were unhealthy before the canary."""

    def __init__(self, startup: StartupStage, cut_off: CutOffPods, began: float) -> None:
        """The trial keeps `startup` and `cut_off` current. `began` is when this leader first saw the version."""
        self._startup = startup
        self._cut_off = cut_off
        self._began = began

    def awaits_held_pod(self, seen: Seen, excused: Set[str]) -> bool:
        """Return whether no further pod may get the version, because a workload that holds has yet to verify it."""
        canary = seen.canary
        if seen.holds is None or not needs_restart(seen.record):
            return False
        if canary.has_begun_restarts or self._startup.has_verified(canary):
            return False
        if seen.holds.can_hold and (seen.listing.is_pending or seen.listing.error):
            return True  # only a list can show whether that pod's workload takes part
        if any(pod.restarts and has_hold(pod) for pod in self._cut_off.recent):
            return True  # its workload takes part once it has connected again, or counts as cut off
        return self._startup.has_holding_workload(canary, excused)

    def next_step(self, seen: Seen, excused: Set[str]) -> WorkloadStep | Rollback | None:
        """Return the next step while `awaits_held_pod`."""
        if not seen.all_reported or seen.listing.is_pending:
            return None
        if not seen.listing.error:
            return self._startup.next_holding_step(seen.canary, excused)
        if seen.canary.is_paused or seen.now - max(self._began, seen.listing.began) < PROGRESS_TIMEOUT_SECONDS:
            return None
        return Rollback(f"the API server does not list the pods: {seen.listing.error}")


def any_workload_holds(seen: Seen) -> bool:
    """Return whether the canary of this or another value of the secret could begin with a held pod."""
    if seen.holds is None:
        return False
    if seen.listing.is_pending or seen.listing.error:
        return seen.holds.can_hold
    return any(pod.restarts and has_hold(pod) and not is_bystander(seen.record.name, pod) for pod in seen.listing.pods)


def with_hold(undo: Undo, seen: Seen) -> Undo:
    """Add to the reason for an undo that its pod was held, and what `verify` answered."""
    answer = seen.holds.answers.get(undo.pod) if seen.holds else None
    if answer is None:
        return undo
    why = f"{undo.why}; the pod was held, and never became Ready"
    if answer not in undo.why:
        why += f" (verify: {answer})"
    return replace(undo, why=why)
