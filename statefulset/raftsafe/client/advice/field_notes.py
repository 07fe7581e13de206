"""Decides the warnings about the fields that a write adds, empties or removes. Pure.

A put finds its changed fields by their sizes, so a new value of the same length can miss the warning. A field that
`--field` or a patch names always counts as changed.
"""

import dataclasses
from collections.abc import Iterator, Mapping, Sequence

from raftsafe.client.advice import input_notes, unread_fields
from raftsafe.client.advice.note import FIELDS_CHANGED, SUSPICIOUS_VALUE, Note
from raftsafe.client.advice.write import Answer, Write, awaits_release
from raftsafe.model import shell
from raftsafe.model.api.answers import Secret
from raftsafe.model.api.answers_consumers import Consumers
from raftsafe.model.field_changes import FieldChanges
from raftsafe.sidecar.wire import names


def maybe_unread(stored: Secret, sizes: Mapping[str, int | None], *, canary: bool) -> FieldChanges:
    """Return the changes for which the secret's consumers are worth listing. A field of the same size may be unchanged,
    unless its size is None.
    """
    old_sizes = unread_fields.sizes_of(stored.fields)
    if stored.deleted:
        return FieldChanges()
    replaces_only_field = len(old_sizes) == 1 and old_sizes.keys() == sizes.keys()
    if replaces_only_field and not canary:
        return FieldChanges()  # the commonest write has no name to mistype, and is spared a list of pods
    changes = unread_fields.changes_by_size(old_sizes, sizes).without(stored.reserved)
    return dataclasses.replace(changes, removed=frozenset())


def about_unread_fields(stored: Secret, changes: FieldChanges, consumers: Consumers, *, canary: bool) -> Iterator[Note]:
    readings = unread_fields.readings_of(consumers)
    others = {field.name for field in stored.fields} - stored.reserved
    for text in unread_fields.describe_unread(stored.name, changes, others, readings, canary=canary):
        yield Note(FIELDS_CHANGED, text)


def about_values(write: Write, answer: Answer) -> Iterator[Note]:
    """Warn of the stored values that a write empties, and note what looks wrong with its other values."""
    emptied = _emptied_fields(write, answer)
    if emptied:
        yield Note(SUSPICIOUS_VALUE, _describe_emptied(write, answer, emptied))

    values = write.values
    if write.is_safesecret:
        # safe-control cannot open sealed values. It knows only the empty ones, by their size.
        values = {field: b"" for field, size in write.sizes.items() if size == 0}
    # An emptied field has its warning already, and nobody has typed a generated one.
    skipped = {*emptied, *write.generated}
    unchecked = {field: value for field, value in values.items() if field not in skipped}
    yield from input_notes.about_values(unchecked)


def _emptied_fields(write: Write, answer: Answer) -> list[str]:
    """Return the fields that may have lost their values by accident."""
    if write.allows_empty or answer.undone or not write.changes_values(answer):
        return []
    if write.is_safesecret:
        # Of a sealed value only the size is known, and `echo "$UNSET"` writes one byte.
        blank = [field for field, size in write.sizes.items() if size <= 1]
    else:
        blank = [field for field, value in write.values.items() if not value.strip()]
    if write.stored is None or (write.stored.canary and write.stored.canary.state == "running"):
        return sorted(blank)  # the sizes that pods have are unknown
    return sorted(field for field in blank if write.old_sizes.get(field, 0) > write.sizes[field])


def _describe_emptied(write: Write, answer: Answer, emptied: Sequence[str]) -> str:
    if all(write.sizes[field] == 0 for field in emptied):
        new_value = "an empty one"
    elif write.is_safesecret:
        new_value = "a single byte"
    else:
        new_value = "white space"
    old_value = "the stored value" if write.stored else "any stored value"
    return (
        f"this write replaces {old_value} of {', '.join(emptied)} in {write.name} with {new_value}, "
        f"as if a variable was not set{_way_back(write, answer)}"
    )


def about_removed_fields(write: Write, answer: Answer) -> Iterator[Note]:
    """Name the fields that a write of all fields has left out, in case only one was meant to change."""
    if write.is_patch or not write.removed:
        return

    if write.is_safesecret:
        writer = "a SafeSecret"
    elif write.is_put:
        writer = "put"
    else:
        writer = "apply"

    if write.is_dry_run or awaits_release(answer, canary=write.has_canary):
        verb = "will be"
    elif len(write.removed) == 1:
        verb = "was"
    else:
        verb = "were"

    text = f"{writer} replaces all fields, so {', '.join(write.removed)} {verb} removed{_way_back(write, answer)}"
    # Only the command for a rollback has the secret's name.
    suggests_rollback = not write.is_dry_run and not write.is_safesecret
    yield Note(FIELDS_CHANGED, text, level="note", names_secret=suggests_rollback)


