"""Reports what a command did to a secret's change in progress and to its schedule.

The report compares the records before and after the command. From level CHANGE_RULES it is part of the replicated
answer, so a change to it needs a new level. model/api/answers_changes.py documents its keys.

A change in progress is a canary, a rotation, or the wait for an applier. In a `SecretState`, `trial` is the version
that a canary is trying, and `settled` is the one that the other pods keep. A `Fate` says what became of a change in
progress (rules.py).

commands.py describes the purposes of a put.

A write with a canary that repeats a value does this. If all pods have the value, no canary starts (`nothing_to_try`).
If it is the value from before a running canary, that canary ends, unless the secret has an applier. If an undo has
restored it, the status stops failing for that undo, and an apply creates a version too. If it was undone, it is tried
again. If it is on trial, its canary continues, unless the write has other settings, as with `--expires 90d`.

However often a value is repeated, the history keeps the last different one, unless a quota has room for only one older
version.
"""

from collections.abc import Callable, Iterable
from typing import Any

from raftsafe.model.attributes import NONE, Attributes
from raftsafe.model.levels import Level
from raftsafe.node.store import commands as c
from raftsafe.node.store import defect_transitions as defects
from raftsafe.node.store import overlap
from raftsafe.node.store.records import Record
from raftsafe.node.store.rotation import JITTER_DIVISOR
from raftsafe.node.store.rules import Fate, Phase, SecretState, state_of

Change = c.Single | c.Purge


def of_change(
    old: Record | None, new: Record | None, command: Change, level: int = Level.APPLICATIONS
) -> dict[str, Any]:
    """Return the keys to add to the result of a command about one secret. `new` is None after a purge."""
    notes = _progress_notes(old, new, command)
    if level >= Level.EVIDENCE and new is not None and not new.deleted and (risks := _risks(old, new, command)):
        notes["in_progress"] = notes.get("in_progress", {}) | risks
    return notes | defects.report(new, command)


def _progress_notes(old: Record | None, new: Record | None, command: Change) -> dict[str, Any]:
    """Return the keys about the change in progress, an imminent rotation, and restored rotation settings."""
    if old is None:
        # A new secret has nothing in progress, except that its first version may wait for the applier.
        return {} if new is None or new.deleted or new.applying is None else {"in_progress": {"applier": "waiting"}}
    if old.attributes is NONE and old.canary is None and (new is None or new.attributes is NONE):
        return {}  # the common case
    before = state_of(old)
    after = None if new is None else state_of(new)
    notes: dict[str, Any] = {}
    report = _canary_report(before, after, command) | _rotation_report(before, after, command)
    report |= _applier_report(old, new)
    if new is not None and _logins_may_fail(old, new, command):
        report["logins_may_fail"] = True
    if report:
        notes["in_progress"] = report
    if new is not None and (due_ms := _rotation_due_ms(new, command)) is not None:
        notes["rotation_due_ms"] = due_ms
    if new is not None and isinstance(command, c.Rollback):
        notes |= restored_settings(old.settled(), new)
    return notes


def of_batch(
    get_old: Callable[[str], Record | None], records: Iterable[Record], batch: c.Batch, level: int = Level.APPLICATIONS
) -> dict[str, Any]:
    """Return the keys to add to the result of a batch. Each maps secret names to what `of_change` reports."""
    last_change = {change.name: change for change in batch.changes}
    notes: dict[str, dict[str, Any]] = {}
    for record in records:
        for key, value in of_change(get_old(record.name), record, last_change[record.name], level).items():
            notes.setdefault(key, {})[record.name] = value
    return notes


def _purpose(command: Change) -> c.Purpose:
    return command.purpose if isinstance(command, c.Put) else ""


def _canary_report(before: SecretState, after: SecretState | None, command: Change) -> dict[str, Any]:
    """Report what became of the canary that was running before the command, if there was one."""
    if before.trial is None:
        return {}
    fate = Fate.CANCELLED if after is None else _canary_fate(before.trial, after, command)
    report: dict[str, Any] = {"canary": fate.value}
    if fate is Fate.CANCELLED:
        report["discarded_version"] = before.trial.version
    # The command has also written a new settled version, for the pods outside the canary.
    if after is not None and after.trial and after.settled and after.settled.version > before.trial.version:
        report["settled_version"] = after.settled.version
    return report


