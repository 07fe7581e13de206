"""Decides the warnings about a write's grants, applier, rotation and validity window. Pure."""

from collections.abc import Iterator
from typing import Final

from raftsafe.client import appliers
from raftsafe.client.advice.note import GRANT_REVOKED, INVENTED_FIELD, NOT_DELIVERED, SETTINGS_CHANGED, Note
from raftsafe.client.advice.write import Answer, Write, has_changed
from raftsafe.model import grants
from raftsafe.model.api.answers import Secret
from raftsafe.model.api.answers_changes import InProgress, Written
from raftsafe.model.attributes import NONE, Attributes
from raftsafe.model.rotation_warnings import conflicts
from raftsafe.terminal import output

_MAX_NAMED: Final = 10


def about_grants(write: Write) -> Iterator[Note]:
    if write.stored is None or write.stored.deleted or write.grants is None:
        return
    lost = grants.uncovered(write.grants, write.stored.grants)
    if lost:
        key = "grants" if write.is_safesecret else "for"
        text = f"this write revokes {write.name} from {output.few(lost, _MAX_NAMED)}, whose pods lose it"
        yield Note(GRANT_REVOKED, f"{text}; to keep a grant, list it under `{key}`")


def about_applier(write: Write, answer: Answer) -> Iterator[Note]:
    """Yield whatever keeps the applier from working. That needs the stored secret, unless it is new."""
    name = write.name
    stored = write.stored
    settings = write.attributes
    existed = answer.version > 1 or write.is_patch
    may_have_had_applier = bool(stored.applier) if stored else existed
    clears_applier = write.request.applier is None  # UNSET would keep it
    if clears_applier and may_have_had_applier:
        text = f"without an applier, old logins from {name} stay valid, and nothing makes new ones work"
        yield Note(SETTINGS_CHANGED, text, level="note")
    if not settings.applier or not write.concerns_applier(answer):
        return
    if stored is None and existed:  # its other settings and its grants are unknown
        if write.generated:
            yield Note(INVENTED_FIELD, f"it is unknown whether {name} had the fields to generate: it was not readable")
        return
    yield from _about_applier_settings(write)


def _about_applier_settings(write: Write) -> Iterator[Note]:
    name = write.name
    settings = write.attributes
    applier = str(write.attributes.applier)
    if settings.expires_ms:
        yield Note(SETTINGS_CHANGED, f"when {name} expires, its login stays valid in the system that {applier} updates")
    kept_grants = write.stored.grants if write.stored else ()
    resulting_grants = kept_grants if write.grants is None else write.grants
    if not grants.cover(resulting_grants, applier):
        remedy = "add it to `grants`" if write.is_safesecret else f"run: safe grant {name} {applier}"
        yield Note(NOT_DELIVERED, f"the applier is not granted {name}, so changes wait; correct its name, or {remedy}")
    if not settings.overlap and not settings.rotate_every:  # with a schedule, it is a conflict
        yield Note(SETTINGS_CHANGED, f"{name}: {appliers.WITHOUT_OVERLAP}")


def about_lost_canary(stored: Secret | None, option: str) -> Iterator[Note]:
    if stored is not None and stored.rotate_canary and not stored.deleted:
        text = f"this turns off the canary for the rotations of {stored.name}; to keep it, write it with {option}"
        yield Note(SETTINGS_CHANGED, text)


def about_lost_settings(write: Write, answer: Answer) -> Iterator[Note]:
    """Name what a write has ended as a side effect: old versions, the rotation, an overlap or the validity window."""
    name = write.name
    if answer.pruned:
        yield Note(SETTINGS_CHANGED, describe_pruned(name), level="note")

    ending = describe_rotation_end(answer, canary=write.has_canary)
    if ending and not write.is_patch:
        why = "; `safe patch` would have kept that" if write.is_put else ": `generate` is missing"
        yield Note(SETTINGS_CHANGED, f"{ending} {name}{why}", level="note")

    # With an applier, the store keeps the values in use.
    has_applier = answer.in_progress and answer.in_progress.applier
    if write.is_put and write.request.overlap and answer.version > 1 and not has_applier:
        text = f"put replaces generated values without overlap; to rotate them: safe rotate {name}"
        yield Note(SETTINGS_CHANGED, text, level="note")

    # The store reports a cleared window only for a put, so a SafeSecret compares it.
    had_window = (write.stored or NONE).window != NONE.window
    has_window = write.attributes.window != NONE.window
    if isinstance(answer, Written) and answer.window_cleared:
        yield Note(
            SETTINGS_CHANGED, f"this put removed the validity window of {name}; --keep-window keeps it", level="note"
        )
    elif write.is_safesecret and write.old_sizes and had_window and not has_window:
        yield Note(
            SETTINGS_CHANGED,
            f"this write removed the validity window of {name}, because the spec has none",
            level="note",
        )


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


