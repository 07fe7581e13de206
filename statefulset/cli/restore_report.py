"""The answer of a restore, or of its dry run, in words."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any, Final

from statefulset import output
from statefulset.cli import answers

NAMED: Final = 10
"""Names in one line."""
ACTIONS: Final = (
    ("restored", "put back"),
    ("replaced", "replaced"),
    ("regranted", "given their grants back"),
    ("removed", "deleted"),
    ("skipped", "skipped"),
)


def report(file: str, found: Mapping[str, Any]) -> str:
    """A dry run names every secret; a real run only those whose grants or window changed, or that were skipped. Nodes
    older than 0.3.0 send counts and names only."""
    dry, changes = found["dry_run"], {change["name"]: change for change in found.get("changes", ())}
    age = output.ago(time.time() - found["made_ms"] / 1000)
    lines = [f"{file} was made at {output.when(found['made_ms'])}, {age}"]
    for key, done in ACTIONS:
        if not found.get(key) and key != "restored":
            continue
        lines.append(f"{found[key]} secrets {'would be' if dry else 'are'} {done}")
        names = found[f"{key}_names"]
        if dry or key not in ("restored", "removed"):
            for name in names:
                details = _described(changes[name]) if name in changes else []
                lines += [f"  {name}", *(f"    {text}" for text in details)] if details or dry else []
            if found[key] > len(names):
                lines.append(f"  and {found[key] - len(names)} more; a dry run with --namespace lists a part")
    if found["same"]:
        lines.append(f"{found['same']} are there already")
    if found["kept"]:
        kept = found["kept_names"]
        more = f" and {found['kept'] - NAMED} more" if found["kept"] > NAMED else ""
        lines.append(f"{found['kept']} differ from the backup and stay as they are: {', '.join(kept[:NAMED])}{more}")
        lines += [f"  {name}: {text}" for name in kept[:NAMED] if (text := _ungranted(changes.get(name, {})))]
        lines += [] if found["replace"] else ["--replace takes them back too"]
    return "\n".join([*lines, *_undo(found)])


def _described(change: Mapping[str, Any]) -> list[str]:
    if change["action"] == "skipped":
        return [f"{change['reason']} ({change['code']})"]
    if change["action"] == "removed":
        return []
    parts = [f"{words} {_grants(change, key)}" for key, words in _GRANTS if change[f"{key}_count"]]
    before, after = (_window(change[key]) for key in ("window_before", "window"))
    if after != before:
        parts.append(f"valid {after}" + (f" instead of {before}" if change["window_before"] else ""))
    if change["action"] == "regranted" and change["other_value"]:
        parts.append("keeps its value, which differs from the backup")
    return parts


_GRANTS: Final = (("grants_added", "granted to"), ("grants_removed", "revoked from"))


def _grants(change: Mapping[str, Any], key: str) -> str:
    more = change[f"{key}_count"] - len(change[key])
    return ", ".join(change[key]) + (f" and {more} more" if more else "")


def _window(window: Mapping[str, int | None] | None) -> str:
    text = answers.validity({"deleted": False, "not_before_ms": None, "expires_ms": None, **(window or {})})
    return text.replace("expired", "until")


def _ungranted(change: Mapping[str, Any]) -> str:
    return f"the backup also grants it to {_grants(change, 'grants_added')}" if change.get("grants_added") else ""


def _undo(found: Mapping[str, Any]) -> list[str]:
    if found["dry_run"]:
        unsaved = found["replaced"] and not found.get("undoable")
        return ["this store is below level 5 and does not save the grants and windows that it replaces"] * bool(unsaved)
    lines = []
    if found["replaced"] and found.get("undoable"):
        lines.append("to undo a replacement: safe rollback NAME --with-grants")
    elif found["replaced"]:
        lines.append("to undo a replacement, first correct its grants and window, then: safe rollback NAME")
    return lines + ["to undo a deletion: safe undelete NAME"] * bool(found["removed"])


def show_notes(found: Mapping[str, Any]) -> None:
    """What a backup holds that a restore does not bring back exactly as it was; on standard error."""
    notes = found.get("notes", ())
    for each in notes:
        output.note(f"note: {each['name']}: {each['note']}")
    if found.get("notes_count", 0) > len(notes):
        output.note(f"note: and {found['notes_count'] - len(notes)} more")
