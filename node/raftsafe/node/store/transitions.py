"""Decides what each command does: (state, command, log index) -> new records and the result for the caller.

Every decision that depends on stored data is here, or in the other modules named *_transitions.py. These functions do
not change the state; store.py applies their outcome. A refusal is raised as Rejected, and its text is replicated.

"Notes" are optional keys of a result that report side effects. Conditions on the storage level keep the old rules for
as long as nodes of an older release may apply the same log.

`Record.trying` is the running canary, or None. A "mark" records how a version ended: SUPERSEDED and UNDONE versions
have not passed their canary, and an UNTRIED one has skipped it. A "weight" is the number of bytes that count against
the store's limit. A secret's grants are "open" if it was created without naming any, and none were set or revoked
since; a restore may then add some. A `Draft` holds changed records on top of a state that stays untouched.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from raftsafe.model.attributes import NONE, merge
from raftsafe.model.errors import DECIDE_ANEW, Rejected
from raftsafe.model.levels import Level
from raftsafe.node.store import applier_transitions as appliers
from raftsafe.node.store import authors, canary_requirement, effects, preserved, quotas
from raftsafe.node.store import canary_transitions as canaries
from raftsafe.node.store import commands as c
from raftsafe.node.store import defect_transitions as defects
from raftsafe.node.store import rotation_transitions as rotations
from raftsafe.node.store.key_transitions import add_key, check_not_retired, replace_key, reseal
from raftsafe.node.store.outcomes import Outcome, encode_refusal, encode_success, refusal
from raftsafe.node.store.put_transitions import check_grant_count, record_after_put
from raftsafe.node.store.records import (
    MAX_REVOKED,
    SUPERSEDED,
    UNDONE,
    UNTRIED,
    Limits,
    Record,
    history_after,
    make_room,
    trim_history,
)
from raftsafe.node.store.rotation import fit_rotation
from raftsafe.node.store.state import Draft, State, View


def decide(state: State, command: c.Command, index: int, limits: Limits) -> Outcome:
    """Return the outcome of `command` at log position `index`. A refusal becomes a result, and is never raised."""
    try:
        if type(command) is c.Put:  # the common case, so it is tested first
            return _decide_put(state, command, index, limits)
        if isinstance(command, c.AddKey):
            return add_key(state, command, index, limits)
        if isinstance(command, c.ReplaceKey):
            return replace_key(state, command, index)
        if isinstance(command, c.Reseal):
            return reseal(state, command, index)
        if isinstance(command, c.RaiseLevel):
            new_level = (command.level, command.release) if command.level > state.level else None
            return Outcome(encode_success("", max(command.level, state.level), index), level=new_level)
        if isinstance(command, c.SetQuota):
            return Outcome(encode_success("", 0, index), quotas=quotas.with_limits(state.quotas, command.limits))
        if isinstance(command, c.NoteVerified):
            return canary_requirement.note_verified(state, command, index)
        if isinstance(command, c.Batch):
            return _decide_batch(state, command, index, limits)
        if isinstance(command, c.Purge):
            record = _existing_record(state, command.name)
            _check_version(command, record)
            notes = effects.of_change(record, None, command) if state.level >= Level.CHANGE_RULES else {}
            return Outcome(encode_success(record.name, record.version, index, **notes), purged=record.name)
        return _decide_single(state, command, index, limits)
    except Rejected as error:
        return Outcome(encode_refusal(error))


def _decide_put(state: State, command: c.Put, index: int, limits: Limits) -> Outcome:
    """Return the outcome of a put outside a batch, whose node may have been behind. Raises Rejected."""
    check_not_retired(state, command.generation)
    old = state.get(command.name)
    canary_requirement.check_not_missed(old, command)
    if command.based_on is None:
        return _decide_single(state, command, index, limits)
    if command.based_on != (0 if old is None else old.index):
        raise refusal("conflict", f"{command.name} was changed meanwhile", "send it again")
    return _decide_single(state, command, index, limits, tentative=True)


def rehearse(draft: Draft, prunable_bytes: Counter[str], command: c.Single | c.Batch, limits: Limits) -> bytes:
    """Return the result that `command` would get, for a dry run.

    `draft` accumulates the usage but drops the records, so a dry run of any length takes no memory. Each secret may
    therefore appear in only one command. `prunable_bytes` accumulates, by namespace, the size of the older versions
    that could be dropped to meet a quota.
    """
    try:
        decide_command = _decide_batch if isinstance(command, c.Batch) else _decide_single
        outcome = decide_command(draft, command, draft.index + 1, limits)  # type: ignore[arg-type]
    except Rejected as error:
        return encode_refusal(error)
    for record in outcome.records:
        prunable_bytes[quotas.namespace_of(record.name)] += quotas.prunable_bytes(draft.get(record.name), record)
        draft.put(record)
    draft.changed.clear()
    return outcome.result


def _decide_single(state: View, command: c.Single, index: int, limits: Limits, **notes: Any) -> Outcome:
    """Return the outcome of a command about one secret, after the store's limit and the quota. Raises Rejected."""
    old = state.get(command.name)
    record = _waiting_for_applier(state, old, _record_after(state, command, index, limits), command)
    record = defects.undo_if_defective(old, record, command, limits, state.level)
    # Nothing has changed, so the result has the index of the secret's last change.
    if old is record:
        return Outcome(encode_success(record.name, record.version, record.index))
    _check_weight(state, old, record, limits)
    if not state.quotas and _is_plain_put(old, record, command):  # the common case, which has nothing to report
        return Outcome(encode_success(record.name, record.version, index, **notes), (record,))
    # The undo of a canary is accepted even if it exceeds a quota.
    if state.quotas and not canaries.is_undo(old, record):
        namespace = quotas.namespace_of(record.name)
        unpruned = record
        used = state.used(namespace)
        record = _pruned(state, used, used.after(old, unpruned), unpruned, (command,))
        if not _needs_no_room(old, record, (command,)):
            quotas.check(state.quotas, namespace, used, used.after(old, record))
        if record is not unpruned:
            notes["pruned"] = True
    _note_side_effects(notes, _replaced_version(old, record, state.level), record, command)
    if state.level >= Level.CHANGE_RULES:
        notes |= effects.of_change(old, record, command, state.level)
    return Outcome(
        encode_success(record.name, defects.written_version(record, command), index, **notes), records=(record,)
    )


