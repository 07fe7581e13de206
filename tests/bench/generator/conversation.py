"""Declares what a simulated pod needs from a wire protocol, and the totals that all pods of a process add to."""

import dataclasses
from collections import Counter
from typing import Protocol


class StreamEnded(Exception):
    """The stream is over, because the server said so or the connection broke."""

    def __init__(self, reason: str, avoid_seconds: float = 0.0, retry_seconds: float | None = None) -> None:
        super().__init__(reason)
        self.reason = reason
        self.avoid_seconds = avoid_seconds
        """How long the server asked to be avoided."""
        self.retry_seconds = retry_seconds
        """The server's hint if it refused the stream, and otherwise None."""


@dataclasses.dataclass
class Totals:
    """Running totals over the pods of one process. Times are monotonic seconds, which all processes of a host share."""

    streams: Counter[int] = dataclasses.field(default_factory=Counter)
    """The number of synchronized streams, by server port."""
    last_synced_at: float = 0.0
    """When a stream last became synchronized."""
    losses: Counter[str] = dataclasses.field(default_factory=Counter)
    """How many synchronized streams have ended, by reason."""
    failures: Counter[str] = dataclasses.field(default_factory=Counter)
    """How many attempts ended before their stream was synchronized, by reason."""
    stale_notices: int = 0
    """How often a node told a pod that it is stale."""
    holders: Counter[tuple[str, int]] = dataclasses.field(default_factory=Counter)
    """How many pods have received each (name, version)."""
    last_received_at: dict[tuple[str, int], float] = dataclasses.field(default_factory=dict)
    """When a pod last received each (name, version)."""

    def record_version(self, name: str, version: int, now: float) -> None:
        self.holders[name, version] += 1
        self.last_received_at[name, version] = now


class Conversation(Protocol):
    """One client's side of a protocol, across all its streams. It does no I/O."""

    is_accepted: bool
    """Whether the server has accepted the current stream."""
    is_synced: bool
    """Whether changes now reach the client on the current stream."""
    heartbeat_seconds: float
    """The interval of the server's pings, or 0 if it promises none."""

    def open(self) -> bytes:
        """Begin a new stream, and return its first bytes."""

    def receive(self, data: bytes, now: float) -> bytes:
        """Handle bytes from the server, and return the response. Raises StreamEnded."""

    def ping(self, number: int) -> bytes:
        """Return a message that the server must answer."""
