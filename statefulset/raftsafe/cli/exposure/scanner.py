"""Finds JSON objects, JSON strings and quoted CSV cells in text of any length, in bounded memory and linear time.

The scanner keeps no state about nesting. It gives each object to the JSON decoder, across line ends if necessary. If
the object is too large or damaged, the scanner goes on just after its opening brace and finds the values inside it. A
large export is therefore read record by record, whether it is indented or on one line, and damage costs one record.

The *budget* limits the work that is spent on text that cannot be decoded. It is counted in characters, and refills as
the scanner advances.
"""

import enum
import json
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

MAX_TEXT_CHARS: Final = 4 << 20
"""The longest line, string or cell that is read as a whole. The longest audit line of any release has 2 MiB."""
MAX_OBJECT_CHARS: Final = 1 << 20
"""The largest object that is decoded as a whole. Its decoded form can be 50 times as large."""
_OBJECT_SIZES: Final = (1 << 12, 1 << 16, MAX_OBJECT_CHARS)
"""How many characters the decoder gets in successive attempts, so that a small object needs no large copy."""
_LITERAL_CHARS: Final = 64
"""More than the length of any JSON literal or escape. An error this close to an attempt's end may be a cut."""

# Text that is built to be slow, such as millions of nested braces, must not take quadratic time. Each failed attempt,
# and each further value in a line, is charged to a budget that refills as the scanner advances.
_MAX_BUDGET_CHARS: Final = 8 * MAX_OBJECT_CHARS
_BUDGET_PER_CHAR: Final = 2
_VALUE_COST_CHARS: Final = 128
_SKIP_CHARS: Final = 1 << 12
"""How far the scanner skips when the budget is used up."""

_VALUE_START: Final = re.compile(
    r"""
    \{ (?P<object> \s*+ (?:"|\Z) )
    # a cell with a JSON object in it, whose quotes are doubled
    | " (?<![^,;|\t\n]") (?P<cell> (?> [^"{]++ | "" | \{ (?! \s*+ (?:\\*+""[\w@]|\Z) ) )*+ \{ )
    # a string with an escaped quote in it
    | " (?<!\\") (?P<string> (?> [^"\\]++ | \\(?!"|u0022). )*+ \\ )
    """,
    re.VERBOSE,
)
_CELL: Final = re.compile(r'"((?>[^"]++|"")*+)"(?![^,;|\t\n])')
_STRING: Final = re.compile(r'"(?>[^"\\\n]++|\\.)*+"')
_decode_json: Final = json.JSONDecoder(strict=False).raw_decode


class TokenKind(enum.Enum):
    OBJECT = "object"
    STRING = "string"
    CELL = "cell"
    SKIPPED = "skipped"
    """Text between the values, or the start of a value that is damaged or too large."""


class Token(NamedTuple):
    kind: TokenKind
    source: str
    """The text as it is in the input."""
    value: Any = None


