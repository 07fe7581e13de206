"""Decides what a write of a secret is warned about, for `safe put`, `patch`, `apply` and a SafeSecret. Pure.

A writer reads the secret once, reports `before` and `about_unread_fields`, writes, and reports `after`. The rules
that need no secret are in _input_notes.py, and those that need a namespace's objects in _workload_notes.py. No rule
refuses a write, because scripts rely on each of these writes.
"""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec

from node.model import grants, shell
from node.model.answers import Secret
from node.model.answers_changes import BROUGHT_BACK, JSON_INVALID, AppliedSecret, InProgress, Written
from node.model.answers_consumers import Consumers
from node.model.attributes import NONE, ONLY_APPLIER_KEPT, WINDOW_KEPT, Attributes
from node.model.field_changes import FieldChanges
from node.model.requests import Declared, Patch, Put
from node.model.rotation_warnings import conflicts
from sidecar.wire import names
from statefulset import output
from statefulset.advice import _input_notes, takeover, unread_fields
from statefulset.advice._input_notes import Note
from statefulset.client import appliers

Answer = Written | AppliedSecret
LOGINS_AT_RISK: Final = "LoginsAtRisk"
FIELDS: Final = "FieldsChanged"
REVOKED: Final = "GrantRevoked"
_SETTINGS: Final = "SettingsChanged"
_WITHHELD: Final = "NotDelivered"
_CONTENT_REASONS: Final = {JSON_INVALID: "InvalidJSON", BROUGHT_BACK: "OldPassword"}
_SEALING_BYTES: Final = 4 + 32 + 16
"""What sealing adds to a value: the key's ID, the encapsulated key and the tag."""
_MAX_NAMED: Final = 10


