"""Follows the rolling update in which one workload tries a version at startup. Pure.

A new pod has started with the version. An old pod has not, and a restart of its workload would replace it.
"""

import enum
from collections.abc import Mapping, Sequence
from typing import Final

from raftsafe.node.canaries.health import Listing, RecipientState
from raftsafe.node.canaries.progress import POD_GONE_SECONDS, PROGRESS_TIMEOUT_SECONDS
from raftsafe.node.kube.census import Pod
from raftsafe.node.store.canary import Canary

STALLED_SECONDS: Final = 60.0
"""How long a rolling update with healthy new pods may replace no other before it counts as finished."""
UNSCHEDULED_SECONDS: Final = 120.0
"""How long a pod may wait for a Kubernetes node, which an autoscaler may be adding, before the canary moves on."""
_RUNNING: Final = (RecipientState.STARTING, RecipientState.OBSERVED, RecipientState.HEALTHY)


class Phase(enum.StrEnum):
    """How far a workload is. The API shows the values, except PASSED."""

    NOT_RESTARTED = "not_restarted"
    UPDATING = "updating"
    STARTING = "starting"
    OBSERVED = "observed"
    PENDING = "pending"
    STALLED = "stalled"
    PAUSED = "paused"
    PASSED = "passed"
    GONE = "gone"
    NOT_EVICTED = "not_evicted"
    LAST = "last"
    OTHER_CANARY = "other_canary"


class Update:
    """What one leader has seen of one workload. Times are monotonic seconds."""

    def __init__(self, skipped_as: str = "") -> None:
        """`skipped_as` is the reason for which an earlier leader has skipped the workload, if any."""
        self.account = ""
        self.pods: Sequence[Pod] = ()
        self.phase = Phase.PENDING if skipped_as == Phase.PENDING else Phase.NOT_RESTARTED
        self.skipped_as = skipped_as
        """Why the canary does not wait for the workload, or "" if it does."""
        self.has_old_pods = True
        """A restart would still replace some of its pods."""
        self._awaited: set[str] = set()
        """The new pods at the end of the update. Later ones can fail the canary, but scaling must not prolong it."""
        self._is_complete = False
        self._exists = True
        """It has a pod, or is going to get one."""
        self._progress: object = None
        """Changes whenever the update advances. Only compared for equality."""
        self._progress_at = 0.0

    def follow(
        self,
        canary: Canary,
        pods: Sequence[Pod],
        states: Mapping[str, RecipientState],
        listing: Listing,
        now: float,
        next_account: str = "",
    ) -> None:
        """Set `phase` and `skipped_as` from the workload's pods. `states` has all new pods of any workload, by UID.

        If the workload is between two pods, `next_account` is its service account.
        """
        if self._is_complete:
            return
        self.pods = pods
        self._exists = bool(pods or next_account)
        if self._exists:
            self.account = next_account or max(pods, key=lambda pod: pod.created_ms).account
        new = {pod.uid: states[pod.uid] for pod in pods if pod.uid in states}
        old = [pod for pod in pods if pod.uid not in new and pod.uid not in listing.kept]
        self.has_old_pods = bool(old)
        if old:  # the restart also replaces the first pod, so that pod does not show that it has begun
            new = {uid: state for uid, state in new.items() if not canary.is_first_pod(self.account, uid)}
        is_running = any(state in _RUNNING for state in new.values())
        phase = self._running_phase(new, old) if is_running else self._idle_phase(canary, bool(new), old, listing)
        # During a pause, a deployment can still replace the pod that has passed, so the workload stays observed.
        self._is_complete = phase is Phase.PASSED and not canary.is_paused
        stage = canary.restart_stage, canary.last
        progress = phase, is_running, stage, {pod.uid for pod in old if not is_pending(pod)}
        if progress != self._progress:
            self._progress = progress
            self._progress_at = now
        self._conclude(phase, is_running, is_overdue=now - self._progress_at >= self._patience(is_running))

    def _running_phase(self, new: Mapping[str, RecipientState], old: Sequence[Pod]) -> Phase:
        """Return the phase of a workload in which some new pod runs."""
        if not any(new.get(uid) in _RUNNING for uid in self._awaited):
            self._awaited = set(new) if not old and RecipientState.HEALTHY in new.values() else set()
        states = {new.get(uid) for uid in self._awaited or new}
        if RecipientState.STARTING in states:
            return Phase.STARTING
        if RecipientState.OBSERVED in states:
            return Phase.OBSERVED
        return Phase.PASSED if self._awaited and RecipientState.PENDING not in states else Phase.UPDATING

    def _idle_phase(self, canary: Canary, has_new: bool, old: Sequence[Pod], listing: Listing) -> Phase:
        """Return the phase of a workload in which no new pod runs."""
        if has_new:
            return Phase.PENDING
        if not old:
            return Phase.PAUSED if self.pods else Phase.UPDATING
        running = [pod for pod in old if not is_pending(pod)]
        is_restarted = all(pod.uid in listing.outdated or is_disrupted(pod) for pod in running)
        # The time of the admission is rounded down, because Kubernetes' timestamps have whole seconds.
        since_ms = 0 if is_restarted or self.phase is Phase.PENDING else canary.since_ms - canary.since_ms % 1000
        if any(is_pending(pod) and pod.created_ms >= since_ms for pod in old):
            return Phase.PENDING
        return Phase.UPDATING if is_restarted else Phase.NOT_RESTARTED

    def _patience(self, is_running: bool) -> float:
        """Return how long the update may stand still."""
        if not self._exists:
            return POD_GONE_SECONDS
        if not all(pod.scheduled for pod in self.pods):
            return UNSCHEDULED_SECONDS
        is_busy = any(is_pending(pod) or is_disrupted(pod) for pod in self.pods)
        return STALLED_SECONDS if is_running and not is_busy else PROGRESS_TIMEOUT_SECONDS

    def _conclude(self, phase: Phase, is_running: bool, *, is_overdue: bool) -> None:
        """Stop waiting for an update that has stood still for too long. It stays skipped until it moves again."""
        if phase is Phase.UPDATING:
            if is_running:
                outcome = Phase.PASSED
            elif self._exists:
                outcome = Phase.STALLED
            else:
                outcome = Phase.GONE
            if is_overdue or self.skipped_as == outcome:
                phase = outcome
        is_stuck = phase is Phase.PENDING and (is_overdue or self.skipped_as == phase)
        self.phase = phase
        self.skipped_as = phase.value if is_stuck or phase in (Phase.STALLED, Phase.PAUSED) else ""


def is_disrupted(pod: Pod) -> bool:
    return pod.status is not None and pod.status.is_disrupted


def is_leaving(pod: Pod) -> bool:
    """Return whether the pod is terminating. Unlike one on a NotReady Kubernetes node, it cannot come back."""
    return pod.status is not None and pod.status.leaving


def is_unready(pod: Pod) -> bool:
    """Return whether the pod has started, and is not Ready because of its application."""
    return pod.status is not None and not (pod.status.ready or is_pending(pod) or is_disrupted(pod))


def is_pending(pod: Pod) -> bool:
    """Return whether the pod waits for a Kubernetes node, an image or a volume."""
    return pod.status is not None and not (pod.status.running or pod.status.leaving or pod.status.crashes)