def _pruned(
    state: View, before: quotas.Usage, after: quotas.Usage, record: Record, parts: Iterable[c.Single]
) -> Record:
    """Return the record without the older versions that exceed its quota. `parts` are the commands that changed it."""
    puts = [part for part in parts if isinstance(part, c.Put) and part.name == record.name]
    old = state.get(record.name)
    spared = puts[-1].keeps if puts else 0
    return quotas.prune_history(state.quotas, before, after, old, record, put=bool(puts), spared=spared)


def _waiting_for_applier(state: View, old: Record | None, record: Record, command: c.Single) -> Record:
    """Return `record`, the result of `command`, with the older versions that pods keep brought up to date."""
    if 0 in state.keys and state.level >= Level.EVIDENCE:  # a restore adds the data key of generation 0
        record = appliers.in_restored_store(old, record)
    record = appliers.wait_for_applier(old, record, command, state.level)
    if record.canary is None and record.applying is None:  # the common case: pods keep no older version
        return record
    return canary_requirement.in_every_version(record)


def _is_plain_put(old: Record | None, record: Record, command: c.Single) -> bool:
    """Return whether a put involves no attribute and no canary, so also no rotation and no applier."""
    if type(command) is not c.Put or command.canary or record.attributes is not NONE:
        return False
    return old is None or (old.attributes is NONE and old.canary is None and old.rotation is None)


def _needs_no_room(old: Record | None, record: Record, changes: Iterable[c.Single]) -> bool:
    """Return whether a quota allows a version beside those that pods keep: from `rotate --now`, or a correction."""
    withdraws = all(isinstance(change, c.Put) and change.withdraws for change in changes)
    is_no_larger = old is not None and record.content().weight <= old.content().weight
    return (withdraws and is_no_larger) or quotas.is_correction(old, record)