def _canary_fate(trial: Record, after: SecretState, command: Change) -> Fate:
    """Classify what the command did to the canary of the version `trial`."""
    if after.trial is None:
        return Fate.FINISHED if isinstance(command, c.Admit | c.Settle) else Fate.CANCELLED
    if after.phase is Phase.DELETED:
        return Fate.PAUSED
    if after.trial.version == trial.version or _purpose(command) == "continue":
        return Fate.CONTINUED
    return Fate.JOINED if _purpose(command) == "join" else Fate.CANCELLED


def _rotation_report(before: SecretState, after: SecretState | None, command: Change) -> dict[str, Any]:
    """Report what became of the rotation that was in progress before the command, if there was one."""
    rotation = before.rotation
    if rotation is None:
        return {}
    fate = Fate.CANCELLED if after is None else _rotation_fate(before, after, command)
    if fate is Fate.CANCELLED:
        # A rotation that is in progress without a step has only its canary.
        return {"rotation": fate.value, "discarded_step": rotation.step or "canary"}
    return {"rotation": fate.value}


def _rotation_fate(before: SecretState, after: SecretState, command: Change) -> Fate:
    """Classify what the command did to the rotation in progress."""
    old = before.rotation
    new = after.rotation
    trial = None if before.trial is None else before.trial.canary
    step_has_passed = isinstance(command, c.Admit | c.Advance | c.Settle) and trial is not None and trial.has_step
    # The rotation itself has advanced: by a new step, or because the canary of a step has passed.
    if step_has_passed or _purpose(command) == "step":
        return Fate.FINISHED if new is None else Fate.CONTINUED
    if old is None or new is None:
        return Fate.CANCELLED
    # A deletion pauses the rotation. So does a canary that is not one of its steps: the rotation then stays with the
    # settled version.
    if after.phase is Phase.DELETED or (after.settled is not None and after.trial and new is after.settled.rotation):
        return Fate.PAUSED
    starts_over = isinstance(command, c.Rollback) or (isinstance(command, c.Put) and command.restore)
    is_same_step = (old.position, old.since_ms) == (new.position, new.since_ms)
    return Fate.CONTINUED if is_same_step and not starts_over else Fate.CANCELLED


def _applier_report(old: Record, new: Record | None) -> dict[str, Any]:
    """Report the state of the wait for the applier, if there was one before the command or is one after it.

    "waiting" means that applications still get an older version. "released" means that they get the newest, although
    the applier has not confirmed it yet.
    """
    if new is None or new.deleted or (old.applying is None and new.applying is None):
        return {}
    return {"applier": "finished" if new.applying is None else "waiting" if new.awaits_applier else "released"}


def _logins_may_fail(old: Record, new: Record, command: Change) -> bool:
    """Return whether applications may now have a login that is not accepted. Always False below level EVIDENCE."""
    if not new.attributes.applier:  # removing the applier releases a version that it has not confirmed
        return old.kept is not None and not new.deleted
    if (kept := new.kept or new.kept_trial) is None or new.version == old.version:
        return False
    written = (version.attributes for version in (new.settled(), new) if version.version > old.version)
    has_slots = all(_has_slots_for(each, kept.attributes) for each in written)
    return not has_slots or (isinstance(command, c.Put) and command.withdraws)


def _has_slots_for(new: Attributes, replaced: Attributes) -> bool:
    """Return whether a version can go on accepting the login of one that it replaces."""
    return bool(new.overlap) and replaced.patterns.keys() <= new.patterns.keys()


def _risks(old: Record | None, new: Record, command: Change) -> dict[str, Any]:
    """Report what a user's command means for the logins of a secret that has or had an applier."""
    if (isinstance(command, c.Put) and command.restored_ms) or _purpose(command) == "step":
        return {}
    if not new.attributes.applier:
        if old is None or not _leaves_values_unapplied(old, new):
            return {}
        takes_file = old.awaits_applier and not new.settled().is_valid(command.t)
        return {"logins_may_fail": True} | ({"outside_window": True} if takes_file else {})
    risks = _window_risks(old, new, command) if old is not None else {}
    if old is None or (old.version, old.attributes.applier) != (new.version, new.attributes.applier):
        risks |= _login_risks(old, new, command)
    elif isinstance(command, c.NoteApplier) and old.settled().provisional and not new.settled().provisional:
        risks["replaces_unknown_logins"] = not old.is_applied
    return {key: value for key, value in risks.items() if value}


