"""Starts and ends the wait for an applier (applier.py), from storage level APPLICATIONS.

docs/internals/delivery.md#invariants lists what these transitions must preserve.

A waiting version that is replaced is marked superseded. If no version was ever released, an undo would have nothing to
return to, so a canary is skipped. A changed length of the overlap applies to both the released and the waiting version.
A rollback takes the window of the released version, and not that of the waiting one that it discards.

`rotate --now` treats the old values as leaked, so they do not return after an undelete, an extended expiry or a patch
of the window. It discards a waiting version that has expired or is scheduled, because waiting for that would keep the
leaked values valid. For the same reason, the store generates another replacement if the first one expires before its
release, and until that release it refuses a put that is not valid yet, unless the put has a canary.
"""

from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.model.attributes import KEPT, Attributes
from raftsafe.model.levels import Level
from raftsafe.node.store import commands as c
from raftsafe.node.store import overlap
from raftsafe.node.store.applier import Applying
from raftsafe.node.store.outcomes import refusal
from raftsafe.node.store.records import SUPERSEDED, UNTRIED, Kept, Record
from raftsafe.node.store.rotation import MAX_HOLDUPS, Rotation


def wait_for_applier(old: Record | None, record: Record, command: c.Single, level: int = Level.APPLICATIONS) -> Record:
    """Return `record`, the result of `command`, with any new version waiting for the applier.

    Removing the applier ends the wait. Replacing it discards what the previous applier has confirmed.
    """
    applier = record.attributes.applier
    if not applier and record.canary is None and record.applying is None and not record.unconfirmed:
        return record  # the common case
    # For a version from a backup, the wait begins at the restore. `command.t` is then the time of the original write.
    t = (command.restored_ms if isinstance(command, c.Put) else None) or command.t
    if not applier:
        record = record if record.applying is None else record.without_wait()
    elif isinstance(command, c.Put) and command.released:
        record = _released_at_once(old, record, command, t)
    elif old is None:  # the first version of a new secret waits too
        record = replace(record, applying=Applying(confirmed=0, released=0, since_ms=t))
    elif record.version != old.version:
        record = replace(record, applying=_waiting_after(old, old.attributes.applier == applier, t))
        if level >= Level.EVIDENCE:
            record = _mark_unreleased(_keep_released(old, record, command), old)
        record = _with_needed_versions(record, old)
        _check_withdrawal_is_not_postponed(record, command, t)
    elif old.attributes.applier != applier and record.applying is not None:
        record = replace(record, applying=replace(record.applying, confirmed=0, cause=""))
    if level >= Level.EVIDENCE and old is not None and record is not old:
        record = _without_lost_withdrawn(old, _with_confirmation(old, record, command, t), t)
        record = _awaiting_confirmation(record, t) if record.unconfirmed == "recovered" else record
    return _with_one_applier(record)


def _released_at_once(old: Record | None, record: Record, command: c.Put, t: int) -> Record:
    """Release a version from a backup, or the released one that the leader writes again while a newer one waits."""
    if old is None or old.applying is None or command.restored_ms:
        return replace(record, applying=Applying(confirmed=0, released=record.version, since_ms=t))
    return _mark_unreleased(replace(record, applying=replace(old.applying, released=record.version)), old)


def _check_withdrawal_is_not_postponed(record: Record, command: c.Single, t: int) -> None:
    """Raise Rejected if a write for later would keep the values live that `rotate --now` has replaced."""
    if record.kept is None or not record.kept.withdrawn or not isinstance(command, c.Put) or command.restored_ms:
        return
    if overlap.is_outside_window(record, t):
        message = (
            f"the values that `rotate --now` has replaced in {record.name} would stay live until this one is valid"
        )
        raise refusal("invalid", message, "wait until the applier has confirmed their replacement, or add --canary")


def _with_confirmation(old: Record, record: Record, command: c.Single, t: int) -> Record:
    """Carry `unconfirmed` over to `record`. Set it for a new applier, and for a version that a restore releases."""
    applier = record.attributes.applier
    if applier and isinstance(command, c.Put) and command.released and command.restored_ms:
        return replace(record, unconfirmed="new")
    if not applier or applier == old.attributes.applier:
        source = record if record.version == old.version else old  # a put builds its record from nothing
        return replace(record, unconfirmed=source.unconfirmed if applier else "")
    # The wait keeps provisional values from the applier while pods may use those of a lost store.
    if record.applying is None and record.settled().provisional:
        record = replace(record, applying=Applying(confirmed=0, released=record.version, since_ms=t))
    return replace(record, unconfirmed="new")


def _without_lost_withdrawn(old: Record, record: Record, t: int) -> Record:
    """Forget a version that `rotate --now` has withdrawn once pods have lost it, so that it cannot return."""

    def is_lost(kept: Kept | None) -> bool:
        if kept is None or not kept.withdrawn or kept.version == record.settled().version:
            return False
        views = (view for each in (old, record) for view in (each.released(), each.released_trial()))
        return any(view and view.version == kept.version and not view.is_valid(t) for view in views)

    loses_released = is_lost(record.kept)
    loses_trial = is_lost(record.kept_trial)
    if loses_released and record.applying is not None:
        record = replace(record, kept=None, applying=replace(record.applying, released=0))
    return replace(record, kept_trial=None) if loses_trial else record


