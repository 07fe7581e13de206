"""Keeps the first wave of a paused canary at one pod, and finds the pods that a user can check. Pure.

A paused canary has that one pod among those that reload the secret, and a first pod in each workload that reads it at
startup (_vacancies.py). A pod that terminates gets a successor. Only the failure of a pod undoes the version.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence, Set
from dataclasses import dataclass

from node.canaries._bystanders import is_bystander
from node.canaries._seen import Seen
from node.canaries.health import HolderState, PodHealth
from node.canaries.progress import Admission, CanaryProgress
from node.canaries.readers import Readers
from node.canaries.updates import is_leaving
from node.rotations.census import Pod


@dataclass(frozen=True)
class PauseStatus:
    """Where a pause stood at one decision."""

    index: int
    """The log index of the secret's last change. The status says nothing about a later one."""
    listed: Sequence[Pod] = ()
    """All pods that use the secret."""
    ready: tuple[str, ...] = ()
    """The pods that a user can check, as namespace/name."""
    is_complete: bool = False
    """Whether no other pod is expected to get the version before a user decides."""


class PausedWave:
    """The first wave of a paused canary, at one decision. The *wave's pod* is the one that it has admitted."""

    def __init__(self, seen: Seen, progress: CanaryProgress, readers: Readers, able: Set[str]) -> None:
        """`able` has the UIDs of the pods that can try the version."""
        self._seen = seen
        self._progress = progress
        self._readers = readers
        self._able = able
        self._admitted = seen.canary.first
        """The wave's pod as namespace/name, or ""."""
        self._staying = {pod.full_name: pod for pod in seen.listing.pods if not is_leaving(pod)}
        """The listed pods that are not terminating."""

    @property
    def spared(self) -> set[str]:
        """The only pods of their workloads, by namespace/name, if a pod of a larger workload can try the version.

        A wrong value in such a pod would take its whole workload down for as long as the pause lasts.
        """
        pods = self._staying.values()
        sizes = Counter(pod.group for pod in pods)
        has_choice = any(pod.uid in self._able and sizes[pod.group] > 1 for pod in pods)
        if not has_choice:
            return set()
        return {pod.full_name for pod in pods if sizes[pod.group] == 1}

    @property
    def has_trying_pod(self) -> bool:
        """Whether the wave's pod exists, and can try the version."""
        pod = self._staying.get(self._admitted)
        return pod is not None and pod.uid in self._able

    @property
    def awaits_pod(self) -> bool:
        """Whether the wave's pod exists, and is connected to no node."""
        return self._is_occupied() and not self._seen.has_pod_in_wave

    def allows(self, step: Admission) -> bool:
        """Return whether the pause lets the waves take this step, which is so only if it fills the empty first wave."""
        if not step.pod:
            return False  # only the first wave admits a pod by name
        return step.pod not in self.spared and not self._is_occupied()

    def _is_occupied(self) -> bool:
        """Return whether the wave's pod may have the version, or may come back under its name."""
        if not self._admitted or self._progress.is_unable(self._admitted):
            return False
        if self._seen.listing.error:
            # A silent pod may still run with the version, so only its sidecar's goodbye frees the place.
            return not self._progress.has_left(self._admitted)
        return self._admitted in self._staying

    def ready_pods(self, health: PodHealth) -> tuple[str, ...]:
        """Return the pods that are Ready with what the version changes. Another team's count only if no other does."""
        if self._lacks_pod_status():
            # Only the sidecar of the wave's pod can tell.
            healthy_count = sum(report.admitted_count - report.waiting_count for report in self._seen.reports)
            return (self._admitted,) if healthy_count > 0 else ()
        ready = [pod for pod in self._staying.values() if self._can_be_checked(pod, health)]
        own = [pod for pod in ready if not is_bystander(self._seen.record.name, pod)]
        return tuple(sorted(pod.full_name for pod in own or ready))

    def _lacks_pod_status(self) -> bool:
        """Return whether Kubernetes says nothing about readiness: without a list of pods, and in `safe dev`."""
        if self._seen.listing.error:
            return True
        pod = self._staying.get(self._admitted)
        return pod is not None and pod.status is None

    def _can_be_checked(self, pod: Pod, health: PodHealth) -> bool:
        if pod.is_job:
            return False  # it may finish at any moment
        is_ready_with_version = health.states.get(pod.uid) in (HolderState.OBSERVED, HolderState.HEALTHY)
        return is_ready_with_version and self._readers.gets_change(pod)
