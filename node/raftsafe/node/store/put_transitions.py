"""Builds the record that a put leaves; see transitions.py."""

import sys

from msgspec.structs import replace

from raftsafe.model.attributes import NONE, Attributes, merge
from raftsafe.model.basic import Mark
from raftsafe.model.canaries import Cause, Waiver
from raftsafe.model.errors import DECIDE_ANEW
from raftsafe.model.levels import Level
from raftsafe.node.store import authors, canary_requirement, preserved
from raftsafe.node.store import canary_transitions as canaries
from raftsafe.node.store import commands as c
from raftsafe.node.store import rotation_transitions as rotations
from raftsafe.node.store.canary import Canary
from raftsafe.node.store.outcomes import refusal
from raftsafe.node.store.records import (
    SUPERSEDED,
    UNTRIED,
    Limits,
    Record,
    Version,
    history_after,
    make_room,
    trim_history,
)
from raftsafe.node.store.rotation import Rotation, fit_rotation
from raftsafe.node.store.state import View
from raftsafe.node.store.verdict import Undone, Untried


def record_after_put(state: View, command: c.Put, index: int, limits: Limits) -> Record:
    """Return the record with the new version. Raises Rejected."""
    old = state.get(command.name)
    level = state.level
    if command.if_version is not None:
        _check_put_version(command, command.if_version, old)
    if old is None:
        _check_room_for_secret(state, limits)
    grants = _grants(old, command, limits)
    attributes, rotation = _stored_settings(old, command, level)
    canary = None
    # A new secret gets no canary, because it has no version that the other pods could keep.
    if command.canary and old is not None:
        old = _without_replaced_canary(old, command, attributes, index, limits, level)
        canary = canaries.begin(old, command, index, level)
    keeps_grants = command.grants is None
    verified = old is not None and old.verified
    skips_canary = command.no_canary and attributes.requires_canary(verified=verified)
    to_preserve = () if old is None else preserved.after_put(old, preserves=command.preserves)
    return Record(
        name=command.name,
        # After a purge, the numbers continue above the highest version that the name has had.
        version=(state.highest(command.name) if old is None else old.version) + 1,
        created_ms=command.t if old is None else old.created_ms,
        # In a restore, `command.t` is the time of the original write, and `restored_ms` that of the restore.
        updated_ms=command.restored_ms or command.t,
        written_ms=command.t,
        attributes=attributes,
        grants=grants,
        fields=command.fields,
        generation=command.generation,
        write_id=command.write_id,
        sealed=command.sealed,
        index=index,
        # A restore can hold a version back from all pods, by storing it as deleted.
        deleted=command.held_back,
        history=() if old is None else _history(old, command, canary, limits, level, to_preserve),
        canary=canary,
        mark=UNTRIED if skips_canary else _mark(command, canary, level),
        # Grants are open, so that a restore may add to them, as long as no put has named any.
        open_grants=level >= Level.MARKS and keeps_grants and (old is None or old.open_grants),
        rotation=rotation,
        revoked=old.revoked if old is not None and keeps_grants else (),
        author=_author(old, command, level),
        untouched=command.untouched,
        no_canary=skips_canary,
        verdict=_waiver(command, level, skips_canary=skips_canary),
        verified=verified,
        preserved=to_preserve,
    )


def _stored_settings(old: Record | None, command: c.Put, level: int) -> tuple[Attributes, Rotation | None]:
    """A put without attributes is the common case, and skips the steps that concern them."""
    attributes = command.attributes
    rotation = None
    if attributes is not NONE:
        attributes, rotation = _settings(old, command, level)
    if old is not None and old.attributes is not NONE:
        attributes = _with_inherited(old, command, attributes, level)
    if attributes is not NONE:
        attributes = canary_requirement.as_stored(attributes, level)
    return attributes, rotation


def check_grant_count(name: str, count: int, before: int, limits: Limits) -> None:
    """Raise Rejected if the number of grants grows, from `before` to `count`, beyond the limit."""
    if count > max(limits.grants, before):
        message = f"{name} would have more than {limits.grants} grants"
        raise refusal("too_large", message, "use * for the service account, or revoke some")


def _without_replaced_canary(
    old: Record, command: c.Put, attributes: Attributes, index: int, limits: Limits, level: int
) -> Record:
    """Return the secret on which a new canary begins: `old`, after the undo of a version that pods may have."""
    if not canaries.must_undo_first(old, command, attributes, level):
        return old
    verdict = Undone(Cause.REPLACED, by=command.actor)
    author = authors.of_undo(command.actor)
    return canaries.undo(old, verdict, "", command.t, index, limits, level, command.fallback, author)


