"""Reports the effects of a change that its author may have to act on: a discarded version, or logins at risk."""

from collections.abc import Iterator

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


def note(answer: Change | AppliedSecret) -> None:
    """Print to standard error what a change has discarded or put at risk, and whether a rotation is due soon."""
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
    """Describe the version that a change has discarded, and its wait for the applier."""
    if report.canary == "cancelled":
        yield f"the canary of {name} is cancelled, and version {report.discarded_version} is discarded"
    elif report.discarded_version:
        yield f"version {report.discarded_version} of {name} is discarded, because it is outside its validity window"
    if report.applier == "waiting":
        is_live = not (report.replaces_unknown_logins or report.outside_window)
        earlier = "until then, any old value may still be live; " if is_live else ""
        yield (
            f"applications get the new value of {name} only when its applier has accepted it; {earlier}"
            f"follow it: safe get {name}"
        )
    yield from appliers.describe_risks(name, report)
