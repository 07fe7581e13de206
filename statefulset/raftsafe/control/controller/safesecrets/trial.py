"""Builds the status of a SafeSecret whose values are in a canary, or were in one. Pure.

The store's *verdict* says how a canary has ended. A version that release 0.11.0 has passed has none, so the marks of
the history decide then. reconcile.py explains the other terms.
"""

from collections.abc import Iterable
from typing import Any

from raftsafe.client.canaries import describe_canary, describe_decision, describe_skipped, describe_way_out, is_proved
from raftsafe.control.controller.safesecrets.reconcile import (
    BLOCKED,
    FAILED_MARKS,
    PAUSED,
    TRYING,
    UNDONE,
    WAITS,
    Marks,
    Resource,
    current_condition,
    name_of,
    ready_condition,
    stored_status,
    with_ready_condition,
)
from raftsafe.model.api.answers import Canary, CanaryVerdict, Secret, Version


def has_rotation_on_trial(stored: Secret | None) -> bool:
    """Return whether a canary tries a step of a rotation. The store takes no spec with a canary meanwhile."""
    canary = None if stored is None else stored.canary
    return canary is not None and canary.state == "running" and bool(canary.is_rotation)


def still_waits(resource: Resource, stored: Secret | None) -> bool:
    """Return whether the store would refuse the spec again. An attempt changes the status, which starts the next."""
    return current_condition(resource).get("reason") == WAITS and has_rotation_on_trial(stored)


def verdict_of(version: int, stored: Secret | None, history: Iterable[Version]) -> CanaryVerdict | None:
    """Return how the canary of a version has ended, or None if the store does not say."""
    verdicts = (stored.verdict if stored else None, *(entry.verdict for entry in history))
    return next((verdict for verdict in verdicts if verdict and verdict.version == version), None)


def trial_status(
    resource: Resource, stored: Secret | None, now: str, marks: Marks = None, verdict: CanaryVerdict | None = None
) -> dict[str, Any]:
    """Return the status of a resource that is on trial: passed, still running, or undone. A version that was replaced
    or deleted during its canary counts as undone. `verdict` is that of the resource's version.
    """
    version = resource["status"]["version"]
    namespace = resource["metadata"]["namespace"]
    canary = None if stored is None else stored.canary
    own_canary = canary if canary is not None and canary.version == version else None
    # The status already says that it was undone, which is final until the spec changes.
    if ready_condition(resource["status"]).get("reason") == UNDONE:
        return dict(resource["status"])
    if verdict is not None and verdict.outcome != "undone":  # that holds even if the secret has changed since
        gaps = describe_skipped(verdict.gaps, namespace)
        if verdict.outcome == "passed" and not is_proved(verdict):
            gaps.insert(0, "no check or probe has tested it")
        return stored_status(resource, version, now, verdict.outcome == "untried", gaps)
    if stored is not None and own_canary is None and verdict is None:
        # The version has no canary any more. Its mark is "" if it passed, and None if the history is not available.
        mark = _mark(version, stored, marks)
        if mark is not None and mark not in FAILED_MARKS:
            return stored_status(resource, version, now, mark == "untried")
    if stored is not None and own_canary is not None and own_canary.state == "running" and not stored.deleted:
        return with_ready_condition(resource, None, _reason(own_canary), _describe_running(resource, own_canary), now)
    outcome = f"version {version} was replaced or deleted during its canary"
    if own_canary is not None and own_canary.state == "undone":
        outcome = describe_canary(own_canary, namespace, verdict=verdict)
    # A right value that was undone with its partner needs a new spec too.
    retry = "it is not written again until the spec changes, so to retry a value, seal it again"
    return with_ready_condition(resource, False, UNDONE, f"{outcome}; {retry}", now)


def _mark(version: int, stored: Secret, marks: Marks) -> str | None:
    if stored.version == version:
        return "untried" if stored.untried else ""
    return (marks or {}).get(version)


def _reason(canary: Canary) -> str:
    if canary.is_paused:
        return PAUSED
    return BLOCKED if canary.is_blocked else TRYING


def _describe_running(resource: Resource, canary: Canary) -> str:
    """Describe a canary for somebody whose deployment waits for it."""
    name = name_of(resource)
    progress = describe_canary(canary, resource["metadata"]["namespace"])
    if canary.is_paused:
        tools = "a tool that waits for Ready cannot end the pause, so run Helm without --wait"
        return f"{progress}; {describe_decision(name)}; {tools}"
    if canary.is_blocked:
        return f"{progress}; {describe_way_out(name)}"
    if canary.behind:
        return f"{progress}; it goes on by itself when that one has ended; to go back: `safe rollout undo {name}`"
    tools = "a canary can outlast the timeout of Helm or Flux, so set that to 15m"
    return f"{progress}; {tools}"
