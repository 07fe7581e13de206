"""Connects the certificate checks (node/certificates) to the commands and responses of put, patch and apply."""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from raftsafe.model.api.answers_changes import AppliedSecret, Written
from raftsafe.node.api import context
from raftsafe.node.certificates import checks
from raftsafe.node.certificates.checks import Finding
from raftsafe.node.store import commands


def mark_defects[Command: commands.Command](
    command: Command, findings: Sequence[Finding], changed: Collection[str]
) -> Command:
    """Return the command with a defect noted on each put that starts a canary, if the `changed` fields have one.

    The store undoes such a canary at once. A put with the purpose "continue" carries an edit over to a running canary,
    and is not marked.
    """
    if not findings:
        return command
    if isinstance(command, commands.Batch):
        return replace(command, changes=tuple(mark_defects(part, findings, changed) for part in command.changes))
    if isinstance(command, commands.Put) and command.canary and command.purpose != "continue":
        return replace(command, defect=checks.defect(findings, changed))
    return command


def with_warnings[Answer: (Written, AppliedSecret)](answer: Answer, findings: Sequence[Finding]) -> Answer:
    """Add the findings to a response as warnings, and their codes to its audit line."""
    if not findings:
        return answer
    warnings = checks.warnings(findings)
    context.current().changes.setdefault(answer.name, {})["warnings"] = [warning.code for warning in warnings]
    return replace(answer, warnings=warnings)
