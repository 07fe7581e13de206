"""Decides what looks like a mistake in the values and patterns of a write, or of `safe seal`. Pure."""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, Literal

import msgspec

from node.model import patterns
from sidecar.wire import names

SUSPICIOUS: Final = "SuspiciousValue"
PLACEHOLDER_NOTE: Final = "is a placeholder that was not filled in; `envsubst` fills in those like ${NAME}"
_PLACEHOLDER: Final = re.compile(rb"\s*(?:\$\{\w+\}|\{\{-?\s*\.[\w.]+\s*-?\}\})\s*")
_BYTE_ORDER_MARKS: Final = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_WHOLE_SECRET: Final = rb"""(?m)^ *kind: *["']?Secret["']?\r?$|"kind": *"Secret"|"encoding": *"base64"\s*\}\s*\Z"""
"""Matches in a Kubernetes Secret, and in the output of `safe get --reveal --json`."""


class Note(msgspec.Struct, frozen=True):
    """A line that `safe` prints, or a part of a SafeSecret's Event. It never quotes a value."""

    reason: str
    """The reason of the Event."""
    text: str
    level: Literal["warning", "note"] = "warning"
    subject: str = ""
    """The secret's name, if a line starts with it."""

    def __str__(self) -> str:
        return ": ".join(filter(None, (self.level, self.subject, self.text)))


def by_reason(notes: Iterable[Note]) -> dict[str, str]:
    """Return the message of each Event."""
    texts: dict[str, list[str]] = {}
    for note in notes:
        texts.setdefault(note.reason, []).append(note.text)
    return {reason: "; ".join(each) for reason, each in texts.items()}


def is_placeholder(value: bytes) -> bool:
    """Return whether the value is a template variable that was not filled in: ${NAME}, or {{ .name }}."""
    return _PLACEHOLDER.fullmatch(value) is not None


def about_values(values: Mapping[str, bytes]) -> Iterator[Note]:
    for field, value in sorted(values.items()):
        what = "the value" if field == names.PLAIN_FIELD else f"the field {field}"
        yield from (Note(SUSPICIOUS, f"{what} {mistake}", "note") for mistake in _mistakes(value))


def _mistakes(value: bytes) -> Iterator[str]:
    line = value.strip()
    if not line:
        yield "has only white space, as if a variable was not set" if value else "is empty (0 bytes)"
    elif value.endswith(b"\n") and line.isascii() and line.decode().isprintable():  # as `echo` writes it
        yield "ends in a newline, which is part of it; `printf %s` and `tr -d '\\r\\n'` leave none"
    if value.startswith(_BYTE_ORDER_MARKS):
        yield "starts with a byte-order mark, which is part of it; save it as UTF-8 without one"
    if is_placeholder(value):
        yield PLACEHOLDER_NOTE
    if (b"Secret" in value or b'"fields"' in value) and re.search(_WHOLE_SECRET, value):
        yield (
            "is a whole secret with its metadata; for one field for each of its keys, pass it as JSON to --from-json, "
            "for example from `kubectl get -o json` or `kubectl create --dry-run=client -o json`"
        )


def about_patterns(generated: Mapping[str, str]) -> Iterator[Note]:
    yield from (Note("WeakPattern", text) for text in patterns.weak(generated))
    yield from (Note("LiteralPattern", text) for text in patterns.literal_syntax(generated))
