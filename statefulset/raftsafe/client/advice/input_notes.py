"""Decides what looks like a mistake in the values and patterns of a write, or of `safe seal`. Pure."""

import codecs
import re
from collections.abc import Iterator, Mapping
from typing import Final

from raftsafe.client.advice.note import SUSPICIOUS_VALUE, Note
from raftsafe.sidecar.wire import names
lazy from raftsafe.model import patterns

PLACEHOLDER_NOTE: Final = "is a placeholder that was not filled in; `envsubst` fills in those like ${NAME}"
_PLACEHOLDER: Final = re.compile(rb"\s*(?:\$\{\w+\}|\{\{-?\s*\.[\w.]+\s*-?\}\})\s*")
_BYTE_ORDER_MARKS: Final = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_WHOLE_SECRET: Final = rb"""(?m)^ *kind: *["']?Secret["']?\r?$|"kind": *"Secret"|"encoding": *"base64"\s*\}\s*\Z"""
"""Matches in a Kubernetes Secret, and in the output of `safe get --reveal --json`."""
_SOPS_CIPHERTEXT: Final = b"ENC[AES256_GCM,data:"
"""Starts each value that SOPS has encrypted, in all of its file formats."""


def is_placeholder(value: bytes) -> bool:
    """Return whether the value is a template variable that was not filled in: ${NAME}, or {{ .name }}."""
    return _PLACEHOLDER.fullmatch(value) is not None


def about_values(values: Mapping[str, bytes]) -> Iterator[Note]:
    for field, value in sorted(values.items()):
        what = "the value" if field == names.PLAIN_FIELD else f"the field {field}"
        if _SOPS_CIPHERTEXT in value:
            text = f"{what} is still encrypted by SOPS, so pods get its ciphertext; run `sops decrypt` first"
            yield Note(SUSPICIOUS_VALUE, text, names_secret=False)
        for mistake in _mistakes(value):
            yield Note(SUSPICIOUS_VALUE, f"{what} {mistake}", level="note", names_secret=False)


def _mistakes(value: bytes) -> Iterator[str]:
    """Yield the end of a sentence for each thing that looks wrong with a value."""
    if not value:
        yield "is empty (0 bytes)"
    elif not value.strip():
        yield "has only white space, as if a variable was not set"
    elif _looks_echoed(value):
        yield "ends in a newline, which is part of it; `printf %s` and `tr -d '\\r\\n'` leave none"
    if value.startswith(_BYTE_ORDER_MARKS):
        yield "starts with a byte-order mark, which is part of it; save it as UTF-8 without one"
    if is_placeholder(value):
        yield PLACEHOLDER_NOTE
    if _is_whole_secret(value):
        yield (
            "is a whole secret with its metadata; for one field for each of its keys, pass it as JSON to --from-json, "
            "for example from `kubectl get -o json` or `kubectl create --dry-run=client -o json`"
        )


def _looks_echoed(value: bytes) -> bool:
    """Return whether it is one line of text and a newline. In a PEM file or binary data, a final newline is normal."""
    line = value.strip()
    return value.endswith(b"\n") and line.isascii() and line.decode().isprintable()


def _is_whole_secret(value: bytes) -> bool:
    # Most values have neither word, which saves compiling and running the expression.
    if b"Secret" not in value and b'"fields"' not in value:
        return False
    return re.search(_WHOLE_SECRET, value) is not None


def about_patterns(generated: Mapping[str, str]) -> Iterator[Note]:
    """Warn of the patterns, given by field, whose values are easy to guess or probably not what was meant."""
    if not generated:  # most writes have none, and `patterns` is slow to import
        return
    for text in patterns.weak(generated):
        yield Note("WeakPattern", text, names_secret=False)
    for text in patterns.literal_syntax(generated):
        yield Note("LiteralPattern", text, names_secret=False)
