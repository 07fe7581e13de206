"""Define what the Raft core needs from its environment: a state machine, snapshots, timing and file keys.

The driver of the core supplies them. The driver is either the store node (node.py) or the simulator.
"""

import dataclasses
from collections.abc import Iterable
from typing import Any, Protocol

LogEntry = tuple[bytes, int, int]
"""A log entry: (kind byte followed by the payload, index, term)."""
Message = dict[str, Any]

# The kinds of log entries, stored in an entry's first byte. The values are pysyncobj's.
REGULAR = b"\0"
NOOP = b"\1"
MEMBERSHIP = b"\2"


@dataclasses.dataclass(frozen=True)
class Timing:
    """Raft's intervals and timeouts, in seconds. raftsafe.node.settings validates them; see docs/internals/raft.md."""

    heartbeat: float = 0.05
    """The interval between heartbeats to a member that is not idle."""
    election_min: float = 0.25
    """The lower bound of the random election timeout."""
    election_max: float = 0.5
    """The upper bound of the random election timeout."""
    disk_stall: float = 1.0
    """How long a write may take before the disk counts as unhealthy."""
    transfer: float = 1.0
    """How long a leader waits for another member to take over the leadership."""
    gather: float = 0.0
    """How long a member that has just started waits for all voters to connect before it supports an election."""

    @property
    def idle_heartbeat(self) -> float:
        """The interval between heartbeats to a member that has every entry and knows that it is committed.

        Three such intervals fit into the shortest election timeout.
        """
        return min(2 * self.heartbeat, self.election_min / 3)


@dataclasses.dataclass(frozen=True)
class SnapshotMeta:
    """The description of a snapshot file. Together, the fields identify one transfer."""

    index: int
    """The index of the last log entry that the snapshot covers."""
    term: int
    """The term of that entry."""
    config: tuple[Any, ...]
    """The membership as of `index`, in the form of `Config.packed`."""
    size: int
    """The length of the encrypted file in bytes; 0 until it is written."""
    digest: bytes
    """The SHA-256 of the encrypted file; empty until it is written."""

    def packed(self) -> tuple[Any, ...]:
        """Return the fields as a tuple for a message; `parse` reverses this."""
        return (self.index, self.term, self.config, self.size, self.digest)

    @classmethod
    def parse(cls, data: tuple[Any, ...]) -> SnapshotMeta:
        return cls(*data)


@dataclasses.dataclass(frozen=True)
class Accepted:
    """The decision to let a peer connect, or to make a membership change."""


@dataclasses.dataclass(frozen=True)
class Refused:
    """The decision against a peer or a membership change."""

    reason: str


Decision = Accepted | Refused
"""Callers proceed only on `Accepted`, so that a missing result cannot let a peer in."""


class DiskTrouble(Exception):
    """The disk has lost data that was written to it, or cannot be written at the moment."""

    def __init__(self, problem: str, remedy: str, *, lost: bool = False, damaged: bool = False) -> None:
        super().__init__(problem)
        self.problem = problem
        """One sentence that describes the problem."""
        self.remedy = remedy
        """What the operator should do."""
        self.lost = lost
        """Whether stored data is lost, including votes or acknowledged entries. If False, all data is intact."""
        self.damaged = damaged
        """Whether the loss is limited to a part of the log, so that the snapshot is not affected."""


class StateMachine(Protocol):
    """The replicated state. It must be deterministic. An exception from `apply` stops the node."""

    @property
    def level(self) -> int:
        """The current storage level of the commands and snapshots (node/store/levels.py)."""
        ...

    @property
    def newest_level(self) -> int:
        """The highest storage level that this version supports."""
        ...

    @property
    def release(self) -> str:
        """The first release that can read the current storage level."""
        ...

    @property
    def erased(self) -> int:
        """The index of the last command that removed data which must also be erased from the disk.

        After a snapshot is loaded, this is the snapshot's index.
        """
        ...

    def apply(self, index: int, command: bytes) -> bytes:
        """Apply the committed command at `index` and return its result."""
        ...

    def capture(self) -> Iterable[bytes]:
        """Return the current state as snapshot chunks, which another thread may consume later."""
        ...

    def load(self, chunks: Iterable[bytes]) -> Any:
        """Build a state from snapshot chunks, without changing the current state."""
        ...

    def adopt(self, state: Any) -> None:
        """Replace the current state with one that `load` returned."""
        ...


class SnapshotFiles(Protocol):
    """Access to this node's newest durable snapshot, and to the snapshot that it is receiving."""

    def latest(self) -> SnapshotMeta | None: ...
    def read(self, meta: SnapshotMeta, offset: int, size: int) -> bytes | None:
        """Return a piece of a snapshot file.

        The result is empty if the file no longer exists. It is None if the piece has not been read yet: call again.
        """
        ...

    def receive(self, meta: SnapshotMeta, offset: int, data: bytes) -> int | None:
        """Store a received piece and return the next offset to request, which is `meta.size` after the last piece.

        Return None if the write is asynchronous. `Core.piece_written` then reports the offset.
        """
        ...


class Cipher(Protocol):
    """AES-256-GCM with the key of one file. A record's `number` is its position in the file, and its nonce."""

    def seal(self, number: int, data: bytes, aad: bytes = b"") -> bytes: ...
    def open(self, number: int, data: bytes, aad: bytes = b"") -> bytes:
        """Decrypt a record. Raises ValueError if it is not the record that was encrypted at this position."""
        ...


class FileKeys(Protocol):
    """Provides a separate key for every file. The key is stored, wrapped, in the file's header."""

    def create(self, purpose: str) -> tuple[bytes, Cipher]:
        """Generate a key for a new file, and return its header and cipher."""
        ...

    def open(self, purpose: str, header: bytes) -> Cipher:
        """Unwrap the key in a file's header and return its cipher."""
        ...

    def renew(self, purpose: str, header: bytes) -> bytes:
        """Return the header with the same file key wrapped by the current root key; unchanged if it already is."""
        ...
