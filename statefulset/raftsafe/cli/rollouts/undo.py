"""Words why a canary was undone, for `safe rollout status`. Pure."""

import dataclasses
from typing import Final

from raftsafe.client import canaries
from raftsafe.client.merge import Rollout, full_name
from raftsafe.model.api.answers import UNDONE_BY, CanaryVerdict, Standing
from raftsafe.model.canaries import Cause

_CAUSES: Final[dict[str, str]] = {
    Cause.CHECK_FAILED: "{pod}",
    Cause.CRASHED: "{pod} crashed",
    Cause.NEVER_READY: "{pod} never became Ready",
    Cause.LOST_READINESS: "{pod} lost its readiness",
    Cause.PODS_VANISH: "one first pod after the other disappeared",
    Cause.PARTNER: "it shared its first pod with a secret that was undone",
    Cause.DEFECT: "no pod could use it",
    Cause.REPLACED: "a later write has replaced it",
}


def describe_cause(verdict: CanaryVerdict) -> list[str]:
    """Return the lines that say why a canary was undone."""
    lines = _describe_failure(verdict)
    if verdict.partner:
        lines.append(f"{verdict.partner} was written together with it, and may be the cause")
    return lines


def _describe_failure(verdict: CanaryVerdict) -> list[str]:
    subject = f"the canary of version {verdict.version} was"
    detail = canaries.one_line(verdict.detail)
    if verdict.cause == Cause.USER:
        undone = f"{UNDONE_BY}{canaries.one_line(verdict.by) or 'a user'}"
        return [f"{subject} {undone}: {detail}" if detail else f"{subject} {undone}"]
    if verdict.pod and canaries.is_foreign(verdict.pod):
        return [f"{subject} undone: because of a pod in another namespace"]
    if verdict.cause not in _CAUSES:  # only a sentence is stored, or only a newer release knows the cause
        return [canaries.describe_undone(verdict.version, detail or verdict.cause)]
    pod = verdict.pod or "a pod"
    if verdict.was_held:
        cause = ": ".join(filter(None, ("it crashed" if verdict.cause == Cause.CRASHED else "", detail)))
        return [f"{subject} undone: {pod} never became Ready", *([f"cause: {cause}"] if cause else [])]
    if verdict.cause == Cause.CHECK_FAILED:
        detail = detail or "its check failed"
    cause = _CAUSES[verdict.cause].format(pod=pod)
    return [f"{subject} undone: {cause}: {detail}" if detail else f"{subject} undone: {cause}"]


def held_pod(rollout: Rollout) -> str:
    """Return the pod that has caused an undo without ever becoming Ready, as namespace/name, or ""."""
    verdict = rollout.verdict
    return verdict.pod if verdict is not None and rollout.undone and verdict.was_held else ""


def without_failed_pod(rollout: Rollout) -> Rollout:
    """Leave out the held pod that has caused an undo. The cause names it, and safe-control is about to remove it."""
    if rollout.canary is None or not held_pod(rollout):
        return rollout
    others = [pod for pod in rollout.pods if not _is_failed_pod(pod, held_pod(rollout), rollout.canary.version)]
    if len(others) == len(rollout.pods):
        return rollout
    # Its removal is no restart that the user has to wait for, or to help with.
    return dataclasses.replace(rollout, pods=others, restarting=(), blocking=())


def _is_failed_pod(pod: Standing, name: str, undone_version: int) -> bool:
    """A StatefulSet gives the same name to the pod's successor. A pod that is no longer held may get requests."""
    if full_name(pod) != name:
        return False
    if not pod.connected:
        return not pod.counts
    return pod.in_use == undone_version and bool(pod.held)
