"""Builds the command for a step of a rotation, and for replacing all generated values at once.

A rotation with overlap adds the new value as `.next` (step NEXT), makes it current (step PREVIOUS), and then removes
the old value (also after the step CLEANUP, which follows a rollback). During a canary, a secret has two versions in
use: the one on trial, and the settled one that the other pods keep.
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from msgspec.structs import replace

from raftsafe.model import patterns
from raftsafe.model.attributes import KEPT
from raftsafe.node.base.clock import Clock
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.crypto.encryptor import Encryptor
from raftsafe.node.store import canary_requirement, commands, overlap
from raftsafe.node.store.applier_transitions import with_kept_rotation
from raftsafe.node.store.records import Record
from raftsafe.node.store.rotation import CLEANUP, NEXT, PREVIOUS, Rotation
from raftsafe.node.store.rules import Action, state_of
from raftsafe.node.writes.editor import Edited, Editor, Fields
from raftsafe.node.writes.generated import fields
from raftsafe.node.writes.put_builder import PutBuilder

Generate = Callable[[Mapping[str, str]], Mapping[str, bytes]]
"""Generates a value for each field from its pattern."""


class Step(NamedTuple):
    """A command that advances a rotation."""

    command: commands.Put | commands.NoteRotation | commands.Batch
    audit: dict[str, Any]
    """The fields of its audit event."""


def note_step(origin: commands.Origin, record: Record, action: str, rotation: Rotation, kept: int = 0) -> Step:
    """Build a step that only records the state `rotation`, and changes no value. `action` names it in the audit log.

    `kept` is the older version that the rotation belongs to, or 0 for the newest."""
    command = commands.NoteRotation(**origin, name=record.name, index=record.index, rotation=rotation, version=kept)
    return Step(command, {"step": action})


def next_step(
    encryptor: Encryptor,
    decryptor: Decryptor,
    clock: Clock,
    origin: commands.Origin,
    record: Record,
    make: Generate = patterns.make_all,
    *,
    starts: bool = False,
    forced: bool = False,
) -> Step:
    """Build the next step of a secret that has no canary. The caller decides whether it is time.

    With `starts`, a new rotation begins without waiting for the cleanup after an earlier change. `forced` means that
    a user skips the pods that the step waits for.
    Raises Rejected, and Retry while this node has no data key."""
    name = record.name
    rotation = record.rotation
    t = commands.time_ms(origin)
    assert rotation is not None and record.trying is None
    forced = forced and bool(record.attributes.applier)
    # First record that all pods have the version, which starts the overlap time. 0 would mean "not confirmed".
    if rotation.step in (PREVIOUS, CLEANUP) and not rotation.confirmed_ms and not starts:
        return note_step(
            origin, record, "confirm", replace(rotation.unblocked(), confirmed_ms=max(t, 1), forced=forced)
        )
    stored = decryptor.open_value(name, record.generation, record.write_id, record.sealed)
    fresh = make(record.attributes.patterns)
    base = replace(record, rotation=Rotation(rotation.rotated_ms)) if starts else record
    content = fields.after_step(base, stored, fresh, t)
    if record.attributes.applier and content.action in ("stage", "promote"):
        content = _with_older_login(record, stored, content, t, forced=forced or (starts and rotation.forced))
    step = _put_step(PutBuilder(encryptor, clock), origin, record, content)
    if content.action == "replace":  # the other steps move values from one field to another
        step.audit["fields_set"] = sorted(fresh)
    return step


def due_step(encryptor: Encryptor, decryptor: Decryptor, clock: Clock, origin: commands.Origin, record: Record) -> Step:
    """Build the step that is due at `Rotation.timed_ms`. Raises as `next_step` does."""
    released = record.released()
    editor = Editor(encryptor, decryptor, clock, origin, record.name)
    if not record.awaits_applier and (record.rotation is None or not record.rotation.spare_unused_ms):
        return next_step(encryptor, decryptor, clock, origin, record)
    content = _retired(released, editor.decrypt(released), commands.time_ms(origin))
    if record.awaits_applier:
        return Step(editor.reissue(record, content.rotation, content.fields), {"step": content.action})
    return _put_step(PutBuilder(encryptor, clock), origin, record, content)


def end_spare_login(
    encryptor: Encryptor, decryptor: Decryptor, clock: Clock, origin: commands.Origin, record: Record
) -> Step:
    """Build the step that would follow if the overlap of the released version's spare login had ended long ago."""
    released = record.released()
    assert released.rotation is not None
    ended = replace(released.rotation, spare_unused_ms=1)
    record = (
        with_kept_rotation(record, released.version, ended)
        if record.awaits_applier
        else replace(record, rotation=ended)
    )
    return due_step(encryptor, decryptor, clock, origin, record)


def reissue_step(
    encryptor: Encryptor, decryptor: Decryptor, clock: Clock, origin: commands.Origin, record: Record
) -> Step:
    """Build the step that writes the released version again, for the applier. Raises as `next_step` does."""
    released = record.released()
    editor = Editor(encryptor, decryptor, clock, origin, record.name)
    return Step(editor.reissue(record, released.rotation, editor.decrypt(released)), {"step": "reissue"})