def _waiver(command: c.Put, level: int, *, skips_canary: bool) -> Untried | None:
    return Untried(Waiver.NO_CANARY, by=command.actor) if skips_canary and level >= Level.PLANS else None


def _author(old: Record | None, command: c.Put, level: int) -> str:
    """Return the author of the new version. One from a backup keeps the author that it had there, or has none."""
    if level < Level.AUTHORS:
        return ""
    if command.author or command.restored_ms:
        return sys.intern(command.author)
    author = authors.of_write(command.actor)
    is_rotating = old is not None and old.rotation is not None and bool(old.rotation.step)
    if author == authors.SCHEDULE and is_rotating:
        return authors.ROTATION
    return author


def _grants(old: Record | None, command: c.Put, limits: Limits) -> tuple[str, ...]:
    """Return the grants after the put. Raises Rejected if there are too many."""
    current = () if old is None else old.grants
    if command.grants is None or command.grants == current:
        return current
    check_grant_count(command.name, len(command.grants), len(current), limits)
    return command.grants


def _history(
    old: Record, command: c.Put, canary: Canary | None, limits: Limits, level: int, to_preserve: tuple[int, ...]
) -> tuple[Version, ...]:
    """Return the history after the put. The settled version of its canary stays, even beyond the limit."""
    whole = history_after(old, level, restore=command.restore)
    settled = 0 if canary is None else canary.before
    history = whole
    if command.keeps:  # the undo of a canary adds one more version
        history = make_room(history, limits.history - (canary is not None), command.keeps, settled)
    trimmed = trim_history(history, limits, settled)
    return preserved.put_back(trimmed, whole, to_preserve)


def _mark(command: c.Put, canary: Canary | None, level: int) -> Mark:
    """Return the mark of the new version, or "" for an ordinary one.

    SUPERSEDED marks a version that was on trial in a backup, and is withheld from all pods. UNTRIED marks one that goes
    to all pods although a canary was requested.
    """
    if command.held_back:
        return SUPERSEDED
    if command.canary and canary is None and level >= Level.MARKS:
        return UNTRIED
    return ""


def _settings(old: Record | None, command: c.Put, level: int) -> tuple[Attributes, Rotation | None]:
    """Return the attributes and the rotation of a new version. Raises Rejected."""
    if old is None or level < Level.CHANGE_RULES:
        attributes = merge(NONE if old is None else old.attributes, command.attributes, command.name)
        return attributes, fit_rotation(command.rotation, attributes, command.t)
    # What a put leaves unchanged comes from the version on trial only if the put is on trial too.
    base = old if command.canary else old.settled()
    attributes = merge(base.attributes, command.attributes, command.name)
    rotation = fit_rotation(command.rotation, attributes, command.t)
    # A restore keeps the schedule from the backup. Any other put adjusts it to the new attributes.
    return attributes, rotation if command.restore else rotations.rescheduled(rotation, base, attributes, command.t)


def _check_room_for_secret(state: View, limits: Limits) -> None:
    if state.count >= limits.secrets:
        message = f"the store holds {limits.secrets} secrets already"
        raise refusal("too_large", message, "purge secrets that are not needed; deleted ones count")


def _with_inherited(old: Record, command: c.Put, attributes: Attributes, level: int) -> Attributes:
    """Add the attributes that stay although a put omits them."""
    attributes = _with_applier(old, command, attributes)
    if level >= Level.ALWAYS_CANARY:
        attributes = canary_requirement.attributes_after_put(old, command, attributes)
    return attributes


def _with_applier(old: Record, command: c.Put, attributes: Attributes) -> Attributes:
    """Add the current applier to `attributes`, unless the put names one, removes it, or is a restore."""
    if attributes.applier or not old.attributes.applier or command.removes_applier or command.restore:
        return attributes
    return replace(attributes, applier=old.attributes.applier)


def _check_put_version(command: c.Put, wanted: int, old: Record | None) -> None:
    """Raise Rejected unless `wanted` is the current version, where 0 means that the secret does not exist.

    A deleted secret counts as absent, so that a writer who read it earlier cannot revert the deletion by accident.
    """
    current = 0 if old is None or old.deleted else old.version
    if wanted == current:
        return
    if old is None:
        message = f"there is no secret {command.name}, so version {wanted} is not current"
    elif old.deleted:
        message = f"{command.name} is deleted (its last version is {old.version}), so version {wanted} is not current"
    elif wanted == 0:
        message = f"{command.name} exists already with version {current}"
    else:
        message = f"{command.name} has version {current}, not {wanted}"
    raise refusal("conflict", message, DECIDE_ANEW)