class Scanner:
    """Reads text line by line. For each line, call `peek_line`, and then `skip_line` or `scan_line`."""

    def __init__(self, pieces: Iterable[str]) -> None:
        self._pieces = iter(pieces)
        """The input, in pieces of any size."""
        self._text = ""
        """The buffered input, of which everything before `_position` is consumed."""
        self._position = 0
        self._line_end = -1
        """The index of the next line feed, or the length of `_text` if it has none. Outdated if before `_position`."""
        self._exhausted = False
        """Whether the last piece of the input is in the buffer."""
        self._budget = _MAX_BUDGET_CHARS
        self.line_number = 1

    def at_end(self) -> bool:
        self._fill(1)
        return self._position >= len(self._text)

    def peek_line(self) -> str | None:
        """Return the current line without consuming it, or None if it is too long."""
        self._find_line_end()
        if self._line_end - self._position > MAX_TEXT_CHARS:
            return None
        return self._text[self._position : self._line_end]

    def skip_line(self) -> None:
        """Consume the line that `peek_line` returned."""
        self._budget += _BUDGET_PER_CHAR * (self._line_end - self._position)
        self._position = self._line_end + 1
        self.line_number += 1

    def scan_line(self) -> Iterator[Token]:
        """Yield the tokens of the current line, and consume it and any further lines that a value spans."""
        while True:
            is_whole = self._find_line_end()
            # If only part of the line is buffered, stop at a horizon before the buffer's end. A value that starts
            # before it is then buffered completely, unless it is too long.
            horizon = self._line_end if is_whole else self._line_end - MAX_TEXT_CHARS
            start = self._find_value()
            if start is not None and start.start() < horizon:
                if start.start() > self._position:
                    yield Token(TokenKind.SKIPPED, self._take(start.start() - self._position))
                # The groups of the pattern are named after the kinds of token.
                yield self._read_value(TokenKind(start.lastgroup))
                # More follows in this line, and each further value is charged to the budget.
                if self._position + 1 < self._line_end:
                    self._budget -= _VALUE_COST_CHARS
                continue
            if horizon > self._position:
                yield self._skip(horizon - self._position)
            if is_whole:
                self.skip_line()
                return

    def _find_value(self) -> re.Match[str] | None:
        """Find where the next object, string or cell may start in the current line."""
        span = self._position, self._line_end
        if self._text.find('"', *span) < 0 and self._text.find("{", *span) < 0:  # much faster than the pattern
            return None
        return _VALUE_START.search(self._text, *span)

    def _read_value(self, kind: TokenKind) -> Token:
        """Consume the value at the position. If it cannot be decoded or the budget is used up, skip ahead."""
        self._budget = min(self._budget, _MAX_BUDGET_CHARS)
        if self._budget < 0:
            return self._skip(min(_SKIP_CHARS, self._line_end - self._position))
        token = self._read_object() if kind is TokenKind.OBJECT else self._read_quoted(kind)
        return token or self._skip(1)

    def _read_object(self) -> Token | None:
        """Decode and consume the JSON object at the position, retrying with more text if it was cut off.

        On failure, charge the work to the budget and return None.
        """
        for size in _OBJECT_SIZES:
            self._fill(size)
            text = self._text[self._position : self._position + size]
            try:
                value, length = _decode_json(text)
            except json.JSONDecodeError as error:
                is_cut = error.pos > size - _LITERAL_CHARS or error.msg.startswith("Unterminated")
                # More text helps only if this attempt cut the object off, and the input has more.
                if not is_cut or len(text) < size:
                    self._budget -= error.pos
                    return None
            except ValueError, RecursionError:
                break
            else:
                return Token(TokenKind.OBJECT, self._take(length), value)
        self._budget -= len(text)
        return None

    def _read_quoted(self, kind: TokenKind) -> Token | None:
        """Decode and consume the JSON string or CSV cell at the position. Return None if it is invalid."""
        self._fill(MAX_OBJECT_CHARS)
        pattern = _CELL if kind is TokenKind.CELL else _STRING
        match = pattern.match(self._text, self._position, self._position + MAX_TEXT_CHARS)
        if match is None:
            return None
        try:
            value = match[1].replace('""', '"') if kind is TokenKind.CELL else _decode_json(match[0])[0]
        except ValueError:
            return None
        return Token(kind, self._take(len(match[0])), value)

    def _skip(self, length: int) -> Token:
        return Token(TokenKind.SKIPPED, self._take(length))

    def _take(self, length: int) -> str:
        """Consume and return `length` characters, which refills the budget."""
        text = self._text[self._position : self._position + length]
        self._position += length
        self._budget += _BUDGET_PER_CHAR * length
        self.line_number += text.count("\n")
        return text

    def _find_line_end(self) -> bool:
        """Buffer the rest of the line and return True, or stop after MAX_TEXT_CHARS and return False."""
        while True:
            if self._line_end < self._position:
                index = self._text.find("\n", self._position)
                self._line_end = len(self._text) if index < 0 else index
            if self._line_end < len(self._text) or self._exhausted:
                return True
            buffered = len(self._text) - self._position
            if buffered > MAX_TEXT_CHARS:
                return False
            # Double the buffer, so that a long line is not copied once for each piece.
            self._fill(2 * buffered + 1)

    def _fill(self, length: int) -> None:
        """Buffer at least `length` characters after the position, or the rest of the input."""
        buffered = len(self._text) - self._position
        if buffered >= length or self._exhausted:
            return
        kept = min(self._position, 1)  # the patterns look one character back
        parts = [self._text[self._position - kept :]]
        while buffered < length and not self._exhausted:
            piece = next(self._pieces, None)
            self._exhausted = piece is None
            parts.append(piece or "")
            buffered += len(parts[-1])
        self._text = "".join(parts)
        self._position = kept
        self._line_end = -1
