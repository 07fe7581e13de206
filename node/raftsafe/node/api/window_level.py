"""Tells the caller that below level EVIDENCE, a secret that waits for its applier has only one validity window.

The store's result cannot say so, because it is replicated and must stay as 0.4.0 has it.
"""

from typing import Any

from raftsafe.model.levels import Level
from raftsafe.node.store import commands
from raftsafe.node.store.store import Store


def affected(store: Store, command: commands.Command) -> set[str]:
    """Return the secrets that have a window, or get one from `command`. Call it before the command is applied."""
    if store.level >= Level.EVIDENCE:
        return set()
    names = set()
    for change in commands.parts_of(command):
        if isinstance(change, commands.Put | commands.PatchMeta):
            record = store.get(change.name)
            if any(change.attributes.window) or (record is not None and any(record.attributes.window)):
                names.add(change.name)
    return names


def with_warning(result: dict[str, Any], command: commands.Command, names: set[str]) -> dict[str, Any]:
    """Add `shares_window` to the result of `command`, for each of `names` that waits for its applier."""
    reports = result.get("in_progress", {})
    for name in names:
        report = reports.get(name, {}) if isinstance(command, commands.Batch) else reports
        if report.get("applier") == "waiting":
            report["shares_window"] = True
    return result
