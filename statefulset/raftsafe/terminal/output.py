"""The output of `safe`: aligned text for people, JSON for scripts, and remarks on standard error.

Nothing is truncated or colored. Only reports for people are wrapped, because a script may read the rest.
"""

import contextlib
import json
import os
import re
import sys
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Any, Final, TextIO
lazy import shutil

from raftsafe.terminal import hints, tables

JUST_NOW_SECONDS: Final = 120
"""Anything more recent is described as "just now"."""
_UNBROKEN: Final = r"(?:`[^`]*`|(?<!\S)(?:safe|kubectl|helm) [^,;`]*|\S)+"
"""A word, or a command: in backticks, or else up to the end of its clause."""


def width() -> int:
    """Return COLUMNS, or else the width of the terminal, or else 80."""
    return shutil.get_terminal_size().columns


def wrapped(text: str, first: str = "", rest: str = "  ") -> str:
    """Wrap a paragraph to the terminal's width, with the prefix `first` on its first line and `rest` on the others. A
    suggested command is never split, so that it can be copied.
    """
    lines = [first]
    max_width = width()
    for index, word in enumerate(re.findall(_UNBROKEN, hints.for_selected_store(text).replace("\n", " "))):
        if index and len(lines[-1]) + 1 + len(word) > max_width:
            lines.append(rest + word)
        else:
            lines[-1] += f" {word}" if index else word
    return "\n".join(lines)


def table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Format a table. At a terminal, or if COLUMNS is set, it fits that width; a pipe gets one line for each row."""
    at_terminal = sys.stdout is not None and sys.stdout.isatty()
    return tables.fitted(head, rows, width()) if at_terminal or os.environ.get("COLUMNS") else tables.plain(head, rows)


def pairs(items: Sequence[tuple[str, str]]) -> str:
    """Format `name:  value` lines with aligned values."""
    width = max(len(name) for name, _ in items) + 1
    return "\n".join(f"{name + ':':<{width}}  {value}".rstrip() for name, value in items)


def few(items: Sequence[str], most: int) -> str:
    """Join the first `most` items, and count the rest."""
    return some(items[:most], len(items))


def some(named: Sequence[str], count: int) -> str:
    """Join these names, and say how many more of `count` there are."""
    return ", ".join(named) + (f" and {count - len(named)} more" if count > len(named) else "")


def counted(count: int, singular: str, plural: str = "") -> str:
    """Return the number with the singular or plural words. The default plural adds an s."""
    return f"{count} {singular if count == 1 else plural or f'{singular}s'}"


def size(count: int) -> str:
    return counted(count, "byte")


def lasting(seconds: float) -> str:
    """Format a duration in the largest unit of which it has at least two, for example "26 hours"."""
    for unit, length in (("days", 86400), ("hours", 3600), ("minutes", 60)):
        if seconds >= 2 * length:
            return f"{seconds // length:.0f} {unit}"
    return counted(round(max(seconds, 0)), "second")


def ago(seconds: float) -> str:
    return f"{lasting(seconds)} ago" if seconds >= JUST_NOW_SECONDS else "just now"


def when(ms: int | None) -> str:
    """Format milliseconds since the epoch as a UTC timestamp, or None as "-"."""
    if ms is None:
        return "-"
    try:
        return datetime.fromtimestamp(ms / 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    except OverflowError, ValueError, OSError:
        return f"{ms} ms"


class OutputLostError(OSError):
    """Standard output is closed, full or a broken pipe."""


def say(text: str) -> None:
    """Write a line to standard output, without control characters. Raise OutputLostError."""
    _write(printable(text) + "\n")


def advise(text: str) -> None:
    """Write text that suggests commands to standard output. Each command gets the options that selected the current
    store, such as --context. Raise OutputLostError.
    """
    say(hints.for_selected_store(text))


def say_json(data: Any) -> None:
    """Write JSON to standard output. Raise OutputLostError."""
    _write(json.dumps(data, indent=2) + "\n")


def say_bytes(data: bytes) -> None:
    """Write bytes to standard output unchanged, and flush it. Raise OutputLostError."""
    if sys.stdout is None:
        raise OutputLostError
    try:
        sys.stdout.buffer.write(data)
    except OSError, ValueError:
        raise OutputLostError from None
    _write("")


def _write(text: str) -> None:
    if not _try_write(sys.stdout, text):
        raise OutputLostError


def _try_write(stream: TextIO | None, text: str) -> bool:
    """Write and flush, and return whether that worked. A failed stream is redirected to /dev/null, so that Python does
    not report the error again at exit.
    """
    if stream is None:
        return False
    try:
        stream.write(text)
        stream.flush()
    except OSError, ValueError:
        with contextlib.suppress(OSError, ValueError):
            os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())
        return False
    return True


def flush() -> bool:
    """Flush standard output, and return whether that worked."""
    return sys.stdout is None or _try_write(sys.stdout, "")


def note(text: str) -> None:
    """Write a remark to standard error, so that it never mixes with the result. Commands that it suggests get the
    options that selected the current store, such as --context. Write errors are ignored.
    """
    note_verbatim(hints.for_selected_store(text))


def note_each(remarks: Iterable[object]) -> None:
    for remark in remarks:
        note(str(remark))


def note_verbatim(text: str) -> None:
    """Write a remark that may look like a suggested command, such as a generated value, without adding options."""
    _try_write(sys.stderr, printable(text) + "\n")


def note_json(data: Any) -> None:
    """Write one line of JSON to standard error."""
    _try_write(sys.stderr, json.dumps(data) + "\n")


def printable(text: str) -> str:
    """Replace control characters, so that text from a server cannot control the terminal."""
    return "".join(char if char.isprintable() or char == "\n" else "?" for char in text)
