"""Words the last line of `safe rollout status`, which begins with the outcome of a canary. Pure."""

from typing import Final

from raftsafe.client import canaries
from raftsafe.client.merge import Rollout, few_pods
from raftsafe.model.api.answers import CanaryVerdict

MAX_PAUSED_PODS_SHOWN: Final = 10


def describe(rollout: Rollout, followed: int, verdict: CanaryVerdict | None) -> str:
    """Return the outcome, or "" if no canary is known to have run.

    `followed` is the version whose canary the command has seen running, or 0. `verdict` is that of this version, or
    else of the newest one.
    """
    version = followed or rollout.version
    canary = rollout.canary
    if is_superseded_undo(rollout, verdict):
        return f"undone: version {version} is withdrawn, and the secret has gone on to version {rollout.version}"
    if canary is not None and rollout.undone:
        return f"undone: {describe_undo(rollout.version, is_deleted=canary.absent)}"
    if rollout.is_paused:
        return f"paused: {describe_pause(rollout)}; {canaries.describe_decision(rollout.name)}"
    if canary is not None and rollout.is_blocked:
        blocked = f"the canary of version {rollout.version} is blocked: {canaries.describe_block(canary)}"
        return f"not finished: {blocked}; {canaries.describe_way_out(rollout.name)}"
    if rollout.tried:
        return f"not finished: the canary of version {rollout.version} is still running"
    if verdict is not None and verdict.outcome == "passed":
        return _describe_pass(verdict, rollout)
    if version != rollout.version:
        return f"ended: version {version} was replaced by version {rollout.version}"
    if rollout.untried or verdict is not None:
        return f"untried: {canaries.describe_untried(version, rollout.no_canary, verdict)}{_rest(rollout)}"
    return f"ended: the store has no verdict on the canary of version {version}" if followed else ""


def is_superseded_undo(rollout: Rollout, verdict: CanaryVerdict | None) -> bool:
    """Return whether a verdict is an undo that the rollout does not show, because the secret was written since."""
    if verdict is None or verdict.outcome != "undone":
        return False
    return rollout.canary is None or rollout.canary.version != verdict.version


def describe_undo(version: int, *, is_deleted: bool) -> str:
    """Say what an undo has left. `version` is the one that the undo has written."""
    if is_deleted:
        return "the new value is withdrawn, and the secret has no value."
    return f"the previous value is back, as version {version}. Do not revoke it at its provider."


def describe_pause(rollout: Rollout) -> str:
    """Name the pods at which a paused canary has stopped."""
    version = rollout.version
    if rollout.pause is None:  # it has no plan yet
        return f"one pod of each workload at most has version {version}"
    pods = few_pods(rollout.pause.pods, MAX_PAUSED_PODS_SHOWN)
    if not rollout.pause.complete:
        text = f"the first pods are not all Ready with version {version}"
        return f"{text}, only {pods}" if pods else text
    if not pods:
        return f"no pod has version {version}"
    text = f"version {version} is only in {pods}"
    without_pod = canaries.name_workloads(each.workload for each in rollout.pause.workloads if not each.pod)
    return f"{text}, and in no pod of {without_pod}" if without_pod else text


def _rest(rollout: Rollout) -> str:
    return "" if rollout.complete else "; its rollout is not complete"


def _describe_pass(verdict: CanaryVerdict, rollout: Rollout) -> str:
    healthy = f"pods stayed healthy with version {verdict.version}"
    if verdict.version != rollout.version:
        outcome = "passed in part" if verdict.gaps else "passed"
        return f"{outcome}: {healthy}, which version {rollout.version} has replaced since"
    rest = _rest(rollout)
    if verdict.gaps or rollout.unproved:
        return f"passed in part: {healthy}, with the exceptions above{rest}"
    if rest:
        return f"passed: {healthy}{rest}"
    # The line above has the version. Health is all that a canary can see, and that command says what else to check.
    return f"passed: pods stayed healthy. Before you revoke the old value: safe history {rollout.name} --pods"