def about_conflicts(name: str, settings: Attributes, stored: Secret | None, now_ms: int) -> Iterator[Note]:
    """Yield the conflicts among a secret's resulting settings. `stored` tells when its values were last rotated."""
    rotated_ms = stored.rotation.rotated_ms if stored is not None and stored.rotation else now_ms
    for conflict in conflicts(settings, rotated_ms, now_ms):
        yield Note("RotationConflict", str(conflict), subject=name)


def about_window(write: Write, answer: Answer, now_ms: int) -> Iterator[Note]:
    """Warn if no pod gets the secret now, because of a time that the write has set or inherited."""
    name = write.name
    request = write.request
    settings = write.attributes
    has_values = bool(write.sizes or request.patterns)
    existed = write.is_patch or bool(write.old_sizes) or answer.version > 1
    if request.has_expired(now_ms):
        yield Note(NOT_DELIVERED, f"{name} is now expired: no workload gets it any more")
    elif has_values and settings.has_expired(now_ms):
        text = f"{name} expired at {output.when(settings.end_ms)}, and this write keeps that time, so no pod gets it"
        yield Note(NOT_DELIVERED, f"{text}; to deliver it: safe patch {name} --expires never")
    elif has_values and settings.starts_after(now_ms) and not request.starts_after(now_ms):
        text = (
            f"this write keeps the not-before time of {name}, so no pod gets it until {output.when(settings.start_ms)}"
        )
        yield Note(NOT_DELIVERED, f"{text}; to deliver it now: safe patch {name} --not-before never")
    elif has_changed(answer) and existed:
        is_tried = write.has_canary and write.changes_values(answer)
        yield from about_later_start(answer, request, now_ms, canary=is_tried)


def about_expiry_in_pause(write: Write, answer: Answer, now_ms: int) -> Iterator[Note]:
    """Warn if the value that the other pods keep during a pause expires, because a pause has no time limit."""
    end_ms = _end_outside_canary(write.stored)
    if not end_ms:
        return
    if not write.request.pause or not write.changes_values(answer) or answer.undone:
        return
    if answer.nothing_to_try:
        return
    end = output.when(end_ms)
    if end_ms <= now_ms:
        text = f"the previous value of {write.name} expired at {end}, so the pods outside the pause have none"
    else:
        text = f"the previous value of {write.name} expires at {end}, and the pods outside the pause then lose it"
    yield Note(NOT_DELIVERED, f"{text}; do not leave the canary paused")


def _end_outside_canary(stored: Secret | None) -> int | None:
    """Return when the value that most pods have expires. During a canary, that is not the newest version."""
    if stored is None or stored.deleted:
        return None
    canary = stored.canary
    if canary is None or canary.state != "running":
        return stored.end_ms
    if canary.absent:
        return None
    return canary.before_expires_ms or None


def about_later_start(answer: Answer, change: Attributes, now_ms: int, *, canary: bool) -> Iterator[Note]:
    """Warn if the not-before time of a change to an existing secret takes it from the pods that have it.

    With a canary, they keep their version. For a secret with an applier, the store reports what they lose.
    """
    report = answer.in_progress or InProgress()
    is_reported_by_store = report.applier or report.outside_window
    if change.starts_after(now_ms) and not canary and not is_reported_by_store:
        is_in_canary = report.canary == "continued"
        which = "also those outside the canary" if is_in_canary else "unlike after a new value with a canary"
        text = f"pods that have {answer.name} lose it until {output.when(change.start_ms)}, {which}"
        yield Note(NOT_DELIVERED, f"{text}; to deliver it now: safe patch {answer.name} --not-before never")
