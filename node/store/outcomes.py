"""What a command comes to: its packed answer, and what of the state it replaces.

The words of an answer are replicated too, so they are never changed.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import msgpack

from node.store.records import Record


class Outcome(NamedTuple):
    """`result`: packed answer. At most one of: `records` to put, `purged` name, `key` (generation, wrapped) to set,
    `level` with the first release that reads it, `resealed` records, in which nothing changed for anybody."""

    result: bytes
    records: tuple[Record, ...] = ()
    purged: str | None = None
    key: tuple[int, bytes] | None = None
    level: tuple[int, str] | None = None
    resealed: tuple[Record, ...] = ()


class Refused(Exception):
    """Ends in decide()."""

    def __init__(self, code: str, message: str, hint: str) -> None:
        super().__init__(message)
        self.answer: dict[str, Any] = {"ok": False, "code": code, "message": message, "hint": hint}


def pack(answer: dict[str, Any]) -> bytes:
    packed: bytes = msgpack.packb(answer)
    return packed


def ok(name: str, version: int, index: int, **more: Any) -> bytes:
    return pack({"ok": True, "name": name, "version": version, "index": index, **more})
