"""Computes the fields of a generated secret after a write or a step of its rotation (node/store/rotation.py). Pure.

With overlap, each generated field has two "companions": its `.previous` and `.next` fields. The caller decrypts the
`stored` values, generates `fresh` ones for every pattern, and encrypts the result.

Overlap lets pods accept the old and the new value while a rotation reaches them. A rotation from A to B changes
(previous, current, next) from (A, A, A) to (A, A, B) in the step NEXT, to (A, B, B) in the step PREVIOUS, and then to
(B, B, B). The step CLEANUP follows a rollback that has brought back two values. Times (`t`) are milliseconds since the
epoch.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftsafe.model.attributes import NEXT_SUFFIX, PREVIOUS_SUFFIX, Attributes
from raftsafe.model.errors import Rejected
from raftsafe.node.store.records import Record
from raftsafe.node.store.rotation import CLEANUP, NEXT, PREVIOUS, Rotation, postponed
from raftsafe.sidecar.wire import names

COMPANIONS: Final = (PREVIOUS_SUFFIX, NEXT_SUFFIX)
Fields = Mapping[str, bytes]


class Content(NamedTuple):
    """The plaintext and the rotation state of a new version."""

    fields: dict[str, bytes]
    rotation: Rotation | None
    action: str = ""
    """The rotation step that produced it, for the audit log."""
    canary: bool = False
    """The version goes to one pod first."""

    def __repr__(self) -> str:
        return "<Content>"  # the fields are plaintext


def without_companions(stored: Fields, attributes: Attributes) -> dict[str, bytes]:
    """Return `stored` without the fields that are reserved for overlap."""
    reserved = attributes.reserved
    return {field: value for field, value in stored.items() if field not in reserved}


def unused_companions(stored: Fields, attributes: Attributes) -> set[str]:
    """Return the pairs of `.previous` and `.next` fields that only repeat the value of a field with overlap.

    A rollback leaves such pairs as ordinary fields if the version's rotation settings were not saved. They hold no
    value of their own, so the store can use them as companions again.
    """
    return {
        field + suffix
        for field in (attributes.patterns if attributes.overlap else ())
        if field in stored and all(stored.get(field + companion) == stored[field] for companion in COMPANIONS)
        for suffix in COMPANIONS
    }


def after_write(
    given: Fields, attributes: Attributes, fresh: Fields, t: int, old: Record | None, stored: Fields
) -> Content:
    """Return the version after a put, patch or apply of the `given` fields at the time `t`. Raises Rejected.

    A generated field that is not given keeps its value and its companions from `stored`, the fields of `old`, so a
    rotation in progress continues. If it has no stored value, it gets the fresh one.
    """
    if clash := sorted(attributes.reserved & {*given, *attributes.patterns}):
        hint = "remove that field, or use another name; `safe rotate` changes generated values"
        raise Rejected(f"the field {clash[0]} is reserved for overlap", hint=hint)
    if not all(map(names.is_field, attributes.companions)):
        raise Rejected("the name of a generated field is too long for overlap", hint="use a shorter name")
    fields = dict(given)
    old_companions = set() if old is None else old.attributes.companions
    # `kept` has the generated fields that keep their stored values.
    kept = {field for field in attributes.patterns if field in stored and field not in given}
    for field in attributes.patterns:
        value = fields.setdefault(field, stored[field] if field in kept else fresh[field])
        # A companion keeps its stored value if its field does. Otherwise it starts with the field's value.
        for name in (field + suffix for suffix in COMPANIONS if attributes.overlap):
            fields[name] = stored.get(name, value) if field in kept and name in old_companions else value
    if not attributes.generate:
        return Content(fields, None)
    # Every generated value is new, so the rotation period starts now.
    if old is None or not kept:
        return Content(fields, Rotation(t))
    rotation = old.rotation or Rotation(old.written_ms)
    # No generated field was written, so the schedule stays as it is.
    if given.keys().isdisjoint(attributes.patterns):
        return Content(fields, rotation)
    # A value that was just written is kept for a period, although the other generated fields are older.
    return Content(fields, postponed(replace(rotation, provisional=False), old.name, attributes, t))


def after_step(record: Record, stored: Fields, fresh: Fields, t: int) -> Content:
    """Return the version after the next step of the rotation, or after the first step of a new rotation.

    Without overlap, the only step replaces the values. With overlap, "stage" puts the fresh value in `.next`, "promote"
    makes it current, and "retire" removes the old value from `.previous`.
    """
    rotation = record.rotation
    attributes = record.attributes
    assert rotation is not None
    canary = attributes.tries_rotations or record.requires_canary(t)
    rotation_after = Rotation(rotation.rotated_ms, provisional=rotation.provisional)
    if not attributes.overlap:
        fields = without_companions({**stored, **fresh}, attributes)
        return Content(fields, replace(rotation_after, rotated_ms=t), "replace", canary)
    fields = dict(stored)
    for field, new in fresh.items():
        current = stored.get(field, new)  # a rollback may have brought a version without it
        previous, upcoming = (stored.get(field + suffix, current) for suffix in COMPANIONS)
        # `values` is the new (previous, current, next). The three cases are promote, retire and stage.
        if rotation.step == NEXT:
            values = current, upcoming, upcoming
        elif rotation.step in (PREVIOUS, CLEANUP):
            values = current, current, current
        else:  # a pod that has missed an undo or a rollback may still sign with the value that is left in next
            values = upcoming if previous == current else previous, current, new
        fields[field + PREVIOUS_SUFFIX], fields[field], fields[field + NEXT_SUFFIX] = values
    if rotation.step == NEXT:
        return Content(fields, replace(rotation_after, rotated_ms=t, step=PREVIOUS, since_ms=t), "promote", canary)
    if rotation.step in (PREVIOUS, CLEANUP):
        idle = replace(rotation_after, failure=rotation.unblocked().failure, retry_ms=rotation.retry_ms)
        return Content(fields, idle, "retire")
    return Content(fields, replace(rotation_after, step=NEXT, since_ms=t), "stage", canary)


def after_replacement(record: Record, stored: Fields, fresh: Fields, t: int) -> Content:
    """Return the version with the `fresh` values, and no old value in any generated field."""
    given = without_companions({**stored, **fresh}, record.attributes)
    return after_write(given, record.attributes, fresh, t, None, {})
