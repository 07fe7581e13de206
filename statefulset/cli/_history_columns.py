"""Words the columns AUTHOR and CHANGES of `safe history`. Nodes of earlier releases report neither."""

from __future__ import annotations

from typing import Final

from node.model.answers import HIDDEN, Author, Version

UNKNOWN: Final = "-"


def describe_author(version: Version) -> str:
    """Describe the author. The kind comes first, so that no user's name can pass for another kind."""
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


def describe_changes(version: Version) -> str:
    changes = version.changes
    if not changes:
        return UNKNOWN
    fields_by_verb = {
        "added": changes.added,
        "changed": changes.changed,
        "removed": changes.removed,
        "perhaps changed": changes.perhaps_changed,
    }
    parts = [f"{verb} {', '.join(fields)}" for verb, fields in fields_by_verb.items() if fields]
    text = "; ".join(parts) or "none"
    if changes.base in (0, version.version - 1):
        return text
    return f"{text} (since version {changes.base})"
