"""Keeps the first wave of a paused canary at one pod, and finds the pods that a user can check. Pure.

A paused canary has that one pod among those that reload the secret, and a first pod in each workload that reads it at
startup (startup.py). A pod that terminates gets a successor. Only the failure of a pod undoes the version.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence, Set

from node.canaries._bystanders import is_bystander
from node.canaries.health import HolderState, Listing, PodHealth
from node.canaries.progress import CanaryProgress
from node.canaries.readers import Readers
from node.canaries.report import CanaryReport
from node.canaries.updates import is_leaving
from node.store.records import Record


class PausedWave:
    """The pods of a paused canary, as of one list. `able` has the UIDs of those that can try the version."""

    def __init__(self, record: Record, listing: Listing, readers: Readers, able: Set[str]) -> None:
        assert record.trying is not None
        self._secret = record.name
        self._admitted = record.trying.first
        self._has_list = not listing.error
        self._readers = readers
        self._pods = {pod.full_name: pod for pod in listing.pods if not is_leaving(pod)}
        sizes = Counter(pod.group for pod in self._pods.values())
        alone = {name for name, pod in self._pods.items() if sizes[pod.group] == 1}
        has_choice = any(pod.uid in able for name, pod in self._pods.items() if name not in alone)
        self.spared = alone if has_choice else set()
        """The only pods of their workloads, by namespace/name, if a pod of a larger workload can try the version."""
        self.has_trying_pod = self._admitted in self._pods and self._pods[self._admitted].uid in able
        """Whether the pod of the wave can try the version."""

    def _is_occupied(self, progress: CanaryProgress) -> bool:
        """Return whether the pod of the wave may have the version, or may come back under its name."""
        if not self._admitted or progress.is_unable(self._admitted):
            return False
        return self._admitted in self._pods if self._has_list else not progress.has_left(self._admitted)

    def awaits_pod(self, reports: Sequence[CanaryReport], progress: CanaryProgress) -> bool:
        """Return whether the pod of the wave exists, and is connected to no node."""
        return self._is_occupied(progress) and not any(report.admitted_count for report in reports)

    def may_admit(self, pod: str, progress: CanaryProgress) -> bool:
        """Return whether this pod (namespace/name) may become the pod of the wave."""
        return pod not in self.spared and not self._is_occupied(progress)

    def ready_pods(self, reports: Sequence[CanaryReport], health: PodHealth) -> tuple[str, ...]:
        """Return the pods that are Ready with what the version changes. Another team's count only if no other does."""
        # Without a list, or in `safe dev`, whose pods have no status, only the sidecar of the wave's pod can tell.
        if not self._has_list or (self._admitted in self._pods and self._pods[self._admitted].status is None):
            is_healthy = sum(report.admitted_count - report.waiting_count for report in reports) > 0
            return (self._admitted,) if is_healthy else ()
        ready = [
            pod
            for pod in self._pods.values()
            if health.states.get(pod.uid) in (HolderState.OBSERVED, HolderState.HEALTHY)
            if self._readers.gets_change(pod) and not pod.is_job
        ]
        own = [pod for pod in ready if not is_bystander(self._secret, pod)]
        return tuple(sorted(pod.full_name for pod in own or ready))
