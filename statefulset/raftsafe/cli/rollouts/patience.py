"""Decides for how long a command follows a canary or a restart, unless the user has set a limit. Pure."""

from typing import TYPE_CHECKING, Final

from raftsafe.model.canaries import Step

if TYPE_CHECKING:
    from raftsafe.client.merge import Rollout

STALLED_SECONDS: Final = 360.0
"""Longer than the store waits for progress, so that the command sees the undo that follows."""
DELIVERY_SECONDS: Final = 60.0
"""How long the remaining pods may take to get the version after the canary."""
RESTART_SECONDS: Final = 720.0
"""Longer than the longest back-off between two restarts of a workload, with time to start a pod."""
_LIMITED_STEPS: Final = (Step.STARTING, Step.CHECKING, Step.WATCHED)
"""The store ends these steps itself, however long they take."""


class Patience:
    """A deadline, in monotonic seconds, that moves while a canary or a restart makes progress."""

    def __init__(self, deadline: float) -> None:
        self._deadline = deadline
        self._canary_state: object = None
        """As last seen, or None if no canary was running. Only compared for equality."""
        self._restarting: set[tuple[str, int | None]] = set()
        """Each pod that has been waited for, with its version in use. Becoming unready again is no progress."""
        self._fewest_restarting = 0

    def deadline_after(self, rollout: Rollout, now: float) -> float:
        """Take in the latest state of the rollout, and return the deadline."""
        pods = {(pod.namespace, pod.pod, pod.version, pod.well) for pod in rollout.pods if pod.in_canary}
        state = (rollout.canary, pods) if rollout.tried else None
        if state != self._canary_state or _has_limited_wait(rollout):
            self._deadline = now + (STALLED_SECONDS if rollout.tried else DELIVERY_SECONDS)
        self._canary_state = state
        in_use = {f"{pod.namespace}/{pod.pod}": pod.in_use for pod in rollout.pods}
        pending = {(pod, in_use.get(pod)) for pod in rollout.restarting}
        if pending - self._restarting or 0 < len(pending) < self._fewest_restarting:
            self._deadline = now + RESTART_SECONDS
            self._fewest_restarting = len(pending)
        self._restarting |= pending
        return self._deadline


def _has_limited_wait(rollout: Rollout) -> bool:
    """Return whether the canary waits for something that the store ends by itself. A pause has no time limits."""
    if rollout.is_paused or rollout.is_blocked:
        return False
    if rollout.tried and rollout.canary is not None and rollout.canary.behind:
        return True  # the earlier canary ends, or gives way once it waits for a user
    return any(first.step in _LIMITED_STEPS for first in rollout.first_pods)
