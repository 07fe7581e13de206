"""Words which fields of a write no pod reads, and which field was probably meant. Pure."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

from raftsafe.client.advice.near_misses import near_miss
from raftsafe.model.api.answers import FieldSize
from raftsafe.model.api.answers_consumers import Consumers
from raftsafe.model.field_changes import FieldChanges, Reading
from raftsafe.terminal import output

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


def describe_unread(
    secret: str, changes: FieldChanges, others: Collection[str], readings: Collection[Reading], *, canary: bool
) -> Iterator[str]:
    """Yield the warnings about a write. `others` are the fields that the secret has.

    Without a canary, a new field is worth a warning only if it is certainly unread, or resembles another.
    """
    named = {field for reading in readings for field in reading.named}
    # Nothing shows which fields an application reads if its pod gets them all.
    is_assumed = any(reading.gets_all for reading in readings)
    subject = "no pod is known to read" if is_assumed or not readings else "no running pod reads"
    effect = ", so the canary does not try it" if canary else ""
    without_match = []
    for field in changes.unread(readings or [Reading()]):
        meant = near_miss(field, {*others, *named} - changes.written)
        if meant:
            yield f"{subject} the field {field} of {secret}{effect}; did you mean {meant}?"
        else:
            without_match.append(field)
    if without_match and readings and (canary or not is_assumed):
        noun = "fields" if len(without_match) > 1 else "field"
        fields = f"{noun} {output.few(without_match, MAX_FIELDS_SHOWN)}"
        why = f"pods read {output.few(sorted(named), MAX_FIELDS_SHOWN)}" if named else "no pod refers to it"
        if is_assumed:
            why = "a pod that gets all fields is assumed not to read a new one"
        elif canary and changes.added.issuperset(without_match):
            why += "; if a new release reads it, deploy that now, and its first pod tries it"
        yield f"{subject} the {fields} of {secret}{effect}: {why}"
