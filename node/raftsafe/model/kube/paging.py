"""Reads a list of the API server in pages of bounded size, for the nodes, `safe-control` and `safe`. Pure.

The API server limits a page only by its number of objects, and any team can create objects of 1.5 MiB. So a page that
turns out too large is abandoned, and requested again with fewer objects. Its objects are decoded one at a time, because
a decoded object can take thirty times the memory of its JSON.
"""

from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec

_PAGE_BYTES: Final = 16 << 20
"""It holds 500 ordinary pods, which have 10 to 20 KiB each."""
OBJECT_BYTES: Final = 32 << 20
"""More than any object takes as JSON, in which one stored byte can become six."""


class PageTooLarge(Exception):
    """A page is longer than max_bytes() allows."""


def max_bytes(limit: int) -> int:
    """Return the longest response to accept for a page of at most `limit` objects."""
    return OBJECT_BYTES if limit == 1 else _PAGE_BYTES


def after_failure(limit: int) -> int:
    """Return the limit with which to repeat a page that was too large."""
    return max(1, limit // 10)


def after_success(limit: int, usual: int) -> int:
    """Return the next page's limit. It returns to the usual one slowly, so that few pages are abandoned."""
    return min(usual, limit + limit // 4 + 1)


def join(pieces: Iterable[bytes], most: int) -> bytearray:
    """Return a response's body. Raise PageTooLarge as soon as it exceeds `most` bytes."""
    body = bytearray()
    for piece in pieces:
        body += piece
        if len(body) > most:
            raise PageTooLarge
    return body


class _Encoded(msgspec.Struct):
    metadata: dict[str, Any] | None = None
    items: list[msgspec.Raw] | msgspec.UnsetType | None = msgspec.UNSET
    rows: list[msgspec.Raw] | None = None
    columns: list[dict[str, Any]] | None = msgspec.field(default=None, name="columnDefinitions")


class Page:
    """One page of a list or of a Table. Raises ValueError, without quoting the response, if it is neither.

    With `is_strict`, a response without `items` or `metadata` is not taken for an empty list.
    """

    def __init__(self, body: bytes | bytearray, *, is_strict: bool = False) -> None:
        self._encoded: _Encoded = _decode(body, _Encoded)
        if is_strict and (self._encoded.items is msgspec.UNSET or self._encoded.metadata is None):
            raise ValueError("not a list")
        self.metadata = self._encoded.metadata or {}

    def items(self) -> Iterator[dict[str, Any]]:
        """Yield the objects of a list."""
        return (_decode(item, dict) for item in self._encoded.items or ())

    def rows(self) -> Iterator[dict[str, Any]]:
        """Yield the cells of each row of a Table, by the names of their columns."""
        columns = [column["name"] for column in self._encoded.columns or ()]
        return (dict(zip(columns, _decode(row, dict)["cells"], strict=False)) for row in self._encoded.rows or ())


def _decode(encoded: bytes | bytearray | msgspec.Raw, kind: type) -> Any:
    try:
        return msgspec.json.decode(encoded, type=kind)
    except msgspec.DecodeError, UnicodeError, RecursionError:
        raise ValueError("not a page of objects") from None
