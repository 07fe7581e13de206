"""Undoes a canary in the log entry that begins it, if the proposer found its value defective (Put.defect).

No state in between is ever visible, so the value reaches neither the applier nor the pods of a canary that was running.
Only nodes up to release 0.11.0 propose such an entry, and every node must replay it.
"""

from typing import Any

from msgspec.structs import replace

from raftsafe.model.canaries import Cause
from raftsafe.model.levels import Level
from raftsafe.node.store import applier_transitions as appliers
from raftsafe.node.store import canary_transitions as canaries
from raftsafe.node.store import commands as c
from raftsafe.node.store.canary import Canary
from raftsafe.node.store.records import DELETED, UNDONE, Limits, Record
from raftsafe.node.store.verdict import Undone


def undo_if_defective(old: Record | None, record: Record, command: c.Single, limits: Limits, level: int) -> Record:
    """Return `record`, the result of `command`, with its canary undone if the command has put a defective value.

    If there is no earlier version to return to, the secret is stored as deleted, so that no pod gets the value.
    """
    if not (isinstance(command, c.Put) and command.defect and command.canary) or level < Level.APPLICATIONS:
        return record
    verdict = Undone(Cause.DEFECT, detail=command.defect)
    if record.trying is None:  # a new or deleted secret, whose value would go to all pods without a canary
        canary = Canary(record.version, 0, record.attributes, record.index, command.t, contents="write")
        deleted_version = None if old is None else record.find(old.version)
        # There is no deleted version to return to, so store this one as deleted and undone.
        if old is None or deleted_version is None or deleted_version.mark != DELETED:
            canary = replace(canary, undone=True, why=command.defect)
            stored = verdict if level >= Level.PLANS else None
            return replace(record, deleted=True, mark=UNDONE, canary=canary, verdict=stored)
        # The secret was deleted. Give it a canary, so that the undo below returns it to the deleted version.
        attributes = old.attributes.with_always_canary(record.attributes.always_canary)
        canary = replace(canary, before=old.version, attributes=attributes, rotation=old.rotation)
        record = replace(record, mark="", canary=canary)
    # The undo writes a new version, which waits for the applier like any other.
    undone = canaries.undo(record, verdict, command.defect, command.t, record.index, limits, level, command.fallback)
    return appliers.wait_for_applier(record, undone, command, level)


def written_version(record: Record, command: c.Command) -> int:
    """Return the version for the command's answer: the one that it wrote, even if that is undone already."""
    canary = _undone_by_put(record, command)
    return record.version if canary is None else canary.version


def report(record: Record | None, command: c.Command) -> dict[str, Any]:
    """Return the keys that report an undone put in its result (raftsafe.model.api.answers_changes.Undone), if any."""
    if record is None or (canary := _undone_by_put(record, command)) is None:
        return {}
    return {"undone": {"why": canary.why, "version": record.version, "deleted": record.deleted}}


def _undone_by_put(record: Record, command: c.Command) -> Canary | None:
    """Return the canary if `command` is a put whose version was undone at once; otherwise None."""
    canary = record.canary
    return canary if canary is not None and canary.undone and isinstance(command, c.Put) else None
