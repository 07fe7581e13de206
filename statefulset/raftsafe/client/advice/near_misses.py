"""Finds the name that a user probably meant. Pure."""

import re
from collections.abc import Iterable
from typing import Final
lazy import difflib

_MIN_SIMILARITY: Final = 0.8


def near_miss(typed: str, known: Iterable[str]) -> str:
    """Return the known name that is most like `typed`, or "" if none is close.

    Case and punctuation are ignored. Names with other digits, such as KEY_1 and KEY_2, are meant to differ.
    """
    similar = {_letters(name): name for name in sorted(known) if name != typed and _digits(name) == _digits(typed)}
    matches = difflib.get_close_matches(_letters(typed), similar, n=1, cutoff=_MIN_SIMILARITY)
    return similar[matches[0]] if matches else ""


def _letters(name: str) -> str:
    return re.sub(r"[^a-z0-9]", "", name.lower())


def _digits(name: str) -> str:
    return re.sub(r"\D", "", name)
