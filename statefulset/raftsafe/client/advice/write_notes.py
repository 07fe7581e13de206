"""Decides what a write of a secret is warned about, for `safe put`, `patch`, `apply` and a SafeSecret. Pure.

A writer reads the secret once, reports `before` and `_field_notes.about_unread_fields`, writes, and reports `after`.
This module says which rules apply, and in which order. No rule refuses a write, because scripts rely on each of these
writes.
"""

from collections.abc import Iterator
from typing import Final

from raftsafe.client import appliers
from raftsafe.client.advice import field_notes, input_notes, setting_notes, takeover
from raftsafe.client.advice.note import INVENTED_FIELD, LOGINS_AT_RISK, Note
from raftsafe.client.advice.write import Answer, Write, has_changed
from raftsafe.model.api.answers_changes import BROUGHT_BACK, CANARY_ADDED, JSON_INVALID

_CONTENT_REASONS: Final = {JSON_INVALID: "InvalidJSON", BROUGHT_BACK: "OldPassword"}
"""The reason for each code of the store's warnings. The other codes are about certificates."""


def before(write: Write) -> Iterator[Note]:
    """Yield the warnings whose cause the secret no longer shows after the write."""
    stored = write.stored
    invented = takeover.describe_invented(stored, write.attributes, write.generated)
    if invented:
        yield Note(INVENTED_FIELD, invented)

    lone_applier = takeover.describe_lone_applier(stored, write.attributes, write.grants)
    if lone_applier:
        yield Note("OnlyApplierGranted", lone_applier)

    keeps_canary = write.has_canary or write.attributes.tries_rotations
    if write.request.patterns and not keeps_canary and not (stored and stored.tries_changes):
        option = "--canary" if write.is_put else "`canary: true`"
        yield from setting_notes.about_lost_canary(stored, option)


def after(write: Write, answer: Answer, now_ms: int) -> Iterator[Note]:
    """Yield the notes about an accepted write. One that changes nothing is told only of lasting problems."""
    if has_changed(answer):
        yield from field_notes.about_values(write, answer)
        yield from field_notes.about_kept_values(write, answer)
        yield from setting_notes.about_grants(write)
        yield from setting_notes.about_applier(write, answer)
        yield from setting_notes.about_lost_settings(write, answer)
    if write.changes_values(answer) and not answer.undone:
        yield from field_notes.about_removed_fields(write, answer)
    yield from field_notes.about_layout(write)
    if write.is_patch:
        yield from field_notes.about_patched_fields(write)
        yield from field_notes.about_generated_once(write)
    yield from setting_notes.about_window(write, answer, now_ms)
    yield from setting_notes.about_expiry_in_pause(write, answer, now_ms)
    yield from input_notes.about_patterns(write.generated)
    if any(write.request.given().values()):  # clearing a setting causes no conflict
        kept = None if write.is_put else write.stored  # a put draws new values
        yield from setting_notes.about_conflicts(write.name, write.attributes, kept, now_ms)
    yield from about_contents(answer, is_dry_run=write.is_dry_run)


def about_contents(answer: Answer, *, is_dry_run: bool) -> Iterator[Note]:
    """Yield what the store has found wrong with the values, and what it did about that."""
    for warning in answer.warnings:
        if warning.code == CANARY_ADDED:
            continue  # the writer follows that canary
        reason = _CONTENT_REASONS.get(warning.code, "InvalidCertificate")
        yield Note(reason, warning.message, subject=answer.name)
    if answer.in_progress:
        for risk in appliers.describe_risks(answer.name, answer.in_progress):
            yield Note(LOGINS_AT_RISK, risk, level="note")
    if answer.undone:
        was = "would be" if is_dry_run else "was"
        previous = f"pods keep the previous value, as version {answer.undone.version}"
        kept = "the secret has no value" if answer.undone.deleted else previous
        yield Note(
            "CanaryUndone",
            f"the canary of {answer.name} version {answer.version} {was} undone before any pod had it, and {kept}; to "
            "deliver it anyway, write it without a canary",
        )
