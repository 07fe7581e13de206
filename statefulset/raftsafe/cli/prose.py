"""Prints sentences, wrapped only at a terminal. A script or a log gets each on one line, where `grep` finds it."""

import sys
from typing import TextIO

from raftsafe.terminal import output


def say(text: str) -> None:
    """Write to standard output. Raise OutputLostError."""
    output.say(fitted(text, sys.stdout))


def note(text: str) -> None:
    """Write a remark to standard error."""
    output.note(fitted(text, sys.stderr))


def fitted(text: str, stream: TextIO | None) -> str:
    """Return the text as it should be written to this stream."""
    if stream is None or not stream.isatty():
        return text
    return "\n".join(output.wrapped(line) for line in text.split("\n"))
