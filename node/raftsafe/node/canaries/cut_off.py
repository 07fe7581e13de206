"""Delays a canary while a running pod is cut off: Kubernetes lists it, but its sidecar is connected to no node. Pure.

Such a pod can neither try the version nor fail with it, so its silence is no evidence either way. The canary does not
end, and no time limit undoes it, until the pod reconnects or is deleted. A real failure still undoes it, and the user
can promote or undo it. A bystander (bystanders.py) delays nothing.

Beside its report, each node announces the digests of its connected pods. Until every node has done so,
no pod counts as cut off.
"""

import math
from collections.abc import Iterable, Sequence, Set
from typing import Final

from raftsafe.model.api.answers import Standing
from raftsafe.model.kube.pods import mode_for
from raftsafe.node.canaries.bystanders import is_bystander
from raftsafe.node.canaries.health import Listing
from raftsafe.node.canaries.progress import POD_GONE_SECONDS, PROGRESS_TIMEOUT_SECONDS, Admission, Rollback
from raftsafe.node.canaries.report import CanaryReport
from raftsafe.node.kube.census import Pod
from raftsafe.node.rotations.report import DIGEST_BYTES, pod_digest
from raftsafe.node.store.canary import Wave, admission_index
from raftsafe.node.store.records import Record

CUT_OFF: Final = "cut_off"
"""Why the canary waits for the workload of such a pod."""


def digests_of(standings: Iterable[Standing]) -> bytes:
    """Return what a node announces about its connected pods."""
    return b"".join(pod_digest(pod.namespace, pod.serviceaccount, pod.pod) for pod in standings)


def connected_pods(announced: Iterable[object]) -> set[bytes] | None:
    """Return the digests that all nodes have announced, or None if one of them has announced none."""
    connected: set[bytes] = set()
    for digests in announced:
        if not isinstance(digests, bytes):
            return None
        connected.update(digests[start : start + DIGEST_BYTES] for start in range(0, len(digests), DIGEST_BYTES))
    return connected


def must_connect(secret: str, pod: Pod) -> bool:
    """Return whether the pod is cut off unless its sidecar is connected.

    That excludes a pod that has not started, is leaving, is on a NotReady Kubernetes node, has no sidecar, or belongs
    to a Job, which completes with the values that it has.
    """
    status = pod.status
    if status is None or status.finished or status.leaving or (status.is_disrupted and not status.is_sidecar_down):
        return False
    return pod.scheduled and pod.has_started and not pod.is_job and mode_for(pod.sidecars, secret) == "run"


class CutOffPods:
    """What one leader has seen of the cut-off pods of one canary. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._pods: list[Pod] = []
        self.bystanders: list[Pod] = []
        """The cut-off pods that the canary does not wait for."""
        self._since: dict[str, float] = {}
        """When each of them was first missed, by UID."""
        self._now = 0.0
        self._awaits_list = self._has_list_error = False
        self._restart_excused_until = -math.inf

    def update(self, secret: str, listing: Listing, connected: Set[bytes] | None, now: float) -> None:
        """Compare the pods that exist with those that are `connected`. While that is unknown, nothing changes."""
        self._now = now
        self._has_list_error = bool(listing.error)
        if connected is None:
            return
        self._awaits_list = listing.is_pending
        missing = [pod for pod in listing.pods if pod_digest(*pod.key) not in connected and must_connect(secret, pod)]
        self._pods = [pod for pod in missing if not is_bystander(secret, pod)]
        self.bystanders = [pod for pod in missing if is_bystander(secret, pod)]
        self._since = {pod.uid: self._since.get(pod.uid, now) for pod in self._pods}
        if any(pod.restarts for pod in self.lasting):
            self._restart_excused_until = now + PROGRESS_TIMEOUT_SECONDS

    @property
    def lasting(self) -> list[Pod]:
        """The pods that have been cut off for longer than a move to another store node takes."""
        return [pod for pod in self._pods if self._now - self._since[pod.uid] >= POD_GONE_SECONDS]

    @property
    def recent(self) -> list[Pod]:
        """The pods that may only be moving to another store node."""
        return [pod for pod in self._pods if self._now - self._since[pod.uid] < POD_GONE_SECONDS]

    def delays_waves(self, record: Record, reports: Sequence[CanaryReport]) -> bool:
        """Return whether the waves have lost all their pods, and one of them still runs.

        It may have the version, so no other pod takes its place. It is not gone either, so the version is not blamed.
        """
        canary = record.trying
        assert canary is not None
        if any(report.admitted_count or report.failure_message for report in reports):
            return False
        reloading = (pod for pod in self._pods if not pod.restarts and record.name not in pod.variables)
        return any(admission_index(record.name, canary, pod.full_name) for pod in reloading)

    def unless_delayed[Step](self, step: Step) -> Step | None:
        """Return a step of the startup stage, which is the last, or None if it must wait.

        A rollback there means that a new pod is overdue. safe-control gets its full time once no pod is cut off.
        """
        if isinstance(step, Rollback):
            return None if self._now < self._restart_excused_until and not self._has_list_error else step
        is_end = isinstance(step, Admission) and step.wave == Wave.OVER
        return None if is_end and (self._pods or self._awaits_list) else step
