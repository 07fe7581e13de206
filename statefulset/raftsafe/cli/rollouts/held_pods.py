"""Words what a canary's held pods wait for, across the polls of `safe rollout status --wait`. Pure."""

from typing import Final

from raftsafe.client.merge import Rollout, few_pods, full_name

USUAL_HOLD_SECONDS: Final = 60.0
"""A check has usually passed or failed by then. Its earlier answers would alarm in vain while the application starts,
or be repeated by the undo."""


class HeldPods:
    """Follows the pods that are held for one version."""

    def __init__(self) -> None:
        self._held_since: dict[str, float] = {}
        self._told_answers: set[str] = set()

    def news(self, rollout: Rollout, now: float) -> list[str]:
        """Return the lines that have not been told yet. `now` is monotonic."""
        lines = []
        for pod in rollout.counted:
            if not pod.connected or pod.held_version != rollout.version:
                continue
            name = few_pods([full_name(pod)], 1)
            # In the restart that follows a first pod, every new pod is held for a moment.
            if not self._held_since and not rollout.has_passed_a_stage:
                lines.append(f"first pod: {name} is held, and not Ready until its check passes")
            since = self._held_since.setdefault(full_name(pod), now)
            if now - since >= USUAL_HOLD_SECONDS and pod.held not in self._told_answers:
                self._told_answers.add(pod.held)
                lines.append(f"{name} is still held: {pod.held}")
        return lines
