"""What a put with a canary and the commands about it do; see transitions.py."""

from __future__ import annotations

import dataclasses

from node.store import commands as c
from node.store import history
from node.store.canary import MAX_PODS, WAVES, Canary
from node.store.command_checks import Keep
from node.store.outcomes import Refused
from node.store.records import DELETED, UNDONE, UNTRIED, Limits, Record


def begun(old: Record, t: int, index: int, marked: bool) -> Canary | None:
    """Of a new version after `old`; None if it goes to all pods at once. `marked`: the store's level has marks.

    While another version is on trial, the pods that have it get this one at once, since they cannot go back, and the
    others keep what they have. If the secret was deleted before its last canary had passed, the others get nothing."""
    if old.deleted and old.canary is None:  # else deleting it would be a way to all pods for a value that has failed
        return None
    version = old.version + 1
    if old.trying is not None and old.deleted and marked:
        old = old.former()
    if old.trying is not None and old.trying.wave < WAVES:
        return old.trying._replace(version=version, index=index, since_ms=t)
    return Canary(version, old.version, old.not_before_ms, old.expires_ms, index, since_ms=t)


def in_last_wave(record: Record) -> bool:
    """All pods have a version that has not passed. Another canary must undo it first, or it would be the fallback."""
    return record.trying is not None and record.trying.wave >= WAVES and not record.deleted


def admitted(record: Record, command: c.Admit, index: int, marked: bool) -> Record:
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
    return dataclasses.replace(
        record,
        canary=None if over else after,
        updated_ms=command.t,
        index=index,
        mark=UNTRIED if command.untried else record.mark,
        waves=(index, record.edited) if marked else None,
    )


def undone(record: Record, why: str, t: int, index: int, limits: Limits, marked: bool) -> Record:
    """The window of validity goes back as well: it may be what was wrong."""
    canary = _running(record)
    old = record.find(canary.before)
    assert old is not None, "it stays in the history"
    kept = history.newest(history.versions(record, marked=marked, trial=UNDONE), limits)
    return dataclasses.replace(
        record.back_to(old, t, index, kept),
        deleted=old.mark == DELETED,
        not_before_ms=canary.not_before_ms,
        expires_ms=canary.expires_ms,
        canary=canary._replace(since_ms=t, undone=True, why=why),
    )


def goes_back(old: Record | None, record: Record) -> bool:
    """Whether that is what happened between the two."""
    return old is not None and old.trying is not None and record.canary is not None and record.canary.undone


def patched(record: Record, command: c.PatchMeta, checked: bool) -> Canary | None:
    """The window is patched for everybody, whichever version a pod has. `checked`: raises Refused if that of the
    version before the canary would end before it begins."""
    canary = record.trying
    if canary is None:
        return record.canary
    begin, end = command.not_before_ms, command.expires_ms
    begin = canary.not_before_ms if isinstance(begin, Keep) else begin
    end = canary.expires_ms if isinstance(end, Keep) else end
    if checked and begin is not None and end is not None and end <= begin:
        message = (
            f"version {canary.before} of {record.name}, which pods outside the canary have, would end (at {end} ms) "
            f"before it begins (at {begin} ms)"
        )
        raise Refused("invalid", message, "give both not_before_ms and expires_ms, or undo the canary first")
    return canary._replace(not_before_ms=begin, expires_ms=end)


def _running(record: Record) -> Canary:
    if record.trying is None:
        message = f"no new version of {record.name} is being tried"
        raise Refused("conflict", message, "`safe rollback` brings back an older version")
    return record.trying
