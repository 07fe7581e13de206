"""Finds the fields that each version has added, changed or removed. Pure.

Whether one field has kept its value would confirm a guess of that field, so the result is never stored, and values are
compared only for a caller who may read them. Other callers learn only what follows from the names and sizes of fields,
from which fields a patch has named, and from the versions that the history already reports as repeated.
"""

from collections.abc import Callable, Collection

from msgspec.structs import replace

from raftsafe.model.api.answers import FieldChanges
from raftsafe.node.store import commands
from raftsafe.node.store.records import SUPERSEDED, UNDONE, Record, Version

DifferingFields = Callable[[int, int], Collection[str] | None]
"""Takes two version numbers. Returns the fields whose values differ, or None if a version cannot be decrypted."""


def mark_untouched(put: commands.Put, record: Record, named: Collection[str]) -> commands.Put:
    """Record in the put of a patch which fields it has copied from `record`. `named` has the fields of the request."""
    touched = set(named)
    for attributes in (record.attributes, put.attributes.over(record.attributes)):
        touched.update(attributes.patterns, attributes.reserved)  # the store can change these in any write
    bits = [1 << position for position, (field, _) in enumerate(put.fields) if field not in touched]
    return replace(put, untouched=sum(bits))


def from_metadata(record: Record, repeated: Collection[int], history_limit: int) -> dict[int, FieldChanges]:
    """Return the changes by version, without the versions whose base has left the history.

    `repeated` has the versions with the settled value.
    """
    versions = {each.version: each for each in (*record.history, record.content())}
    equal = {*repeated, record.settled().version}
    changes = {}
    for number, version in versions.items():
        base = _base_of(number, versions)
        if base is not None:
            changes[number] = _between(base, version, is_repeat={base.version, number} <= equal)
    oldest = versions[min(versions)]
    # After a purge, the numbers do not begin at 1.
    is_as_old_as_secret = oldest.created_ms == record.created_ms and len(record.history) < history_limit
    if oldest.version == 1 or is_as_old_as_secret:
        changes[oldest.version] = FieldChanges(base=0, added=tuple(field for field, _ in oldest.fields))
    return changes


def with_compared_values(version: int, changes: FieldChanges, differing_fields: DifferingFields) -> FieldChanges:
    """Decide about the fields that the metadata leaves open."""
    if not changes.perhaps_changed:
        return changes
    differing = differing_fields(changes.base, version)
    if differing is None:
        return changes
    return replace(changes, changed=tuple(sorted(differing)), perhaps_changed=())


def _base_of(number: int, versions: dict[int, Version]) -> Version | None:
    """Return the version that this one has replaced, if the history has it. That is usually the previous one.

    An edit during a canary can write two versions: one replaces the settled version, and one the version on trial.
    Comparing each with the previous one would blame the editor for the canary's change.
    """
    for older in versions.values():
        if older.continued_in == number:
            return older
    base = versions.get(number - 1)
    if base is not None and base.continued_in:
        while base is not None and base.mark in (SUPERSEDED, UNDONE):
            base = versions.get(base.version - 1)
    return base


def _between(base: Version, version: Version, *, is_repeat: bool) -> FieldChanges:
    old_sizes = dict(base.fields)
    added = []
    changed = []
    perhaps_changed = []
    for position, (field, size) in enumerate(version.fields):
        is_untouched = version.untouched & (1 << position)
        if field not in old_sizes:
            added.append(field)
        elif size != old_sizes[field]:
            changed.append(field)
        elif size and not is_repeat and not is_untouched:
            perhaps_changed.append(field)
    return FieldChanges(
        base=base.version,
        added=tuple(added),
        changed=tuple(changed),
        removed=tuple(sorted(old_sizes.keys() - dict(version.fields).keys())),
        perhaps_changed=tuple(perhaps_changed),
    )