def with_kept_rotation(record: Record, version: int, rotation: Rotation) -> Record:
    """Return `record` with the rotation of an older version that pods keep."""
    if record.trying is not None and record.trying.before == version:
        record = replace(record, canary=replace(record.trying, rotation=rotation))
    for column, kept in (("kept", record.kept), ("kept_trial", record.kept_trial)):
        if kept is not None and kept.version == version:
            record = replace(record, **{column: replace(kept, rotation=rotation)})
    return record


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
    if kept_trial is not None and kept_trial.rotation is not None and old.trying is not None and not old.awaits_applier:
        # The canary may be gone afterwards, and a refusal must still be able to name its pods.
        pods = tuple((pod, "on trial") for pod in old.trying.named_pods)[:MAX_HOLDUPS]
        kept_trial = replace(kept_trial, rotation=replace(kept_trial.rotation, waiting=pods, waiting_count=len(pods)))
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
    """Return a kept version after a patch of the validity window, or of the length of the overlap."""
    if kept is None:
        return None
    change = change_for_older(kept.attributes, record, command)
    window = Attributes(not_before_ms=change.not_before_ms, expires_ms=change.expires_ms)
    attributes = window.over(kept.attributes)
    length = command.attributes.overlap
    if attributes.overlap and length and length != record.attributes.overlap:
        attributes = replace(attributes, overlap=length)
    return replace(kept, attributes=attributes)


def change_for_older(older: Attributes, record: Record, command: c.PatchMeta) -> Attributes:
    """Return the part of a patch that applies to an older version that pods keep, of a secret with an applier.

    A window applies to all pods at once. But a version that has expired under a window of its own does not return,
    because the applier may have removed its values. And rescheduling the newest version does not withdraw a valid one.
    """
    if older.has_expired(command.t) and older.end_ms != record.attributes.end_ms:
        return KEPT
    is_rescheduled = record.attributes.starts_after(command.t) and not older.starts_after(command.t)
    return replace(command.attributes, not_before_ms=UNSET) if is_rescheduled else command.attributes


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


def _not_provisional(record: Record) -> Record:
    """Return the record with values that all pods must take, even those that have others from a lost store."""
    for older in (record.trying and record.settled(), record.kept, record.kept_trial):
        if older is not None and older.rotation is not None:
            record = with_kept_rotation(record, older.version, replace(older.rotation, provisional=False))
    return replace(record, rotation=record.rotation and replace(record.rotation, provisional=False))


def in_restored_store(old: Record | None, record: Record) -> Record:
    """After a restore, pods keep a lost store's values only for the applier's sake. Removing it ends that."""
    is_removed = old is not None and old.attributes.applier and not record.attributes.applier
    return _not_provisional(record) if is_removed else record


def after_recovery(record: Record, t: int, level: int) -> Record:
    """Make the applier confirm a secret again, because it may have applied a version that only the lost nodes had."""
    if not record.released().version:  # it has applied none, and pods may keep the values of a store that was lost
        return record
    record = _not_provisional(record)
    if record.is_applied and level >= Level.EVIDENCE:
        record = replace(record, unconfirmed="recovered")
    return _awaiting_confirmation(record, t)


def _awaiting_confirmation(record: Record, t: int) -> Record:
    """Make the applier confirm the record from the beginning, once it is neither deleted nor expired."""
    if record.applying is None and not overlap.is_live(record, t):
        return record
    waiting = record.applying or Applying(confirmed=0, released=record.version, since_ms=t)
    return replace(record, applying=replace(waiting, confirmed=0))


def note_progress(record: Record, command: c.NoteApplier, index: int, level: int = Level.APPLICATIONS) -> Record:
    """Record the applier's progress, which may release a version or end the wait. Raises Rejected on a conflict.

    The outcome "waiting" only records why the applier is late. "accepted" releases the version to applications, but the
    wait continues. "confirmed" and "forced" release it and end the wait.
    """
    waiting = record.applying
    version = command.version
    is_known = version == record.version or (record.trying is not None and version == record.trying.before)
    is_known |= record.kept is not None and version == record.kept.version
    if waiting is None or command.index != record.index or not is_known:
        raise refusal("conflict", f"{record.name} was changed meanwhile", "look at it again")
    after: Applying | None
    if command.outcome == "waiting":
        after = replace(waiting, cause=command.cause)
    elif command.outcome == "accepted":
        after = replace(waiting, released=version)
    else:  # if this is not the newest version, the wait continues for that
        after = None if version == record.version else Applying(version, version, waiting.since_ms)
    releases = command.outcome != "waiting" and waiting.released != version
    updated_ms = command.t if releases else record.updated_ms
    if level >= Level.EVIDENCE and command.outcome == "confirmed":
        record = replace(record, unconfirmed="")
    elif level >= Level.EVIDENCE and command.outcome == "forced":
        record = replace(_not_provisional(record), unconfirmed="forced")
    if releases and version == record.version:
        record = record.without_wait()
    elif releases and level >= Level.EVIDENCE:
        record = replace(record, kept=_as_kept(record.settled()), kept_trial=None)
    # `waves` marks this change as progress, and keeps the log index of the last edit.
    return replace(record, applying=after, updated_ms=updated_ms, index=index, waves=(index, record.edited))
