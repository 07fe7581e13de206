"""Quotes the words of every command that a message suggests for pasting into a shell."""

import shlex
from typing import Final

_PLACEHOLDER: Final = "NAME"


def quoted(*words: str) -> str:
    """Join words that the user or this program chose, so that a shell reads each of them unchanged."""
    return shlex.join(words)


def names(*texts: str) -> str:
    """Join names that somebody else chose, such as those of a team's pods, so that each is one argument.

    A placeholder stands for a name that quotes cannot make safe: one that the command would take for an option, that
    would end the backticks around the command, or that a terminal would not show as it is. No object has such a name.
    """
    return quoted(*(text if _is_quotable(text) else _PLACEHOLDER for text in texts))


def _is_quotable(text: str) -> bool:
    return bool(text) and text.isprintable() and not text.startswith("-") and "`" not in text