def _way_back(write: Write, answer: Answer) -> str:
    """Return the end of a note about lost values, which says how to restore them."""
    if write.is_dry_run:
        return ""
    version = _version_to_restore(write, answer)
    if write.is_safesecret:  # it would revert a rollback
        return f"; if that is a mistake, seal the values of version {version} in the SafeSecret"
    if version:  # without --to, a rollback needs the permission to read
        return f"; to go back: safe rollback {write.name} --to {version}"
    return f"; to go back: safe rollback {write.name}"


def _version_to_restore(write: Write, answer: Answer) -> int:
    """Return the last version before the write that was not on trial in a canary, or 0 if that is unknown."""
    stored = write.stored
    if stored is None:
        if answer.in_progress and answer.in_progress.canary:
            return 0
        return answer.version - 1
    if stored.canary and stored.canary.state == "running":
        return stored.canary.before
    return stored.version


def about_layout(write: Write) -> Iterator[Note]:
    """A secret whose only field is `value` is a file in pods, and any other is a directory."""
    if write.stored is None or write.stored.deleted:
        return
    old_fields = {field.name for field in write.stored.fields}
    new_fields = {*write.old_sizes, *write.sizes, *write.attributes.patterns, *write.attributes.companions}
    new_fields -= set(write.removed)
    was_file = old_fields == {names.PLAIN_FIELD}
    is_file = new_fields == {names.PLAIN_FIELD}
    if was_file and not is_file:
        text = f"workloads had {write.name} as one file, and now have a directory with a file for each field"
        yield Note(FIELDS_CHANGED, text)
    elif is_file and not was_file:
        yield Note(FIELDS_CHANGED, f"workloads had {write.name} as a directory, and now have one file")


def about_patched_fields(write: Write) -> Iterator[Note]:
    """Only a patch keeps the field that a mistyped name was meant for, and the pattern of a field that it writes."""
    stored = write.stored
    if stored is None:
        return

    written = (*write.sizes, *write.request.patterns)
    new = [field for field in written if field not in write.old_sizes]
    if new:
        what = "is a new field; if it is" if len(new) == 1 else "are new fields; if they are"
        options = " ".join(f"--remove {field}" for field in new)
        yield Note(FIELDS_CHANGED, f"{', '.join(new)} {what} mistyped: safe patch {write.name} {options}", level="note")

    if not stored.overlap:
        overlap = ""
    elif stored.applier or write.request.applier:
        overlap = " (the old value stays accepted until the overlap ends, or until `safe rotate --now`)"
    else:
        overlap = " without overlap"
    for field in sorted(stored.patterns.keys() & write.sizes.keys()):
        text = (
            f"{field} was replaced{overlap}, and the store still generates it as {stored.patterns[field]}; "
            "`safe rotate` rotates it, and --generate with --rotate-every changes the pattern"
        )
        yield Note(FIELDS_CHANGED, text, level="note", names_secret=False)


def about_generated_once(write: Write) -> Iterator[Note]:
    """Name the fields that a patch has generated, and that the secret's rotations keep for lack of a pattern."""
    stored = write.stored
    rotating = stored.patterns if stored is not None else {}
    fields = [field for field in write.generated if field in write.sizes and field not in rotating]
    if not fields:
        return

    if stored is None:
        period = "DURATION"
        condition = ", unless the store already has a pattern for that"
    elif any(field not in write.removed for field in rotating):
        period = stored.rotate_every or "never"
        condition = ""
    else:
        return  # no field of this secret rotates, so nobody expects it of these

    patterns = [shell.quoted(f"{field}={write.generated[field]}") for field in fields]
    options = " ".join(f"--generate {pattern}" for pattern in patterns)
    command = f"safe patch {write.name} {options} --rotate-every {period}"
    text = f"{', '.join(fields)} will not rotate{condition}; to change this: {command}"
    yield Note(FIELDS_CHANGED, text, level="note")


def about_kept_values(write: Write, answer: Answer) -> Iterator[Note]:
    """Name the fields that get a pattern instead of a value. Whoever replaces a leaked value expects a new one."""
    if write.stored is None or write.is_put or write.is_patch or answer.undone:
        return
    new_patterns = write.request.patterns.keys() - write.stored.patterns.keys()
    kept = sorted(new_patterns & write.old_sizes.keys())
    if kept:
        text = f"`generate` keeps the stored value of {', '.join(kept)} until a rotation"
        yield Note("ValueKept", f"{text}; to replace it now: safe rotate {write.name}", level="note")
