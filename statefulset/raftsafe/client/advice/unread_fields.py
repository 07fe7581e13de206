"""Tells which fields a version has changed, and how pods read them. Pure."""

from collections.abc import Iterable, Mapping
from typing import Final

from raftsafe.model.api.answers import FieldSize
from raftsafe.model.api.answers_consumers import Consumers
from raftsafe.model.field_changes import FieldChanges, Reading

MAX_FIELDS_SHOWN: Final = 5


def sizes_of(fields: Iterable[FieldSize]) -> dict[str, int]:
    return {field.name: field.size for field in fields}


def changes_by_size(before: Mapping[str, int], after: Mapping[str, int | None]) -> FieldChanges:
    """Return the changes that are certain without comparing values. A size of None counts as another one."""
    return FieldChanges(
        added=frozenset(after.keys() - before.keys()),
        changed=frozenset(field for field in before.keys() & after.keys() if before[field] != after[field]),
        removed=frozenset(before.keys() - after.keys()),
    )


def readings_of(consumers: Consumers) -> set[Reading]:
    """Return how the pods read the secret. If some could not be listed, those are assumed to get all fields."""
    pods = (consumer for consumer in consumers.consumers if consumer.pod and not consumer.leaving)
    readings = {pod.reading for pod in pods}
    if consumers.error:
        readings.add(Reading())
    return readings