def _replaced_version(old: Record | None, record: Record, level: int) -> Record | None:
    """Return the version that `record` replaces, for comparison. A version for all pods replaces the settled one."""
    return old.settled() if old is not None and record.trying is None and level >= Level.CHANGE_RULES else old


def _note_side_effects(notes: dict[str, Any], old: Record | None, record: Record, command: c.Single) -> None:
    """Add the side effects that the caller may not have intended to `notes`. The order of the keys is replicated."""
    if old is not None and old.attributes is not NONE and _clears_window(old, record, command):
        notes["window_cleared"] = True
    if old is not None and _ends_rotation(old, record) and isinstance(command, c.Put):
        notes["rotation_ended"] = True
    if record.mark == UNTRIED and isinstance(command, c.Put):
        notes["untried"] = True
    if record.deleted and isinstance(command, c.Undo):
        notes["deleted"] = True


def _ends_rotation(old: Record | None, record: Record) -> bool:
    """Return whether the secret had generated fields before the change, and has none after it."""
    return old is not None and old.rotation is not None and record.rotation is None


def _clears_window(old: Record, record: Record, command: c.Command) -> bool:
    """Return whether a put has cleared the validity window by omitting it, which the caller may not have intended."""
    if old.attributes.window == NONE.window:
        return False
    return isinstance(command, c.Put) and record.attributes.window == NONE.window


def _decide_batch(state: View, batch: c.Batch, index: int, limits: Limits) -> Outcome:
    """Return the outcome of a batch. Raises Rejected if a secret has changed since it was built, or if any part
    fails.
    """
    # `expected` is the log index of the secret's last change, or 0 if it must not exist.
    for name, expected in batch.expect:
        record = state.get(name)
        if expected != (0 if record is None else record.index):
            raise refusal("conflict", f"{name} was changed meanwhile", "nothing of it was done; send it again")
    draft = _apply_to_draft(state, batch, index, limits)
    put_names = {change.name for change in batch.changes if isinstance(change, c.Put)}
    # A restore is `exempt` from the namespaces' limits.
    pruned = _enforce_batch_quotas(state, draft, batch) if state.quotas and not batch.exempt else []
    records = tuple(draft.changed.values())
    changed = _list_changes(state, batch, records)
    untried = [record.name for record in records if record.mark == UNTRIED and record.name in put_names]
    rotation_ended = [
        new.name for new in records if _ends_rotation(_replaced_version(state.get(new.name), new, state.level), new)
    ]
    notes: dict[str, Any] = {
        key: names
        for key, names in {"untried": untried, "pruned": pruned, "rotation_ended": rotation_ended}.items()
        if names
    }
    if state.level >= Level.CHANGE_RULES:
        notes |= effects.of_batch(state.get, records, batch, state.level)
    return Outcome(encode_success("", 0, index, changed=changed, **notes), records=records)


def _list_changes(state: View, batch: c.Batch, records: tuple[Record, ...]) -> list[list[str | int]]:
    """Return [name, version, kind of change] for each changed secret, for the result of the batch."""
    last_change = {change.name: change for change in batch.changes}
    return [
        [new.name, defects.written_version(new, last_change[new.name]), _kind_of_change(state.get(new.name), new)]
        for new in records
    ]


def _apply_to_draft(state: View, batch: c.Batch, index: int, limits: Limits) -> Draft:
    """Apply the changes of a batch, in order, to a draft of the state. Raises Rejected."""
    # A restore (`exempt`) may put two versions of its secret, and the second can push a large one out of the history.
    # Its size is therefore checked once at the end, instead of after each change.
    draft = Draft(state)
    checks_net_weight = batch.exempt and state.level >= Level.SECRET_ROTATION
    last_change = {change.name: change for change in batch.changes}
    released: dict[str, Record] = {}
    for change in batch.changes:
        before = released.get(change.name) or state.get(change.name)
        if isinstance(change, c.Put):
            check_not_retired(state, change.generation)
        record = _record_after(draft, change, index, limits)
        # This batch edits both versions of a secret with a canary, which goes on.
        if isinstance(change, c.Put) and change.purpose == "continue":
            record = canaries.carry_over(state.get(record.name), record, state.level)
        if isinstance(change, c.Put) and change.released:
            record = released[record.name] = _waiting_for_applier(state, before, record, change)
        elif change is last_change[record.name]:  # pods never see the versions in between
            record = _waiting_for_applier(state, before, record, change)
            record = defects.undo_if_defective(before, record, change, limits, state.level)
        if (old := draft.get(record.name)) is not record:
            if not checks_net_weight:
                _check_weight(draft, old, record, limits)
            draft.put(record)
    for record in draft.changed.values() if checks_net_weight else ():
        _check_weight(state, state.get(record.name), record, limits)
    return draft


