"""Limits what is kept of each object in a list, since a team decides what its objects weigh. Pure."""

import hashlib
from collections.abc import Collection, Mapping
from typing import Final

MAX_KEPT_BYTES: Final = 32 << 10
"""About 300 names or labels."""
_MAX_TEXT_CHARS: Final = 512
_BYTES_PER_VALUE: Final = 64


def is_heavy(value: object) -> bool:
    """Return whether texts in nested collections take more than MAX_KEPT_BYTES of memory, by a rough estimate."""
    left = MAX_KEPT_BYTES
    waiting = [value]
    while waiting and left >= 0:
        each = waiting.pop()
        if isinstance(each, str):
            left -= len(each)
        elif isinstance(each, Collection):
            parts = [*each, *each.values()] if isinstance(each, Mapping) else each
            left -= _BYTES_PER_VALUE * len(parts)
            waiting += parts
    return left < 0


def shortened(text: str) -> str:
    """Return a text that is only compared or shown. A long one is replaced by its beginning and its digest, which is
    no valid name.
    """
    if len(text) <= _MAX_TEXT_CHARS:
        return text
    return f"{text[:64]}... ({hashlib.sha256(text.encode(errors='backslashreplace')).hexdigest()})"
