"""What a put with a canary and the commands about it do; see transitions.py."""

from __future__ import annotations

import dataclasses

from node.store import commands as c
from node.store.canary import MAX_PODS, WAVES, Canary
from node.store.command_checks import Keep
from node.store.outcomes import Refused
from node.store.records import Limits, Record


def begun(old: Record, t: int, index: int) -> Canary | None:
    """Of a new version after `old`; None if nobody has anything to keep.

    While another version is being tried, those who have that get this one at once, since they cannot go back, and the
    others keep what they have. In the last wave that is the other version."""
    if old.deleted and old.canary is None:  # else deleting it would be a way to all pods for a value that has failed
        return None
    if old.trying is not None and old.trying.wave < WAVES:
        return old.trying._replace(version=old.version + 1, index=index, since_ms=t)
    return Canary(old.version + 1, old.version, old.not_before_ms, old.expires_ms, index, since_ms=t)


def admitted(record: Record, command: c.Admit, index: int) -> Record:
    canary = _running(record)
    if command.index != record.index or command.wave < canary.wave:
        raise Refused("conflict", f"{record.name} was changed meanwhile", "look at it again")
    after = canary._replace(wave=command.wave, since_ms=command.t)
    if command.wave == 1:
        if len(canary.pods) >= MAX_PODS:
            message = f"{MAX_PODS} pods have tried the new version of {record.name} already"
            raise Refused("conflict", message, "undo it, or put it for everybody")
        after = after._replace(pods=(*canary.pods, (command.pod, index)))
    elif command.wave == 2:
        after = after._replace(second=index, bound=command.bound)
    elif command.wave == WAVES:
        after = after._replace(third=index)
    over = command.wave > WAVES
    return dataclasses.replace(record, canary=None if over else after, updated_ms=command.t, index=index)


def undone(record: Record, command: c.Undo, index: int, limits: Limits) -> Record:
    """The window of validity goes back as well: it may be what was wrong."""
    canary = _running(record)
    old = record.find(canary.before)
    assert old is not None, "it stays in the history"
    return dataclasses.replace(
        record.back_to(old, command.t, index, limits),
        not_before_ms=canary.not_before_ms,
        expires_ms=canary.expires_ms,
        canary=canary._replace(since_ms=command.t, undone=True, why=command.why),
    )


def goes_back(old: Record | None, record: Record) -> bool:
    """Whether that is what happened between the two."""
    return old is not None and old.trying is not None and record.canary is not None and record.canary.undone


def patched(record: Record, command: c.PatchMeta) -> Canary | None:
    """The window is patched for everybody, whichever version a pod has."""
    canary = record.trying
    if canary is None:
        return record.canary
    begin, end = command.not_before_ms, command.expires_ms
    return canary._replace(
        not_before_ms=canary.not_before_ms if isinstance(begin, Keep) else begin,
        expires_ms=canary.expires_ms if isinstance(end, Keep) else end,
    )


def _running(record: Record) -> Canary:
    if record.trying is None:
        message = f"no new version of {record.name} is being tried"
        raise Refused("conflict", message, "`safe rollback` brings back an older version")
    return record.trying