def _enforce_batch_quotas(state: View, draft: Draft, batch: c.Batch) -> list[str]:
    """Prune older versions in `draft` to meet the quotas, and return the names of the pruned secrets. Raises Rejected.

    Quotas are checked against the net effect of the batch, so that a batch that frees space always succeeds.
    """
    pruned = []
    for record in tuple(draft.changed.values()):
        namespace = quotas.namespace_of(record.name)
        smaller = _pruned(state, state.used(namespace), draft.used(namespace), record, batch.changes)
        if smaller is not record:
            draft.put(smaller)
            pruned.append(record.name)
    if not all(_needs_no_room(state.get(name), record, batch.changes) for name, record in draft.changed.items()):
        for namespace, usage in draft.usage.items():
            quotas.check(state.quotas, namespace, state.used(namespace), usage)
    return pruned


def _kind_of_change(old: Record | None, record: Record) -> str:
    """Return "created", "updated" for a new version, or "changed" for a change that writes no version."""
    if old is None or old.deleted:
        return "created"
    return "changed" if old.version == record.version else "updated"


def _record_after(state: View, command: c.Single, index: int, limits: Limits) -> Record:
    """Return the record after `command`, or the same object if nothing changes. Raises Rejected."""
    if isinstance(command, c.Put):
        _check_still_current(state, command)
        return record_after_put(state, command, index, limits)
    record = _existing_record(state, command.name)
    level = state.level
    # An undelete and a revoke are the only commands from here on that apply to a deleted secret.
    if isinstance(command, c.Undelete) or _releases_withheld_version(command, record):
        undeleted = _undelete(record, command, index)
        return rotations.resumed(undeleted, command.t) if level >= Level.CHANGE_RULES else undeleted
    if isinstance(command, c.Revoke):
        return _revoke(record, command, index, level)
    if record.deleted:
        raise refusal("deleted", f"{record.name} is deleted", "undelete it first, or put a new value")
    if isinstance(command, c.Grant):
        grants = set(record.grants) | set(command.grants)
        check_grant_count(record.name, len(grants), len(record.grants), limits)
        return _set_grants(record, grants, command, index)
    if isinstance(command, c.Admit):
        admitted = canaries.admit(record, command, index, level)
        return rotations.after_canary(record, admitted, command.t) if level >= Level.CHANGE_RULES else admitted
    if isinstance(command, c.Advance):
        return canaries.advance(record, command, index)
    if isinstance(command, c.Settle):
        return rotations.after_canary(record, canaries.settle(record, command, index), command.t)
    if isinstance(command, c.NoteRotation):
        return _note_rotation(record, command, index)
    if isinstance(command, c.NoteApplier):
        return appliers.note_progress(record, command, index, level)
    return _record_after_guarded(state, record, command, index, limits)


def _record_after_guarded(
    state: View,
    record: Record,
    command: c.PatchMeta | c.Delete | c.Resume | c.Undo | c.Rollback,
    index: int,
    limits: Limits,
) -> Record:
    """Continue `_record_after` for the commands that can require a version."""
    level = state.level
    _check_version(command, record)
    if isinstance(command, c.PatchMeta):
        return _patch(record, command, index, level)
    if isinstance(command, c.Delete):
        return replace(record, deleted=True, updated_ms=command.t, index=index)
    if isinstance(command, c.Resume):
        return canaries.resume(record, command.t, index, command.unchecked)
    if isinstance(command, c.Undo):
        _check_still_current(state, command)
        author = authors.of_undo(command.actor)
        verdict = canaries.verdict_of_undo(command)
        return canaries.undo(record, verdict, command.why, command.t, index, limits, level, command.fallback, author)
    return _roll_back(record, command, index, limits, level)


