"""Lays out tables as text. Nothing is cut, and a word such as a name is never split, so that it can be copied."""

import itertools
import re
from collections.abc import Sequence
from typing import Final

GAP: Final = "  "
MIN_WRAP_WIDTH: Final = 16
"""Characters. A narrower column of wrapped text is hard to read."""
_WORD: Final = r"(?:[^\s,]+,*|,+) *"
"""A part of a cell after which a line may end."""

Row = Sequence[str]


def plain(head: Row, rows: Sequence[Row]) -> str:
    """Align each column to its widest cell, with one line for each row."""
    widths = _full_widths([head, *rows])
    return "\n".join(_line(row, widths) for row in (head, *rows))


def fitted(head: Row, rows: Sequence[Row], limit: int) -> str:
    """Fit a table into `limit` characters by wrapping cells. Columns that still do not fit go below their row."""
    full = _full_widths([head, *rows])
    if _total(full) <= limit:
        return plain(head, rows)
    narrowest = [_narrowest(title, [row[column] for row in rows]) for column, title in enumerate(head)]
    # Find how many of the first columns fit beside each other when each is as narrow as it can be.
    side_by_side = len(head)
    while side_by_side > 1 and _total(narrowest[:side_by_side]) > limit:
        side_by_side -= 1
    widths = _shrunk(full[:side_by_side], narrowest[:side_by_side], limit)
    lines = [_line(head[:side_by_side], widths)]
    for row in rows:
        cells = [_wrap(cell, width) for cell, width in zip(row[:side_by_side], widths, strict=True)]
        lines += [_line(parts, widths) for parts in itertools.zip_longest(*cells, fillvalue="")]
        for title, cell in zip(head[side_by_side:], row[side_by_side:], strict=True):
            if cell not in ("", "-"):
                lines += [GAP + part for part in _wrap(f"{title}: {cell}", limit - len(GAP))]
    return "\n".join(lines)


def _full_widths(rows: Sequence[Row]) -> list[int]:
    return [max(map(len, column)) for column in zip(*rows, strict=True)]


def _total(widths: Sequence[int]) -> int:
    """Return the width of a line with these columns, including the gaps between them."""
    return sum(widths) + len(GAP) * (len(widths) - 1)


def _narrowest(title: str, cells: Sequence[str]) -> int:
    """Return the least width of a column. It must fit the title and the longest word, and cells are not wrapped to less
    than MIN_WRAP_WIDTH.
    """
    longest_word = max((len(word.rstrip()) for cell in cells for word in re.findall(_WORD, cell)), default=0)
    return max(len(title), longest_word, min(max(map(len, cells), default=0), MIN_WRAP_WIDTH))


def _shrunk(full: Sequence[int], narrowest: Sequence[int], limit: int) -> list[int]:
    """Start from the narrowest widths, and share the spare characters among the columns that can use them."""
    widths = list(narrowest)
    for _ in range(limit - _total(widths)):
        if growing := [column for column, width in enumerate(widths) if width < full[column]]:
            widths[min(growing, key=widths.__getitem__)] += 1
    return widths


def _wrap(cell: str, width: int) -> list[str]:
    """Break a cell into lines of at most `width` characters, after spaces or commas. A longer word stays whole."""
    if len(cell) <= width:
        return [cell]
    lines = [""]
    for word in re.findall(_WORD, cell):
        if lines[-1] and len(lines[-1]) + len(word.rstrip()) > width:
            lines.append("")
        lines[-1] += word
    return [line.rstrip() for line in lines]


def _line(cells: Row, widths: Sequence[int]) -> str:
    return GAP.join(cell.ljust(width) for cell, width in zip(cells, widths, strict=True)).rstrip()
