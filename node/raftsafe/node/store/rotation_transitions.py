"""Keeps a secret's rotation settings, step and schedule in line with its fields, from level CHANGE_RULES.

rotation.py describes the steps and the period.
"""

from msgspec.structs import replace

from raftsafe.model.attributes import NONE, Attributes
from raftsafe.node.store.records import Record, Version
from raftsafe.node.store.rotation import CLEANUP, NO_RECIPE, Recipe, Rotation, postponed


def rescheduled(rotation: Rotation | None, before: Record, attributes: Attributes, t: int) -> Rotation | None:
    """Return `rotation` with its schedule adjusted, when `attributes` replace those of `before` at the time `t`.

    An existing value that gets a schedule is kept for one period, however old it is. A shorter period shortens a delay.
    """
    if rotation is None or not attributes.period_ms:
        return rotation
    was_scheduled = before.attributes.patterns.keys() if before.attributes.period_ms else set()
    newly_scheduled = (attributes.patterns.keys() & dict(before.fields).keys()) - was_scheduled
    # Values that this command has just written have `rotated_ms == t`, and need no delay.
    if newly_scheduled and rotation.rotated_ms < t:
        return postponed(rotation, before.name, attributes, t)
    # `retry_ms` is the earliest time for the next rotation. It must not be more than one new period away.
    if attributes.period_ms < before.attributes.period_ms:
        return replace(rotation, retry_ms=min(rotation.retry_ms, t + attributes.period_ms))
    return rotation


def resumed(record: Record, t: int) -> Record:
    """Postpone a rotation by one period if it became due while it was paused, for example by a deletion."""
    if record.rotation is None:
        return record
    next_ms = record.rotation.next_ms(record.name, record.attributes)
    if next_ms is None or next_ms > t:
        return record
    return replace(record, rotation=postponed(record.rotation, record.name, record.attributes, t))


def after_canary(before: Record, record: Record, t: int) -> Record:
    """Postpone a rotation that became due during a long canary, if that canary has just passed with new values."""
    if record.trying is not None or record.rotation is None:
        return record
    settled_rotation = before.settled().rotation
    return (
        resumed(record, t)
        if settled_rotation is None or settled_rotation.rotated_ms != record.rotation.rotated_ms
        else record
    )


def attributes_after_rollback(record: Record, version: Version) -> Attributes:
    """Return the attributes after a rollback to `version`. The validity window stays as applications have it."""
    current = record.settled().attributes
    if record.kept is not None:
        not_before_ms, expires_ms = record.released().attributes.window
        current = replace(current, not_before_ms=not_before_ms, expires_ms=expires_ms)
    return attributes_for(version, current)


def attributes_for(version: Version, current: Attributes) -> Attributes:
    """Return the attributes after a rollback to `version`.

    The current rotation settings stay if they produce the same fields as the version's did. Otherwise, the version's
    settings come back with it."""
    restored = (version.recipe or _infer_recipe(version, current)).over(current)
    if (restored.patterns.keys(), restored.companions) == (current.patterns.keys(), current.companions):
        return current
    # Return the shared object for empty attributes, because other code tests for it by identity.
    return NONE if restored == NONE else restored


def _infer_recipe(version: Version, current: Attributes) -> Recipe:
    """Infer the rotation settings of a version that has none saved: the current ones, reduced to its fields."""
    fields = dict(version.fields).keys()
    patterns = {field: pattern for field, pattern in current.patterns.items() if field in fields}
    if not patterns:
        return NO_RECIPE
    reduced = replace(current, generate=patterns)
    # Keep the overlap only if the version has the companions. Assume that it may accept other values too.
    return Recipe.of(reduced if reduced.companions <= fields else replace(reduced, overlap=None), overlapping=True)


def restarted(version: Version, attributes: Attributes, t: int) -> Rotation | None:
    """Return the rotation after a rollback to `version`.

    The period starts again, so that the values are not rotated away at once. Any other value that the version accepts
    is removed after the overlap."""
    if not attributes.generate:
        return None
    overlapping = version.recipe is None or version.recipe.overlapping
    # The arguments are the time of the last rotation, the step, and the time at which that step began.
    return Rotation(t, CLEANUP, t) if overlapping and attributes.overlap else Rotation(t)