class Write(msgspec.Struct, frozen=True, dict=True):
    """One request, with the secret that it changes."""

    name: str
    request: Put | Patch | Declared
    stored: Secret | None
    """None if it does not exist, or cannot be read. A write inherits the grants and attributes of a deleted one too."""
    generated: Mapping[str, str] = {}
    """The patterns that the user gave, by field. The command or the store draws their values."""
    allows_empty: bool = False
    is_safesecret: bool = False
    is_dry_run: bool = False

    def __repr__(self) -> str:
        return f"Write({self.name!r})"  # the request has values

    @property
    def is_patch(self) -> bool:
        return isinstance(self.request, Patch)

    @property
    def grants(self) -> Sequence[str] | None:
        """The grants that it sets; None if it keeps them."""
        return None if isinstance(self.request, Patch) else self.request.grants

    @functools.cached_property
    def attributes(self) -> Attributes:
        """The attributes that the secret has afterwards."""
        current = (self.stored or NONE).over(NONE)
        if not self.is_patch:
            clears_window = isinstance(self.request, Put) and not self.request.keep_window
            current = (ONLY_APPLIER_KEPT if clears_window else WINDOW_KEPT).over(current)
        return self.request.over(current)

    @functools.cached_property
    def sizes(self) -> dict[str, int]:
        """The size of each value in the request. That of a sealed one follows from the length of its base64."""
        sealed = self.request.sealed if isinstance(self.request, Declared) else {}
        encoded = {field: text.partition(".")[2].rstrip("=") for field, text in sealed.items()}
        plain = {field: len(value) for field, value in self.request.fields.items() if value is not None}
        return plain | {field: len(text) * 3 // 4 - _SEALING_BYTES for field, text in encoded.items()}

    @functools.cached_property
    def old_sizes(self) -> dict[str, int]:
        """The size of each field that pods have had, without the .next and .previous fields."""
        if self.stored is None or self.stored.deleted:
            return {}
        reserved = self.stored.reserved
        return {field.name: field.size for field in self.stored.fields if field.name not in reserved}

    @functools.cached_property
    def removed(self) -> list[str]:
        if self.is_patch:
            return sorted(field for field, value in self.request.fields.items() if value is None)
        return sorted(self.old_sizes.keys() - self.sizes.keys() - self.request.patterns.keys())

    @property
    def added_grants(self) -> list[str]:
        return [grant for grant in self.grants or () if self.stored is None or grant not in self.stored.grants]

    def changes_values(self, answer: Answer) -> bool:
        """Return whether it has replaced the values of an existing secret, or in a dry run may replace them."""
        if isinstance(answer, AppliedSecret):
            return answer.result in ("updated", "unknown") or (answer.result == "created" and answer.version > 1)
        return answer.version > 1 and bool(self.request.fields or not self.is_patch)

    @property
    def sets_rotation(self) -> bool:
        return bool(self.request.rotate_every or self.request.applier)

    def may_be_missed(self, answer: Answer) -> bool:
        """Return whether a workload that uses the Kubernetes Secret of this name misses it, or its rotations."""
        return self.sets_rotation or (self.changes_values(answer) and not answer.undone)

    def concerns_applier(self, answer: Answer) -> bool:
        """Return whether it waits for an applier, or sets one or what one acts on."""
        sets = self.request.applier or self.request.expires_ms or self.request.generate or self.request.rotate_every
        return bool((answer.in_progress and answer.in_progress.applier) or (sets and self.attributes.applier))

    def way_back(self, answer: Answer) -> str:
        """Return the end of a note about lost values. A SafeSecret would revert a rollback."""
        if self.is_dry_run:
            return ""
        # Without --to, a rollback needs the permission to read. During a canary, the previous version was on trial.
        version = 0 if answer.in_progress and answer.in_progress.canary else answer.version - 1
        if self.stored is not None:
            canary = self.stored.canary
            version = canary.before if canary and canary.state == "running" else self.stored.version
        if self.is_safesecret:
            return f"; if that is a mistake, seal the values of version {version} in the SafeSecret"
        return f"; to go back: safe rollback {self.name}" + (f" --to {version}" if version else "")


def has_changed(answer: Answer) -> bool:
    return isinstance(answer, Written) or answer.result != "unchanged"


def before(write: Write) -> Iterator[Note]:
    """Yield the warnings whose cause the secret no longer shows after the write."""
    stored = write.stored
    if text := takeover.describe_invented(stored, write.attributes, write.generated):
        yield Note("InventedField", text)
    if text := takeover.describe_lone_applier(stored, write.attributes, write.grants):
        yield Note("OnlyApplierGranted", text)
    if write.request.patterns and not (write.request.canary or write.attributes.rotate_canary):
        yield from about_lost_canary(stored, "--canary" if isinstance(write.request, Put) else "`canary: true`")


def about_lost_canary(stored: Secret | None, option: str) -> Iterator[Note]:
    if stored is not None and stored.rotate_canary and not stored.deleted:
        text = f"this turns off the canary for the rotations of {stored.name}; to keep it, write it with {option}"
        yield Note(_SETTINGS, text)


def maybe_unread(stored: Secret, sizes: Mapping[str, int | None], *, canary: bool) -> FieldChanges:
    """Return the changes for which the secret's consumers are worth listing. A field of the same size may be unchanged,
    unless its size is None.
    """
    old_sizes = unread_fields.sizes_of(stored.fields)
    if stored.deleted or (len(old_sizes) == 1 and old_sizes.keys() == sizes.keys() and not canary):
        return FieldChanges()  # the commonest write has no name to mistype, and is spared a list of pods
    changes = unread_fields.changes_by_size(old_sizes, sizes).without(stored.reserved)
    return dataclasses.replace(changes, removed=frozenset())


def about_unread_fields(stored: Secret, changes: FieldChanges, consumers: Consumers, *, canary: bool) -> Iterator[Note]:
    readings = unread_fields.readings_of(consumers)
    others = {field.name for field in stored.fields} - stored.reserved
    for text in unread_fields.describe_unread(stored.name, changes, others, readings, canary=canary):
        yield Note(FIELDS, text)


def after(write: Write, answer: Answer, now_ms: int) -> Iterator[Note]:
    """Yield the notes about an accepted write. One that changes nothing is told only of lasting problems."""
    if has_changed(answer):
        yield from _about_values(write, answer)
        yield from _about_grants(write)
        yield from _about_applier(write, answer)
        yield from _about_lost_settings(write, answer)
    if write.changes_values(answer) and not answer.undone:
        yield from _about_removed_fields(write, answer)
    yield from _about_layout(write)
    if write.is_patch:
        yield from _about_patched_fields(write)
        yield from _about_generated_once(write)
    yield from _about_window(write, answer, now_ms)
    yield from _input_notes.about_patterns(write.generated)
    if any(write.request.given().values()):  # clearing a setting causes no conflict
        kept = None if isinstance(write.request, Put) else write.stored  # a put draws new values
        yield from about_conflicts(write.name, write.attributes, kept, now_ms)
    yield from about_contents(answer, is_dry_run=write.is_dry_run)


def _about_values(write: Write, answer: Answer) -> Iterator[Note]:
    values = {field: value for field, value in write.request.fields.items() if value is not None}
    if write.is_safesecret:
        values = {field: b"" for field, size in write.sizes.items() if not size}
    emptied = _emptied(write) if write.changes_values(answer) and not (write.allows_empty or answer.undone) else []
    if emptied:
        what = "a single byte" if write.is_safesecret else "white space"
        what = what if any(write.sizes[field] for field in emptied) else "an empty one"
        yield Note(
            _input_notes.SUSPICIOUS,
            f"this write replaces {'the' if write.stored else 'any'} stored value of {', '.join(emptied)} in "
            f"{write.name} with {what}, as if a variable was not set{write.way_back(answer)}",
        )
    yield from _input_notes.about_values(
        {field: values[field] for field in values.keys() - {*emptied, *write.generated}}
    )


def _emptied(write: Write) -> list[str]:
    """Return the fields that lose their values, or may. Of a sealed value only the size is known, and `echo "$UNSET"`
    writes one byte.
    """
    blank = [field for field, value in write.request.fields.items() if value is not None and not value.strip()]
    if write.is_safesecret:
        blank = [field for field, size in write.sizes.items() if size <= 1]
    if write.stored is None or (write.stored.canary and write.stored.canary.state == "running"):
        return sorted(blank)  # the sizes that pods have are unknown
    return sorted(field for field in blank if write.old_sizes.get(field, 0) > write.sizes[field])


def _about_removed_fields(write: Write, answer: Answer) -> Iterator[Note]:
    """Name the fields that a write of all fields has left out, in case only one was meant to change."""
    if write.removed and not write.is_patch:
        writer = "a SafeSecret" if write.is_safesecret else "put" if isinstance(write.request, Put) else "apply"
        verb = "was" if len(write.removed) == 1 else "were"
        if write.is_dry_run or awaits_release(answer, canary=write.request.canary):
            verb = "will be"
        text = f"{writer} replaces all fields, so {', '.join(write.removed)} {verb} removed{write.way_back(answer)}"
        yield Note(FIELDS, text, "note")


def awaits_release(answer: Answer, *, canary: bool) -> bool:
    """Return whether pods keep an older version than the written one. `canary` means that one was requested."""
    progress = answer.in_progress
    is_held = bool(progress and (progress.applier == "waiting" or progress.canary == "joined"))
    return not answer.undone and (is_held or (canary and not answer.untried))


def _about_layout(write: Write) -> Iterator[Note]:
    """A secret whose only field is `value` is a file in pods, and any other is a directory."""
    if write.stored is None or write.stored.deleted:
        return
    old = {field.name for field in write.stored.fields}
    plain = {names.PLAIN_FIELD}
    new = {*write.old_sizes, *write.sizes, *write.attributes.patterns, *write.attributes.companions} - {*write.removed}
    if old == plain != new:
        text = f"workloads had {write.name} as one file, and now have a directory with a file for each field"
        yield Note(FIELDS, text)
    elif old != plain == new:
        yield Note(FIELDS, f"workloads had {write.name} as a directory, and now have one file")


def _about_patched_fields(write: Write) -> Iterator[Note]:
    """Only a patch keeps the field that a mistyped name was meant for, and the pattern of a field that it writes."""
    if (stored := write.stored) is None:
        return
    if new := [field for field in (*write.sizes, *write.request.patterns) if field not in write.old_sizes]:
        what = "is a new field; if it is" if len(new) == 1 else "are new fields; if they are"
        options = " ".join(f"--remove {field}" for field in new)
        yield Note(FIELDS, f"{', '.join(new)} {what} mistyped: safe patch {write.name} {options}", "note")
    overlap = " without overlap" if stored.overlap else ""
    if stored.overlap and (stored.applier or write.request.applier):
        overlap = " (the old value stays accepted until the overlap ends, or until `safe rotate --now`)"
    for field in sorted(stored.patterns.keys() & write.sizes.keys()):
        text = (
            f"{field} was replaced{overlap}, and the store still generates it as {stored.patterns[field]}; "
            "`safe rotate` rotates it, and --generate with --rotate-every changes the pattern"
        )
        yield Note(FIELDS, text, "note")


def _about_generated_once(write: Write) -> Iterator[Note]:
    """Name the fields that a patch has generated, and that the secret's rotations keep for lack of a pattern."""
    stored = write.stored
    rotating = stored.patterns if stored is not None else {}
    fields = [field for field in write.generated if field in write.sizes and field not in rotating]
    if fields and (stored is None or rotating.keys() - set(write.removed)):
        generate = " ".join(f"--generate {shell.quoted(f'{field}={write.generated[field]}')}" for field in fields)
        period = "DURATION" if stored is None else stored.rotate_every or "never"
        condition = ", unless the store already has a pattern for that" if stored is None else ""
        command = f"safe patch {write.name} {generate} --rotate-every {period}"
        yield Note(FIELDS, f"{', '.join(fields)} will not rotate{condition}; to change this: {command}", "note")


def _about_grants(write: Write) -> Iterator[Note]:
    if write.stored is None or write.stored.deleted or write.grants is None:
        return
    if lost := [grant for grant in write.stored.grants if not grants.cover(write.grants, grant)]:
        key = "grants" if write.is_safesecret else "for"
        text = f"this write revokes {write.name} from {output.few(lost, _MAX_NAMED)}, whose pods lose it"
        yield Note(REVOKED, f"{text}; to keep a grant, list it under `{key}`")


def _about_applier(write: Write, answer: Answer) -> Iterator[Note]:
    """Yield whatever keeps the applier from working. That needs the stored secret, unless it is new."""
    name = write.name
    stored = write.stored
    settings = write.attributes
    if write.request.applier is None and (stored.applier if stored else answer.version > 1 or write.is_patch):
        text = f"without an applier, old logins from {name} stay valid, and nothing makes new ones work"
        yield Note(_SETTINGS, text, "note")
    if not settings.applier or not write.concerns_applier(answer):
        return
    if stored is None and (answer.version > 1 or write.is_patch):
        if write.generated:
            yield Note("InventedField", f"it is unknown whether {name} had the fields to generate: it was not readable")
        return
    yield from _about_applier_settings(write)


def _about_applier_settings(write: Write) -> Iterator[Note]:
    name = write.name
    settings = write.attributes
    applier = str(write.attributes.applier)
    if settings.expires_ms:
        yield Note(_SETTINGS, f"when {name} expires, its login stays valid in the system that {applier} updates")
    kept_grants = write.stored.grants if write.stored else ()
    if not grants.cover(kept_grants if write.grants is None else write.grants, applier):
        remedy = "add it to `grants`" if write.is_safesecret else f"run: safe grant {name} {applier}"
        yield Note(_WITHHELD, f"the applier is not granted {name}, so changes wait; correct its name, or {remedy}")
    if not settings.overlap and not settings.rotate_every:  # with a schedule, it is a conflict
        yield Note(_SETTINGS, f"{name}: {appliers.WITHOUT_OVERLAP}")


def _about_lost_settings(write: Write, answer: Answer) -> Iterator[Note]:
    name = write.name
    stored = write.stored or NONE
    is_put = isinstance(write.request, Put)
    if answer.pruned:
        yield Note(_SETTINGS, describe_pruned(name), "note")
    if not write.is_patch and (ending := describe_rotation_end(answer, canary=write.request.canary)):
        why = "; `safe patch` would have kept that" if is_put else ": `generate` is missing"
        yield Note(_SETTINGS, f"{ending} {name}{why}", "note")
    # With an applier, the store keeps the values in use.
    has_applier = answer.in_progress and answer.in_progress.applier
    if is_put and write.request.overlap and answer.version > 1 and not has_applier:
        text = f"put replaces generated values without overlap; to rotate them: safe rotate {name}"
        yield Note(_SETTINGS, text, "note")
    if isinstance(answer, Written) and answer.window_cleared:
        yield Note(_SETTINGS, f"this put removed the validity window of {name}; --keep-window keeps it", "note")
    elif write.is_safesecret and write.old_sizes and write.attributes.window == NONE.window != stored.window:
        yield Note(_SETTINGS, f"this write removed the validity window of {name}, because the spec has none", "note")


def describe_pruned(name: str) -> str:
    return f"older versions of {name} were removed, because the namespace is at its quota"


def describe_rotation_end(answer: Answer, *, canary: bool) -> str:
    """Return the start of the note that a write ends a secret's rotation, or "" if it does not.

    The caller appends the secret's name. With a `canary`, the rotation ends only if that passes.
    """
    if not answer.rotation_ended or answer.undone:
        return ""
    condition = "if the canary passes, " if canary and not answer.untried else ""
    return f"{condition}the store no longer generates or rotates"


def _about_window(write: Write, answer: Answer, now_ms: int) -> Iterator[Note]:
    """Warn if no pod gets the secret now, because of a time that the write has set or inherited."""
    name = write.name
    request = write.request
    settings = write.attributes
    has_values = bool(write.sizes or request.patterns)
    if request.has_expired(now_ms):
        yield Note(_WITHHELD, f"{name} is now expired: no workload gets it any more")
    elif has_values and settings.has_expired(now_ms):
        text = f"{name} expired at {output.when(settings.end_ms)}, and this write keeps that time, so no pod gets it"
        yield Note(_WITHHELD, f"{text}; to deliver it: safe patch {name} --expires never")
    elif has_values and settings.starts_after(now_ms) and not request.starts_after(now_ms):
        text = (
            f"this write keeps the not-before time of {name}, so no pod gets it until {output.when(settings.start_ms)}"
        )
        yield Note(_WITHHELD, f"{text}; to deliver it now: safe patch {name} --not-before never")
    elif has_changed(answer) and (write.is_patch or write.old_sizes or answer.version > 1):
        is_tried = request.canary and write.changes_values(answer)
        yield from about_later_start(answer, request, now_ms, canary=is_tried)


def about_later_start(answer: Answer, change: Attributes, now_ms: int, *, canary: bool) -> Iterator[Note]:
    """Warn if the not-before time of a change to an existing secret takes it from the pods that have it.

    With a canary, they keep their version. For a secret with an applier, the store reports what they lose.
    """
    report = answer.in_progress or InProgress()
    if change.starts_after(now_ms) and not (canary or report.applier or report.outside_window):
        is_in_canary = report.canary in ("joined", "continued")
        which = "also those outside the canary" if is_in_canary else "unlike after a new value with a canary"
        text = f"pods that have {answer.name} lose it until {output.when(change.start_ms)}, {which}"
        yield Note(_WITHHELD, f"{text}; to deliver it now: safe patch {answer.name} --not-before never")


def about_conflicts(name: str, settings: Attributes, stored: Secret | None, now_ms: int) -> Iterator[Note]:
    """Yield the conflicts among a secret's resulting settings. `stored` tells when its values were last rotated."""
    rotated_ms = stored.rotation.rotated_ms if stored is not None and stored.rotation else now_ms
    return (Note("RotationConflict", str(each), subject=name) for each in conflicts(settings, rotated_ms, now_ms))


def about_contents(answer: Answer, *, is_dry_run: bool) -> Iterator[Note]:
    """Yield what the store has found wrong with the values, and what it did about that."""
    for warning in answer.warnings:
        yield Note(_CONTENT_REASONS.get(warning.code, "InvalidCertificate"), warning.message, subject=answer.name)
    for risk in appliers.describe_risks(answer.name, answer.in_progress) if answer.in_progress else ():
        yield Note(LOGINS_AT_RISK, risk, "note")
    if answer.undone:
        was = "would be" if is_dry_run else "was"
        previous = f"pods keep the previous value, as version {answer.undone.version}"
        kept = "the secret has no value" if answer.undone.deleted else previous
        yield Note(
            "CanaryUndone",
            f"the canary of {answer.name} version {answer.version} {was} undone before any pod had it, and {kept}; to "
            "deliver it anyway, write it without a canary",
        )
