"""Decides what has become of a value: the last line and the exit code of each command that follows one. Pure."""

import enum
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from raftsafe.client import canaries
from raftsafe.client.errors import DONE, REFUSED, UNAVAILABLE
from raftsafe.client.merge import Rollout, few_pods, full_name
from raftsafe.model.api.answers import CanaryVerdict, Standing, Version
from raftsafe.model.canaries import Evidence

MAX_PODS_SHOWN: Final = 10


class Word(enum.StrEnum):
    PASSED = enum.auto()
    UNDONE = enum.auto()
    WAITING = enum.auto()
    UNTRIED = enum.auto()


class Outcome(NamedTuple):
    exit_code: int
    word: Word | None = None
    """None for a value without a canary, about which the summary has said everything."""
    text: str = ""

    @property
    def line(self) -> str:
        return f"{self.word}: {self.text}" if self.word else ""


class Fate(NamedTuple):
    """What the store has recorded about the version that a command follows."""

    version: int
    verdict: CanaryVerdict | None = None
    had_canary: bool = False
    replaced_by: int = 0
    """A later version, unless the later ones have kept the value."""


def trace(followed: int, newest: int, history: Sequence[Version]) -> Fate:
    """Return the fate of a version that had a canary, and is not the `newest` one."""
    own = next((each for each in history if each.version == followed), None)
    if own is None or history[0].version < newest:  # it was pruned, or the node lags
        return Fate(followed, had_canary=True, replaced_by=newest)
    for later in reversed([each for each in history if each.version > followed]):
        is_step = later.author and later.author.kind == "rotation"
        if later.version == own.continued_in or (is_step and later.verdict):
            own = later
        elif not is_step and later.version > (own.continued_in or 0) and _replaces(later, own):
            return Fate(own.version, own.verdict or None, had_canary=True, replaced_by=later.version)
    return Fate(own.version, own.verdict or None, had_canary=True)


def _replaces(later: Version, own: Version) -> bool:
    """A patch of other fields, which has waited for the end of the canary, leaves the value in force."""
    if not (own.verdict and own.changes and later.changes):
        return True
    own_fields = {*own.changes.added, *own.changes.changed, *own.changes.removed, *own.changes.perhaps_changed}
    changes = later.changes
    return not own_fields.isdisjoint((*changes.added, *changes.changed, *changes.removed, *changes.perhaps_changed))


def decide(rollout: Rollout, fate: Fate, *, awaits_all_pods: bool) -> Outcome:
    """Return the outcome. Without `awaits_all_pods`, the pods that the canary has not waited for do not delay it."""
    if is_superseded_undo(rollout, fate.verdict):
        text = f"version {fate.version} is withdrawn, and the secret has gone on to version {rollout.version}"
        return Outcome(REFUSED, Word.UNDONE, text)
    if rollout.canary is not None and rollout.undone:
        return Outcome(REFUSED, Word.UNDONE, describe_undo(rollout.version, is_deleted=rollout.canary.absent))
    if fate.replaced_by:
        return Outcome(REFUSED, Word.UNDONE, f"version {fate.version} was replaced by version {fate.replaced_by}")
    if rollout.tried and (awaits_all_pods or fate.verdict is None):
        return Outcome(UNAVAILABLE, Word.WAITING, _describe_wait(rollout))

    ended = _of_ended_canary(rollout, fate)
    if rollout.failing:
        without_canary = f"version {rollout.version} has gone to all pods without a canary"
        text = f"{ended.text or without_canary}; {_describe_failing(rollout)}"
        return Outcome(REFUSED, ended.word or Word.UNTRIED, text)
    if awaits_all_pods and not rollout.complete:
        return Outcome(UNAVAILABLE, ended.word and Word.WAITING, f"{ended.text}; its rollout is not complete")
    if awaits_all_pods and rollout.unchecked:
        text = f"the check of version {rollout.version} has no result yet in {_name(rollout.unchecked)}"
        return Outcome(UNAVAILABLE, Word.WAITING, text)
    return _with_advice(ended, rollout)


def worst(exit_codes: Iterable[int]) -> int:
    """Return the exit code for several secrets. A failure is certain, so it counts for more than a wait."""
    return max(exit_codes, key=[DONE, UNAVAILABLE, REFUSED].index, default=DONE)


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
    pods = few_pods(rollout.pause.pods, MAX_PODS_SHOWN)
    if not rollout.pause.complete:
        text = f"the first pods are not all Ready with version {version}"
        return f"{text}, only {pods}" if pods else text
    if not pods:
        return f"no pod has version {version}"
    text = f"version {version} is only in {pods}"
    without_pod = canaries.name_workloads(each.workload for each in rollout.pause.workloads if not each.pod)
    return f"{text}, and in no pod of {without_pod}" if without_pod else text


def _describe_wait(rollout: Rollout) -> str:
    assert rollout.canary is not None
    subject = f"the canary of version {rollout.version}"
    if rollout.is_paused:
        return f"the canary is paused, and {describe_pause(rollout)}; {canaries.describe_decision(rollout.name)}"
    if rollout.is_blocked:
        obstacle = canaries.describe_block(rollout.canary)
        return f"{subject} is blocked: {obstacle}; {canaries.describe_way_out(rollout.name)}"
    state = canaries.describe_later_start(rollout.canary) or f"{subject} is still running"
    return f"{state}; follow it: safe rollout status {rollout.name} --wait"


def _of_ended_canary(rollout: Rollout, fate: Fate) -> Outcome:
    """Return the outcome that the verdict alone gives."""
    verdict = fate.verdict
    subject = f"version {fate.version}"
    if verdict is not None and verdict.outcome == "passed":
        if not canaries.is_proved(verdict):
            return Outcome(UNAVAILABLE, Word.UNTRIED, f"pods have {subject}, but no check or probe has tested it")
        test = "its check" if any(proof.evidence == Evidence.CHECK for proof in verdict.proofs) else "its probes"
        exceptions = ", with the exceptions above" if verdict.gaps or rollout.unproved else ""
        return Outcome(DONE, Word.PASSED, f"{subject} passed {test}{exceptions}")
    if rollout.untried or verdict is not None:
        return Outcome(DONE, Word.UNTRIED, canaries.describe_untried(fate.version, rollout.no_canary, verdict))
    if fate.had_canary:  # a store of 0.11.0 or earlier keeps no verdict
        return Outcome(DONE, Word.PASSED, f"{subject} passed its canary")
    return Outcome(DONE)


def _with_advice(ended: Outcome, rollout: Rollout) -> Outcome:
    if ended.word == Word.PASSED:  # a check is all that a canary can see, and that command says what else to look at
        return ended._replace(text=f"{ended.text}. Before you revoke the old value: safe history {rollout.name} --pods")
    if ended.exit_code == UNAVAILABLE:
        advice = f"test it yourself, and add `raftsafe.io/verify`; to go back: safe rollback {rollout.name}"
        return ended._replace(text=f"{ended.text}; {advice}")
    return ended


def _describe_failing(rollout: Rollout) -> str:
    if all(pod.outside_canary for pod in rollout.failing):
        return (
            "the applier fails its check, so the system that it updates may refuse the current login, or accept a "
            "retired one; the applier's log has the cause"
        )
    text = f"the check now fails in {_name(rollout.failing)}"
    if rollout.version == 1:
        return text
    return f"{text}; to go back to the previous value: safe rollback {rollout.name}"


def _name(pods: Sequence[Standing]) -> str:
    return few_pods(list(map(full_name, pods)), MAX_PODS_SHOWN)