def make_room(
    encryptor: Encryptor, decryptor: Decryptor, clock: Clock, origin: commands.Origin, record: Record
) -> Step:
    """Build the step that gives all pods the released login, with a cleanup of the others. Raises as `next_step` does.

    No pod uses a staged login, so that is dropped at once (node/rotations/crowded.py).
    """
    released = record.released()
    editor = Editor(encryptor, decryptor, clock, origin, record.name)
    rotation = released.rotation
    if rotation is not None and rotation.step == NEXT:
        rotation = replace(rotation.unblocked(), step=CLEANUP, since_ms=commands.time_ms(origin))
    return Step(editor.reissue(record, rotation, editor.decrypt(released), refit=True), {"step": "reissue"})


def _retired(version: Record, stored: Fields, t: int) -> fields.Content:
    """Return the version without the login whose overlap ends first."""
    rotation = version.rotation
    names = version.attributes.patterns
    assert rotation is not None
    if not rotation.spare_unused_ms:
        return fields.after_step(version, stored, {name: stored[name] for name in names}, t)
    retired = overlap.with_login(stored, overlap.spare_slot(rotation), names, overlap.login_in(stored, "", names))
    return fields.Content(retired, replace(rotation.unblocked(), spare_unused_ms=0), "retire")


def _with_older_login(
    record: Record, stored: Fields, content: fields.Content, t: int, *, forced: bool
) -> fields.Content:
    """Keep a login from before this rotation in the spare slot until its overlap ends. Raises without room for it."""
    names = record.attributes.patterns
    rotation = content.rotation
    assert rotation is not None
    older = overlap.other_logins(stored, names, overlap.uses_of(record, stored, t))
    if sum(not unused_ms for unused_ms in older.values()) > 1:
        raise overlap.slots_full_error(record, t)
    login, unused_ms = next(iter(older.items()), (overlap.login_in(content.fields, "", names), 0))
    if older and rotation.step != NEXT:
        unused_ms = unused_ms or t  # all pods have confirmed the step NEXT
    kept = overlap.with_login(content.fields, overlap.spare_slot(rotation), names, login)
    return content._replace(fields=kept, rotation=replace(rotation, spare_unused_ms=unused_ms, forced=forced))


def _put_step(builder: PutBuilder, origin: commands.Origin, record: Record, content: fields.Content) -> Step:
    """Build the step that writes `content` as the version after `record`."""
    put = builder.sealed_put(
        origin,
        record.name,
        content.fields,
        grants=None,
        if_version=record.version,
        attributes=KEPT,
        canary=content.canary,
        rotation=content.rotation,
    )
    audit = {
        "step": content.action,
        "fields": sorted(content.fields),
        "canary": content.canary,
        "written_ms": commands.time_ms(origin),
    }
    put = canary_requirement.built_from(record, put)
    is_implied = content.canary and not record.attributes.tries_rotations
    return Step(replace(put, purpose="step", is_implied=is_implied), audit)


def replace_now(
    encryptor: Encryptor, decryptor: Decryptor, clock: Clock, origin: commands.Origin, record: Record
) -> Step:
    """Build the command that replaces all generated values at once, in the settled version and the one on trial. Raises
    as `next_step` does.
    """
    editor = Editor(encryptor, decryptor, clock, origin, record.name)
    discards_waiting = overlap.is_outside_window(record, commands.time_ms(origin))
    versions = [overlap.replaced_at_once(record)] if discards_waiting else state_of(record).versions
    new_values = _NewValues([(version, editor.decrypt(version)) for version in versions])

    def edit(version: Record | None) -> Edited:
        assert version is not None
        stored = editor.decrypt(version)
        content = fields.after_replacement(version, stored, new_values.of(version, stored), commands.time_ms(origin))
        return Edited(content.fields, KEPT, content.rotation)

    audit: dict[str, Any] = {"step": "replace"}
    if record.trying is None:
        audit["fields_set"] = sorted({*versions[0].attributes.patterns, *versions[0].attributes.companions})
    return Step(editor.command(record, Action.ROTATE_NOW, edit), audit)


def replace_again(
    encryptor: Encryptor, decryptor: Decryptor, clock: Clock, origin: commands.Origin, record: Record
) -> Step:
    """Repeat a `rotate --now` whose values have expired unreleased, unless a later command has taken it back."""
    is_taken_back = Editor(encryptor, decryptor, clock, origin, record.name).is_reinstated(record)
    return (reissue_step if is_taken_back else replace_now)(encryptor, decryptor, clock, origin, record)


class _NewValues:
    """Generates each new value once, so that pods inside and outside a canary get the same one."""

    def __init__(self, versions: list[tuple[Record, Fields]]) -> None:
        """`versions` are the secret's versions that are in use, each with its decrypted fields."""
        self._generated: dict[tuple[str, str], bytes] = {}
        """The new values so far, by field and pattern."""
        self._pattern_of_old_value = {
            (field, stored[field + suffix]): pattern
            for version, stored in versions
            for field, pattern in version.attributes.patterns.items()
            for suffix in ("", *fields.COMPANIONS)
            if field + suffix in stored
        }
        """The pattern that generated each old value, by field and value. Values in `.previous` and `.next` count
        too.
        """

    def of(self, version: Record, stored: Fields) -> dict[str, bytes]:
        """Return new values for the generated fields of `version`.

        Any other field that holds a value which the other version generates gets a new value too.
        """
        old_patterns = self._pattern_of_old_value
        wanted = {
            field: old_patterns[field, value] for field, value in stored.items() if (field, value) in old_patterns
        }
        wanted |= version.attributes.patterns
        missing = {field: pattern for field, pattern in wanted.items() if (field, pattern) not in self._generated}
        self._generated |= {(field, missing[field]): value for field, value in patterns.make_all(missing).items()}
        return {field: self._generated[field, pattern] for field, pattern in wanted.items()}
