"""Reports what a command did to a secret's canary or rotation in progress, and to its schedule."""

from collections.abc import Iterator
from typing import Final

from raftsafe.client import appliers
from raftsafe.model.api.answers_changes import (
    AppliedSecret,
    Change,
    Granted,
    InProgress,
    Written,
    describe_brought_back,
)
from raftsafe.terminal import output

_CANARY_MESSAGES: Final = {
    "continued": "the canary of {name} continues",
    "cancelled": "the canary of {name} is cancelled, and version {version} is discarded",
    "paused": "the canary of {name} is paused until the secret is undeleted",
}
_ROTATION_MESSAGES: Final = {
    "continued": "the rotation of {name} continues",
    "cancelled": "the rotation of {name} is cancelled{discarded}",
    "paused": "the rotation of {name} is paused",
}
_CLEANUP_MESSAGES: Final = {
    "continued": "the overlap after an earlier change of {name} continues",
    "cancelled": "the overlap after an earlier change of {name} is superseded by this change",
    "paused": "the overlap after an earlier change of {name} is paused",
}
_DISCARDED: Final = {"next": ", and its new value is discarded", "canary": ", and its new value is discarded"}
"""The clause to add to the message, by the step in which a rotation was cancelled."""


def note(answer: Change | AppliedSecret) -> None:
    """Print to standard error how a change affected a canary or rotation, and whether a rotation is due soon."""
    for line in _describe_progress(answer.name, answer.in_progress) if answer.in_progress else ():
        output.note(f"note: {line}")
    if isinstance(answer, Change) and answer.applier:
        remedy = "give the secret a new value" if isinstance(answer, Granted) else "disable it in that system"
        output.note(
            f"warning: a login from {answer.name} stays valid in the system that {answer.applier} updates; "
            f"to end it, {remedy}"
        )
    if answer.rotation_due_ms:
        output.note(
            f"note: a rotation of {answer.name} is due at {output.when(answer.rotation_due_ms)}, and replaces its "
            f"generated values; to keep them: safe patch {answer.name} --rotate-every never"
        )


def describe_outcome(answer: Written) -> str:
    if answer.undone:
        result = "" if answer.undone.deleted else f" by version {answer.undone.version}"
        return f"{answer.name} version {answer.version} was stored and undone{result}"
    return f"{answer.name} is at version {answer.version}"


def warn_of_old_passwords(answer: Written) -> None:
    """Print to standard error which passwords a rollback or an undo has brought back."""
    if answer.brought_back:
        output.note(f"warning: {describe_brought_back(answer.name, answer.brought_back)}")


def _describe_progress(name: str, report: InProgress) -> Iterator[str]:
    """Describe how a change affected the canary, the wait for the applier, and the rotation that were in progress.

    The outcome `finished` has no message here, because the command that causes it reports it.
    """
    if report.canary in _CANARY_MESSAGES:
        line = _CANARY_MESSAGES[report.canary].format(name=name, version=report.discarded_version)
        others = f"; pods outside the canary get version {report.settled_version}"
        yield line + others if report.settled_version else line
    messages = _CLEANUP_MESSAGES if report.is_cleanup or report.discarded_step == "cleanup" else _ROTATION_MESSAGES
    if report.rotation in messages:
        yield messages[report.rotation].format(name=name, discarded=_DISCARDED.get(report.discarded_step, ""))
    if report.discarded_version and report.canary != "cancelled":
        yield f"version {report.discarded_version} of {name} is discarded, because it is outside its validity window"
    if report.applier == "waiting":
        is_live = not (report.replaces_unknown_logins or report.outside_window)
        earlier = "until then, any old value may still be live; " if is_live else ""
        yield (
            f"applications get the new value of {name} only when its applier has accepted it; {earlier}"
            f"follow it: safe get {name}"
        )
    yield from appliers.describe_risks(name, report)