def _check_still_current(state: View, command: c.Put | c.Undo) -> None:
    """Raise Rejected if the secret has changed, or the fallback's key was retired, since the command was built."""
    if command.if_index and ((record := state.get(command.name)) is None or record.index != command.if_index):
        raise refusal("conflict", f"{command.name} was changed meanwhile", "send it again")
    if command.fallback is not None:
        check_not_retired(state, command.fallback.generation)


def _releases_withheld_version(command: c.Command, record: Record) -> bool:
    """Return whether `command` is a rollback to the current version, and that version was withheld from pods."""
    names_current_version = isinstance(command, c.Rollback) and command.to == record.version and not command.with_grants
    return names_current_version and record.mark in (SUPERSEDED, UNDONE)


def _undelete(record: Record, command: c.Command, index: int) -> Record:
    """Make a deleted secret available again. Raises Rejected.

    A version that has not passed its canary needs an explicit rollback to it; a plain undelete is refused.
    """
    if isinstance(command, c.Rollback):
        _check_version(command, record)
        return replace(record, deleted=False, mark="", canary=None, verdict=None, updated_ms=command.t, index=index)
    if not record.deleted:
        raise refusal("conflict", f"{record.name} is not deleted", "there is nothing to undo")
    if record.mark in (SUPERSEDED, UNDONE):
        cause = "was restored from a canary that had not passed" if record.mark == SUPERSEDED else "failed its canary"
        message = f"version {record.version} of {record.name} {cause}"
        raise refusal("conflict", message, f"to give it to all pods: safe rollback {record.name} --to {record.version}")
    return replace(record, deleted=False, updated_ms=command.t, index=index)


def _existing_record(state: View, name: str) -> Record:
    """Return the record of a secret, even a deleted one. Raises Rejected if there is none."""
    record = state.get(name)
    if record is None:
        raise refusal("not_found", f"there is no secret {name}", "check the name, or put it first")
    return record


def _check_version(command: c.Delete | c.Purge | c.Rollback | c.PatchMeta | c.Resume | c.Undo, record: Record) -> None:
    """Raise Rejected if the command requires another version than the current one."""
    if command.if_version is not None and command.if_version != record.version:
        message = f"{record.name} has version {record.version}, not {command.if_version}"
        raise refusal("conflict", message, DECIDE_ANEW)


def _check_weight(state: View, old: Record | None, record: Record, limits: Limits) -> None:
    """Raise Rejected if replacing `old` with `record` exceeds the store's size limit.

    A change that adds no bytes, and the undo of a canary, are accepted even above the limit.
    """
    before = 0 if old is None else old.weight
    if (
        record.weight > before
        and state.weight - before + record.weight > limits.stored_bytes
        and not canaries.is_undo(old, record)
    ):
        message = f"the store would hold more than {limits.stored_bytes} bytes in all"
        raise refusal("too_large", message, "purge secrets that are not needed; deleted ones and old versions count")


def _set_grants(record: Record, grants: set[str], command: c.Grant | c.Revoke, index: int) -> Record:
    """Return the record with `grants`, or the same object if they are unchanged. A revoke closes open grants."""
    # A command either only adds or only removes grants, so an equal number means that nothing has changed.
    if len(grants) == len(record.grants):
        return record
    still_open = record.open_grants and isinstance(command, c.Grant)
    changed = replace(record, grants=tuple(sorted(grants)), updated_ms=command.t, index=index)
    return changed if still_open else _close_grants(changed)


def _close_grants(record: Record) -> Record:
    """Mark the grants as complete: no other workload keeps its file, and a restore adds no grant."""
    return replace(record, open_grants=False, revoked=())


