"""Words why a canary was undone, for `safe rollout status`. Pure."""

import dataclasses
import re
from typing import Final

from raftsafe.client import canaries
from raftsafe.client.merge import Rollout, full_name
from raftsafe.model.api.answers import Canary, Standing

_HELD_POD_FAILED: Final = re.compile(
    r"(?P<pod>\S+/\S+): (?P<cause>.+); the pod was held, and never became Ready(?: \(verify: (?P<answer>.+)\))?"
)
"""The store keeps the reason for an undo only as text. Any other text is printed as it is."""


def describe_cause(canary: Canary) -> list[str]:
    """Return the lines that say why a canary was undone."""
    failure = _HELD_POD_FAILED.fullmatch(canary.why)
    if failure is None:
        return [canaries.describe_canary(canary)]
    lines = [
        f"the canary of version {canary.version} was undone: {failure['pod']} never became Ready",
        f"cause: {failure['cause']}",
    ]
    if failure["answer"]:
        lines.append(f"its last check: {failure['answer']}")
    return lines


def blames_held_pod(rollout: Rollout) -> bool:
    """Return whether a pod that never became Ready has caused an undo."""
    return rollout.canary is not None and rollout.undone and bool(_HELD_POD_FAILED.fullmatch(rollout.canary.why))


def without_failed_pod(rollout: Rollout) -> Rollout:
    """Leave out the held pod that has caused an undo. The cause names it, and safe-control is about to remove it."""
    canary = rollout.canary
    if canary is None or not rollout.undone:
        return rollout
    failure = _HELD_POD_FAILED.fullmatch(canary.why)
    if failure is None:
        return rollout
    others = [pod for pod in rollout.pods if not _is_failed_pod(pod, failure["pod"], canary)]
    if len(others) == len(rollout.pods):
        return rollout
    # Its removal is no restart that the user has to wait for, or to help with.
    return dataclasses.replace(rollout, pods=others, restarting=(), blocking=())


def _is_failed_pod(pod: Standing, name: str, canary: Canary) -> bool:
    """A StatefulSet gives the same name to the pod's successor. A pod that is no longer held may get requests."""
    if full_name(pod) != name:
        return False
    if not pod.connected:
        return not pod.counts
    return pod.in_use == canary.version and bool(pod.held)
