"""Tells the caller that the change in progress was a cleanup, which the store's result calls a rotation.

A *cleanup* is the overlap after a write, a rollback or an undo. The result cannot tell the two apart, because it is
replicated and must be the same in all releases.
"""

from typing import Any

from raftsafe.node.store import commands
from raftsafe.node.store.rotation import CLEANUP
from raftsafe.node.store.rules import Fate, state_of
from raftsafe.node.store.store import Store


def affected(store: Store, command: commands.Command) -> set[str]:
    """Return the secrets of `command` that are in a cleanup. Call it before the command is applied."""
    names = set()
    for change in commands.parts_of(command):
        record = store.get(change.name) if isinstance(change, commands.Single) else None
        if record is not None and (record.rotation or record.canary):
            rotation = state_of(record).rotation
            if rotation is not None and rotation.step == CLEANUP:
                names.add(record.name)
    return names


def mark(result: dict[str, Any], command: commands.Command, names: set[str]) -> None:
    """Add `is_cleanup` to the result of `command`, for each of `names` whose cleanup continues or is paused."""
    reports = result.get("in_progress", {})
    for name in names:
        report = reports.get(name, {}) if isinstance(command, commands.Batch) else reports
        if report.get("rotation") in (Fate.CONTINUED.value, Fate.PAUSED.value):
            report["is_cleanup"] = True
