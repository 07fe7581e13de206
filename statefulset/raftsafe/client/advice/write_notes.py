"""Decides the warnings about a write, for `safe put`, `patch`, `apply`, `seal` and a SafeSecret. Pure.

Each names a choice that only the user can make. What is certain to do harm is refused by the store instead
(node/api/refusals.py), and what may go wrong later is a finding of `safe doctor`. No warning quotes a value.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from raftsafe.model.api.answers_changes import BROUGHT_BACK, CANARY_ADDED, AppliedSecret, Written
from raftsafe.model.attributes import Attributes
lazy from raftsafe.model import patterns

Answer = Written | AppliedSecret
"""The store's response to a put or a patch, or to one secret of an apply."""


class Note(NamedTuple):
    reason: str
    """The reason of a SafeSecret's Event. Users filter Events by it, so it must not change."""
    text: str


def has_added_canary(answer: Answer) -> bool:
    """Return whether the store has begun a canary that the write did not ask for."""
    return any(warning.code == CANARY_ADDED for warning in answer.warnings)


def about_patterns(generated: Mapping[str, str]) -> Iterator[Note]:
    """Warn of the patterns, given by field, whose values are easy to guess or probably not what was meant."""
    if not generated:  # most writes have none, and `patterns` is slow to import
        return
    for text in patterns.weak(generated):
        yield Note("WeakPattern", text)
    for text in patterns.literal_syntax(generated):
        yield Note("LiteralPattern", text)


def about_expiry(request: Attributes, now_ms: int) -> Iterator[Note]:
    if request.has_expired(now_ms):
        yield Note("NotDelivered", "it is now expired: no workload gets it any more")


def about_answer(answer: Answer) -> Iterator[Note]:
    """Yield the store's own warnings. Only a node of 0.11.0 has any about certificates, which newer ones refuse."""
    if answer.pruned:
        yield Note("SettingsChanged", "its older versions were removed, because the namespace is at its quota")
    for warning in answer.warnings:
        if warning.code != CANARY_ADDED:  # the writer follows that canary
            yield Note("OldPassword" if warning.code == BROUGHT_BACK else "SuspiciousValue", warning.message)


def by_reason(notes: Iterable[Note]) -> dict[str, str]:
    """Return the message of each Event. A SafeSecret has one Event for each reason, so such notes are joined."""
    texts: dict[str, list[str]] = {}
    for note in notes:
        texts.setdefault(note.reason, []).append(note.text)
    return {reason: "; ".join(each) for reason, each in texts.items()}