def _leaves_values_unapplied(old: Record, new: Record) -> bool:
    """Return whether the applier is removed although it has not applied this version, or a rotation is to come."""
    rotates = new.rotation is not None and bool(new.rotation.step or new.attributes.period_ms)
    is_pending = new.version != old.version or old.applying is not None or new.trying is not None
    return bool(old.attributes.applier) and (is_pending or rotates)


def _window_risks(old: Record, new: Record, command: Change) -> dict[str, Any]:
    """Report where the validity window of a version does not mean what it would without an applier."""
    t = command.t
    is_written = new.version != old.version
    withdraws = isinstance(command, c.Put) and command.withdraws
    ends = (
        version.attributes.end_ms for version in overlap.versions_in_use(new, t) if is_written and new.awaits_applier
    )
    was_withdrawn = old.kept is not None and old.kept.withdrawn and isinstance(command, c.PatchMeta)
    is_forced = isinstance(command, c.NoteApplier) and command.outcome == "forced"
    affected = new.settled() if is_forced else new.newest_valid(t)
    return {
        "discarded_version": old.version if withdraws and overlap.is_outside_window(old, t) else 0,
        "outside_window": ((is_forced or withdraws or was_withdrawn) and not affected.is_valid(t))
        or _withdraws_released(old, new, command),
        "valid_from_ms": _scheduled_ms(new, t) if is_written else 0,
        "outlasts_expiry": bool(new.attributes.overlap) and any(end and end != new.attributes.end_ms for end in ends),
    }


def _scheduled_ms(record: Record, t: int) -> int:
    """Return the not-before time of a version that waits for it, or 0."""
    return record.attributes.start_ms if record.awaits_applier and record.attributes.starts_after(t) else 0


def _withdraws_released(old: Record, new: Record, command: Change) -> bool:
    """Return whether a patch of the window takes the file from applications, during a wait or until a later time."""
    starts_later = new.attributes.starts_after(command.t)
    had_file = (old.awaits_applier or starts_later) and old.released().is_valid(command.t)
    return isinstance(command, c.PatchMeta) and had_file and not new.released().is_valid(command.t)


def _login_risks(old: Record | None, new: Record, command: Change) -> dict[str, Any]:
    """Report the logins that the store cannot keep, after a command that writes a version or sets the applier."""
    unslotted = command.without_overlap if isinstance(command, c.Put) else ()
    settled = new.settled()
    # Pods keep the values of a lost store instead of provisional ones, which the applier does not get meanwhile.
    is_first = new.applying is not None and not new.applying.confirmed and _has_released_no_own_value(new)
    # Without an applier, a write did not keep the logins that pods had read before it.
    is_added = old is not None and not old.attributes.applier and bool(old.history)
    has_fallback = settled.deleted or (_has_slots_for(settled.attributes, new.attributes) and not unslotted)
    return {
        "logins_may_fail": bool(unslotted),
        "without_overlap": list(unslotted),
        "replaces_unknown_logins": (is_first and not new.provisional) or is_added,
        "undo_without_overlap": new.trying is not None and not has_fallback,
    }


def _has_released_no_own_value(record: Record) -> bool:
    released = record.released()
    return not released.version or released.provisional


def _rotation_due_ms(record: Record, command: Change) -> int | None:
    """Return when the schedule will replace the values just written, if within a tenth of a period; otherwise None.

    This applies only to a user's edit or the end of a canary, and only while no rotation is in progress.
    """
    ends_canary = isinstance(command, c.Undo | c.Admit | c.Settle) and record.trying is None
    is_edit = isinstance(command, c.Put | c.PatchMeta | c.Undelete) and _purpose(command) != "step"
    if not (is_edit or ends_canary) or record.deleted or record.rotation is None or record.rotation.step:
        return None
    next_ms = record.rotation.next_ms(record.name, record.attributes)
    if next_ms is None or next_ms > command.t + record.attributes.period_ms // JITTER_DIVISOR:
        return None
    return max(next_ms, command.t)


def restored_settings(settled: Record, new: Record) -> dict[str, Any]:
    """Report whether a rollback has ended the rotation, or has brought back other rotation settings."""
    if new.rotation is None:
        return {} if settled.rotation is None else {"rotation_ended": True}
    before = settled.attributes
    after = new.attributes
    same = (before.patterns, before.period_ms, before.overlap_ms) == (after.patterns, after.period_ms, after.overlap_ms)
    return {} if same else {"rotation_restored": True}
