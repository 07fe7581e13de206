"""Joins the pieces of a long audit line, which container runtimes split at 16 KiB.

An audit line starts with LINE_START, and its last JSON member is `mac`.
"""

import json
from typing import Final

from raftsafe.cli.exposure.entries import LINE_START
from raftsafe.cli.exposure.scanner import MAX_TEXT_CHARS

MAX_STREAMS: Final = 16
"""The most containers whose split lines are joined at the same time."""
_PIECE_OVERHEAD_CHARS: Final = 64
"""What a piece costs in memory besides its text."""
_TAIL_CHARS: Final = 64
"""How many characters at the end of a line are searched for its `mac`."""
_RUNTIME_SPLIT_CHARS: Final = 1 << 14


class Pieces:
    """Buffers the unfinished line of each stream. A stream is any name for the output of one container."""

    def __init__(self) -> None:
        self._pieces: dict[str, list[str]] = {}
        """The pieces of the unfinished line of each stream."""
        self._size = 0
        """The memory that all buffered pieces use, in characters."""

    def __len__(self) -> int:
        return len(self._pieces)

    def add(self, stream: str, text: str) -> list[str]:
        """Add a line or a piece of one, and return the lines that need no more pieces.

        If the text begins a new audit line, the stream's unfinished line is returned as it is. The same happens when a
        buffer limit is reached.
        """
        begins_line = text.startswith(LINE_START)
        lines = [self._take(stream)] if begins_line and stream in self._pieces else []
        # The text neither continues a line nor starts an unfinished one, so there is nothing to join.
        if stream not in self._pieces and (not begins_line or _is_finished(text)):
            return [*lines, text]
        if self._size > MAX_TEXT_CHARS or (begins_line and len(self._pieces) >= MAX_STREAMS):
            return [*lines, self._take(stream) + text]
        pieces = self._pieces.setdefault(stream, [])
        pieces.append(text)
        self._size += len(text) + _PIECE_OVERHEAD_CHARS
        # A piece can be as short as one character, so this many pieces cover the end that is searched.
        if text.rstrip().endswith("}") and _is_finished("".join(pieces[-_TAIL_CHARS:])):
            lines.append(self._take(stream))
        return lines

    def _take(self, stream: str) -> str:
        """Remove and return the buffered text of a stream."""
        pieces = self._pieces.pop(stream, [])
        self._size -= sum(len(piece) + _PIECE_OVERHEAD_CHARS for piece in pieces)
        return "".join(pieces)


def _is_finished(text: str) -> bool:
    """Return whether the text ends an audit line.

    Lines of release 0.1.0 have no `mac`, but are never long enough to be split, so they are checked by parsing them.
    """
    tail = text[-_TAIL_CHARS:].rstrip()
    if not tail.endswith("}"):
        return False
    try:
        return '"mac": "' in tail or (len(text) < _RUNTIME_SPLIT_CHARS and isinstance(json.loads(text), dict))
    except ValueError, RecursionError:
        return False