def _revoke(record: Record, command: c.Revoke, index: int, level: int) -> Record:
    """Remove grants.

    While the grants are open, a workload without a grant may still have the secret from a lost store, so it is listed
    in `Record.revoked`. If that list would be too long or match every workload, the grants are closed instead.
    """
    changed = _set_grants(record, set(record.grants) - set(command.grants), command, index)
    if not changed.open_grants or level < Level.APPLICATIONS:
        return changed
    revoked = tuple(sorted({*record.revoked, *command.grants}))
    if revoked == record.revoked:
        return record
    if "*/*" in revoked or len(revoked) > MAX_REVOKED:
        return _close_grants(replace(record, index=index))
    return replace(record, revoked=revoked, index=index)


def _patch(record: Record, command: c.PatchMeta, index: int, level: int) -> Record:
    """Apply a change of attributes, also to a running canary and to the rotation schedule. Raises Rejected."""
    if command.attributes.always_canary is False and level < Level.PLANS:  # it only removes the attribute
        command = replace(command, attributes=replace(command.attributes, always_canary=None))
    attributes = merge(record.attributes, command.attributes, record.name)
    canary = canaries.patch(record, command, level)
    kept, kept_trial = (appliers.patch(older, record, command) for older in (record.kept, record.kept_trial))
    if (attributes, canary, kept, kept_trial) == (record.attributes, record.canary, record.kept, record.kept_trial):
        return record
    record = replace(record, kept=kept, kept_trial=kept_trial)
    rotation = fit_rotation(record.rotation, attributes, record.written_ms)
    if level >= Level.CHANGE_RULES:
        rotation = rotations.rescheduled(rotation, record, attributes, command.t)
    return replace(record, attributes=attributes, canary=canary, rotation=rotation, updated_ms=command.t, index=index)


def _note_rotation(record: Record, command: c.NoteRotation, index: int) -> Record:
    """Record the progress of a rotation. Raises Rejected if the secret has changed since the leader decided."""
    if command.index != record.index or (record.rotation is None and not command.version):
        raise refusal("conflict", f"{record.name} was changed meanwhile", "look at it again")
    if command.version:
        noted = appliers.with_kept_rotation(record, command.version, command.rotation)
    else:
        noted = replace(record, rotation=fit_rotation(command.rotation, record.attributes, record.written_ms))
    # `waves` marks this change as progress, and keeps the log index of the last edit.
    return replace(noted, index=index, waves=(index, record.edited))


def _roll_back(record: Record, command: c.Rollback, index: int, limits: Limits, level: int) -> Record:
    """Return the record with an older version's content as its new version. Raises Rejected."""
    if command.to == record.version:
        raise refusal("conflict", f"{record.name} has version {command.to} already", "there is nothing to roll back")
    old = record.find(command.to)
    if old is None:
        kept = ", ".join(str(version.version) for version in record.history) or "none"
        message = f"{record.name} has no version {command.to} any more"
        raise refusal("not_found", message, f"older versions that are kept: {kept}")
    whole = history_after(record, level)
    trimmed = trim_history(make_room(whole, limits.history, command.keeps), limits)
    author = authors.of_write(command.actor) if level >= Level.AUTHORS else ""
    reverted = record.reverted_to(old, command.t, index, preserved.put_back(trimmed, whole, record.preserved), author)
    if command.with_grants:
        # `access` has the grants and attributes that were saved when a restore replaced this version.
        if old.access is None:
            message = f"the grants of version {command.to} of {record.name} were not saved: no restore replaced it"
            raise refusal("conflict", message, "roll back without grants, then use `safe grant` and `safe revoke`")
        attributes = old.access.attributes.or_always_canary(record.attributes)  # it may have been set since
        reverted = _close_grants(replace(reverted, grants=old.access.grants, attributes=attributes))
    elif level >= Level.CHANGE_RULES:
        reverted = replace(reverted, attributes=rotations.attributes_after_rollback(record, old))
    if level >= Level.CHANGE_RULES:
        return replace(reverted, rotation=rotations.restarted(old, reverted.attributes, command.t))
    # A rollback cancels a rotation and restarts the schedule, so that the older value is not rotated away at once.
    return replace(reverted, rotation=fit_rotation(None, reverted.attributes, command.t))
