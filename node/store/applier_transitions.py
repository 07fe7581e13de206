"""Starts and ends the wait for an applier (applier.py), from storage level APPLICATIONS.

An applier is the workload that makes another system accept each new version of a secret. Applications keep the
"released" version until the applier has confirmed a newer one. `Record.applying` is the state of that wait, or None.
`Record.trying` is the running canary, or None. It has the number (`before`) and the attributes of the version that pods
outside the canary keep. From level EVIDENCE, `Record.kept` and `Record.kept_trial` have the same for the wait.
"""

from __future__ import annotations

from msgspec.structs import replace

from node.model.attributes import Attributes
from node.model.levels import Level
from node.store import commands as c
from node.store.applier import Applying
from node.store.outcomes import refusal
from node.store.records import SUPERSEDED, UNTRIED, Kept, Record


def hold_for_applier(old: Record | None, record: Record, command: c.Single, level: int = Level.APPLICATIONS) -> Record:
    """Return `record`, the result of `command`, with any new version waiting for the applier.

    Removing the applier ends the wait. Replacing it discards what the previous applier has confirmed.
    """
    applier = record.attributes.applier
    if not applier and record.canary is None and record.applying is None:
        return record  # the common case
    # For a version from a backup, the wait begins at the restore. `command.t` is then the time of the original write.
    t = (command.restored_ms if isinstance(command, c.Put) else None) or command.t
    if not applier:
        record = record if record.applying is None else record.without_wait()
    elif isinstance(command, c.Put) and command.released:
        record = replace(record, applying=Applying(confirmed=0, released=record.version, since_ms=t))
    elif old is None:  # the first version of a new secret waits too
        record = replace(record, applying=Applying(confirmed=0, released=0, since_ms=t))
    elif record.version != old.version:
        record = replace(record, applying=_waiting_after(old, old.attributes.applier == applier, t))
        if level >= Level.EVIDENCE:
            record = _mark_unreleased(_keep_released(old, record, command), old)
        record = _with_needed_versions(record, old)
    elif old.attributes.applier != applier and record.applying is not None:
        record = replace(record, applying=replace(record.applying, confirmed=0, cause=""))
    return _with_one_applier(record)


def _with_one_applier(record: Record) -> Record:
    """Give every version that pods keep the newest one's applier. As with the grants, an undo does not change it."""
    applier = record.attributes.applier
    for column, older in (("canary", record.trying), ("kept", record.kept), ("kept_trial", record.kept_trial)):
        if older is not None and older.attributes.applier != applier:
            record = replace(record, **{column: replace(older, attributes=replace(older.attributes, applier=applier))})
    return record


def _as_kept(version: Record | None, *, withdrawn: bool = False) -> Kept | None:
    """Return what must be saved of a version that pods keep, or None if they have none."""
    if version is None or version.deleted or not version.version:
        return None
    return Kept(version.version, version.attributes, version.rotation, withdrawn)


def _keep_released(old: Record, record: Record, command: c.Single) -> Record:
    """Save in `record` which versions applications had before `command`. They keep those during the wait."""
    withdraws = isinstance(command, c.Put) and command.withdraws
    kept, kept_trial = (
        _as_kept(version, withdrawn=withdraws or (saved is not None and saved.withdrawn))
        for version, saved in ((old.released(), old.kept), (old.released_trial(), old.kept_trial))
    )
    return replace(record, kept=kept, kept_trial=kept_trial)


def _mark_unreleased(record: Record, old: Record) -> Record:
    """Mark the replaced versions that no application ever got, so that a rollback does not choose one by default."""
    unreleased = {old.settled().version, *range(old.version + 1, record.version)}
    unreleased -= {old.released().version, 0 if record.canary is None else record.canary.before}
    history = tuple(
        replace(version, mark=SUPERSEDED)
        if version.version in unreleased and version.mark in ("", UNTRIED)
        else version
        for version in record.history
    )
    return replace(record, history=history)


def _with_needed_versions(record: Record, old: Record) -> Record:
    """Put back the versions that the history limit has dropped although pods still have them."""
    dropped = [
        old.find(number) or old.content(old.recipe) for number in record.needed_versions if record.find(number) is None
    ]
    return replace(record, history=tuple(sorted((*dropped, *record.history), key=lambda version: version.version)))


def patch(kept: Kept | None, record: Record, command: c.PatchMeta) -> Kept | None:
    """Return a kept version after a patch of the validity window, which applies to all pods at once.

    A version that has expired under a window of its own does not return.
    """
    if kept is None:
        return None
    _, expires_ms = kept.attributes.window
    if expires_ms is not None and expires_ms <= command.t and expires_ms != record.attributes.expires_ms:
        return kept
    window = Attributes(not_before_ms=command.attributes.not_before_ms, expires_ms=command.attributes.expires_ms)
    return replace(kept, attributes=window.over(kept.attributes))


def _waiting_after(old: Record, is_same_applier: bool, t: int) -> Applying:
    """Return the state of the wait after a new version has replaced `old` at the time `t`.

    `Applying` takes the confirmed version, the released version and the start time. Version 0 means none.
    """
    in_use = old.released()
    released = 0 if in_use.deleted else in_use.version
    if old.deleted or not is_same_applier:  # an applier may have removed the values of a deleted secret
        return Applying(0, released, t)
    if old.applying is None:
        return Applying(old.version, released, t)
    return replace(old.applying, released=released)


def note_progress(record: Record, command: c.NoteApplier, index: int, level: int = Level.APPLICATIONS) -> Record:
    """Record the applier's progress, which may release a version or end the wait. Raises Rejected on a conflict.

    The outcome "waiting" only records why the applier is late. "accepted" releases the version to applications, but the
    wait continues. "confirmed" and "forced" release it and end the wait.
    """
    waiting, version = record.applying, command.version
    is_known = version == record.version or (record.trying is not None and version == record.trying.before)
    if waiting is None or command.index != record.index or not is_known:
        raise refusal("conflict", f"{record.name} was changed meanwhile", "look at it again")
    after: Applying | None
    if command.outcome == "waiting":
        after = replace(waiting, cause=command.cause)
    elif command.outcome == "accepted":
        after = replace(waiting, released=version)
    else:  # if this is the version before a canary, the wait continues for the canary's version
        after = None if version == record.version else Applying(version, version, waiting.since_ms)
    releases = command.outcome != "waiting" and waiting.released != version
    updated_ms = command.t if releases else record.updated_ms
    if releases and version == record.version:
        record = record.without_wait()
    elif releases and level >= Level.EVIDENCE:
        record = replace(record, kept=_as_kept(record.settled()), kept_trial=None)
    # `waves` marks this change as progress, and keeps the log index of the last edit.
    return replace(record, applying=after, updated_ms=updated_ms, index=index, waves=(index, record.edited))
