"""The older versions of a secret once a newer one replaces the current: which are kept, and how they are marked."""

from __future__ import annotations

import dataclasses

from node.store.records import DELETED, SUPERSEDED, UNDONE, Limits, Record, Version


def versions(record: Record, *, marked: bool, trial: str = SUPERSEDED, restore: bool = False) -> tuple[Version, ...]:
    """All versions of `record`, oldest first. `marked`: whether the store's level has marks. `trial`: the mark of a
    version that is on trial. `restore`: a restore replaces it, so its grants and window are saved."""
    found = (*record.history, record.content())
    if not marked or (record.canary is None and not record.deleted and not restore):
        return found
    settled = record if record.trying is None else record.former()
    marks = {}
    if record.deleted and record.mark != SUPERSEDED:
        marks[settled.version] = DELETED
    if record.canary is not None:
        marks[record.canary.version] = UNDONE if record.canary.undone else trial
    saved = {settled.version: settled.access, record.version: record.access} if restore else {}
    return tuple(
        dataclasses.replace(old, mark=marks.get(old.version, old.mark), access=saved.get(old.version, old.access))
        for old in found
    )


def newest(found: tuple[Version, ...], limits: Limits, kept: int = 0) -> tuple[Version, ...]:
    """As many as the limit allows. `kept`: an older version that stays whatever the limit."""
    surplus = len(found) - limits.history
    if surplus <= 0:
        return found
    if not kept:
        return found[surplus:]
    return (*(old for old in found[:surplus] if old.version == kept), *found[surplus:])
