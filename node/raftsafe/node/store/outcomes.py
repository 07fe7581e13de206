"""Defines the outcome of a command: its encoded result, and the part of the state that it replaces.

The wording of a result is replicated too, so it must never change.
"""

from typing import Any

from msgspec import Struct
from msgspec.msgpack import encode

from raftsafe.model.errors import Rejected
from raftsafe.node.store.quotas import Quotas
from raftsafe.node.store.records import Record


class Outcome(Struct, frozen=True, gc=False):
    """What a command does. At most one field other than `result` is set."""

    result: bytes
    """The msgpack result for the caller."""
    records: tuple[Record, ...] = ()
    """The records to add or replace."""
    purged: str | None = None
    """The name of the secret to remove."""
    key: tuple[int, bytes] | None = None
    """The data key to set: (generation, wrapped key)."""
    level: tuple[int, str] | None = None
    """The new storage level, and the first release that reads it."""
    unannounced: tuple[Record, ...] = ()
    """Records whose only change is their encryption or `verified`, so that nobody is notified."""
    quotas: Quotas | None = None
    """The new limits of all namespaces."""


def refusal(code: str, message: str, hint: str) -> Rejected:
    """Return the error for a transition to raise. `transitions.decide` turns it into the command's result."""
    return Rejected(message, code=code, hint=hint)


def encode_refusal(error: Rejected) -> bytes:
    return encode({"ok": False, "code": error.code, "message": error.message, "hint": error.hint})


def encode_success(name: str, version: int, index: int, **notes: Any) -> bytes:
    """Encode the result of a successful command. `notes` are additional keys."""
    return encode({"ok": True, "name": name, "version": version, "index": index, **notes})
