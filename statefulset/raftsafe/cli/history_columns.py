"""Words the columns AUTHOR, CHANGES and FIELDS of `safe history`, and the verdict in STATE."""

from collections.abc import Sequence
from typing import Final

from raftsafe.client import canaries
from raftsafe.model.api.answers import HIDDEN, Author, Version
from raftsafe.model.canaries import Cause, Waiver
from raftsafe.terminal import output

UNKNOWN: Final = "-"
_MAX_NAMED: Final = 4
"""More fields than this are counted. --json names them all."""
_BRIEF_REASONS: Final[dict[str, str]] = {
    Cause.CHECK_FAILED: "check failed",
    Cause.CRASHED: "crashed",
    Cause.NEVER_READY: "never Ready",
    Cause.LOST_READINESS: "lost readiness",
    Cause.PODS_VANISH: "pods vanished",
    Cause.PARTNER: "with another secret",
    Cause.DEFECT: "unusable",
    Cause.REPLACED: "replaced",
    Cause.USER: "by a user",
    Waiver.PROMOTED: "promoted",
    Waiver.RESUMED: "resumed",
    Waiver.NO_CANARY: "--no-canary",
    Waiver.NO_READER: "no reader",
    Waiver.NO_VERIFY: "no check",
}


def describe_author(version: Version) -> str:
    """Describe the author. The kind comes first, so that no user's name can pass for another kind."""
    if version.restored and not _is_first(version):
        return "restored from a backup"  # the backup's author did not make the changes beside it
    author = version.author
    if not author:
        return UNKNOWN
    match author.kind:
        case "user" | "serviceaccount":
            return _describe_caller(author)
        case "undo" if author.name:
            return f"undo by {_describe_caller(author)}"
        case "safesecret":
            return f"SafeSecret {author.name}"
        case _:
            return author.kind


def _describe_caller(author: Author) -> str:
    if author.namespace == HIDDEN:
        return "service account of another namespace"
    if author.namespace:
        account = author.name.rpartition(":")[2]
        return f"service account {author.namespace}/{account}"
    return f"user {author.name}"


def _is_first(version: Version) -> bool:
    return bool(version.changes and version.changes.base == 0)


def describe_changes(version: Version) -> str:
    if version.restored and _is_first(version):
        return "restored from a backup"  # its author wrote this value, but may have added none of its fields
    changes = version.changes
    if not changes:
        return UNKNOWN
    fields_by_verb = {
        "added": changes.added,
        "changed": changes.changed,
        "removed": changes.removed,
        "perhaps changed": changes.perhaps_changed,
    }
    parts = [f"{verb} {_name_or_count(fields)}" for verb, fields in fields_by_verb.items() if fields]
    text = "; ".join(parts) or "none"
    if changes.base in (0, version.version - 1):
        return text
    return f"{text} (since version {changes.base})"


def _name_or_count(fields: Sequence[str]) -> str:
    if len(fields) > _MAX_NAMED:
        return output.counted(len(fields), "field")
    return ", ".join(fields)


def describe_fields(version: Version) -> str:
    if len(version.fields) <= _MAX_NAMED:
        return ", ".join(f"{field.name} ({output.size(field.size)})" for field in version.fields)
    total_bytes = sum(field.size for field in version.fields)
    return f"{len(version.fields)} fields ({output.size(total_bytes)})"


def describe_verdict(version: Version) -> str:
    """Say in a few words how the canary of a version has ended; "" if it had none. --json has the details."""
    verdict = version.verdict
    if not verdict:
        return ""
    if verdict.outcome == "passed" and not canaries.is_proved(verdict):
        return "untried (no check)"
    reason = _BRIEF_REASONS.get(verdict.cause or verdict.waiver)
    return f"{verdict.outcome} ({reason})" if reason else verdict.outcome
