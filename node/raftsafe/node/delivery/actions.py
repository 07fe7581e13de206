"""Defines the actions that the hub returns, for hub_runner.py to carry out."""

from typing import NamedTuple

from msgspec import Struct

from raftsafe.node.store.records import Record


class Send(Struct, frozen=True, gc=False):
    """Append this frame to the subscriber's stream. Others may get the same object."""

    subscriber: int
    frame: bytes
    record: Record | None = None
    """The version whose value is in the frame, for the audit log."""

    def __repr__(self) -> str:
        """Omit the frame, which may contain a value."""
        return f"Send({self.subscriber}, {len(self.frame)} bytes)"

    def __getitem__(self, index: int | slice) -> object:
        """Allow indexing and unpacking, as the other actions do."""
        return (self.subscriber, self.frame, self.record)[index]

    def __len__(self) -> int:
        return len(self.__struct_fields__)


class Close(NamedTuple):
    """End this subscriber's stream; it has already been unsubscribed."""

    subscriber: int
    reason: str


class Withheld(NamedTuple):
    """Audit that a subscriber does not get a secret which it asked for or had. Reported once per reason code."""

    subscriber: int
    name: str
    code: str


class DecryptionFailed(NamedTuple):
    """Log that a value could not be decrypted with this node's keys."""

    name: str
    version: int
    error: str
    """The type of the error. Its text is omitted, because it may quote the value."""


Action = Send | Close | Withheld | DecryptionFailed
