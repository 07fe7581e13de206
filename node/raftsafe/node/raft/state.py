"""Hold the state that all parts of the Raft core share, and the messages that wait for the disk.

Role, term, vote and indexes are inherited from pysyncobj (pinned.py).
"""

import dataclasses
import math
from typing import Any

from raftsafe.model.errors import Fatal
from raftsafe.node.base.clock import Clock
from raftsafe.node.raft.interfaces import Message, SnapshotFiles, SnapshotMeta, Timing
from raftsafe.node.raft.log import Log, Op
from raftsafe.node.raft.pinned import LEADER, Variables
from raftsafe.node.raft.wal_format import REMEDY

# The outcomes of a request to the core. These strings are also sent to other nodes.
APPLIED = "applied"  # value: the state machine's result
READ = "read"  # value: the index to wait for before reading
LOST = "lost"  # the outcome is unknown: retry with the same request ID
REFUSED = "refused"  # nothing changed; value: the reason
OVERLOADED = "crowded"  # nothing changed, and an immediate retry would add to the load
Completion = tuple[Any, str, Any]
"""A finished request: (token, outcome, value)."""
DISK_BYTES_PER_ENTRY_BYTE = 2
"""Each byte of an entry is stored twice: in the log, and in the next snapshot."""


class Diverged(Exception):
    """The leader's log contradicts an entry that this member has committed (restores.py)."""


@dataclasses.dataclass
class Ready:
    """The work that the driver must do after a step of the core."""

    ops: list[Op]
    """Log operations to make durable, in order."""
    lsn: int
    """The LSN to pass to `Core.durable` once `ops` are durable."""
    messages: list[tuple[str, Message]]
    """(member, message) pairs that may be sent immediately."""
    capture: SnapshotMeta | None
    """If set, take a snapshot of the state machine as it is now."""
    install: SnapshotMeta | None
    """If set, this received snapshot is complete: verify and load it."""
    rewrites_log: bool
    """Whether `ops` are the entire log, and replace whatever is left of it on disk."""
    closes_segment: bool
    """Whether to close the current log segment after `ops`."""
    erase: bool
    """Whether to delete the segments that were closed that way, and all snapshots except the newest."""
    discard: bool = False
    """Whether to delete the log and all snapshots, to make space for writing them again (reclaim.py)."""


class Outbox:
    """Holds outgoing messages until the state that they report is durable.

    **No message of a term is sent before the term and the vote in it are durable.** An acknowledgement also waits for
    the entries that it covers. Only `send_now` is exempt.
    """

    def __init__(self, log: Log) -> None:
        self._log = log
        self._sendable: list[tuple[str, Message]] = []
        """(member, message) pairs that may be sent now."""
        self.held: list[tuple[int, str, Message]] = []
        """(LSN to wait for, member, message), sorted by LSN, so that a completed write releases a prefix."""

    def send(self, to: str, message: Message, after: int = 0) -> None:
        """Queue a message, to be released once the term, the vote and all operations up to LSN `after` are durable."""
        log = self._log
        after = max(after, log.hard_lsn)
        if after <= log.durable_lsn:
            self._sendable.append((to, message))
            return
        held = self.held
        if after == log.hard_lsn:
            # A message that waits only for the term is held for as long as the disk is full, which can be days. Keep
            # only the newest message of each type for each member.
            kind = message["type"]
            held[:] = [item for item in held if (item[0], item[1], item[2]["type"]) != (after, to, kind)]
        position = len(held)
        while position and held[position - 1][0] > after:
            position -= 1
        held.insert(position, (after, to, message))

    def send_now(self, to: str, message: Message) -> None:
        """Queue a message without waiting for the disk. It must count toward no election, commit or read."""
        self._sendable.append((to, message))

    def take(self) -> list[tuple[str, Message]]:
        """Remove and return the messages that may be sent now.

        If several append responses to one peer are released together, only the newest is sent: it covers the others.
        """
        durable = self._log.durable_lsn
        # Each held item is (LSN, recipient, message), in the order of the LSNs that they wait for.
        if self.held and self.held[0][0] <= durable:
            released = [item for item in self.held if item[0] <= durable]
            self.held = self.held[len(released) :]
            # The position of the last append response for each recipient and term.
            newest = {
                (to, response["term"]): position
                for position, (_, to, response) in enumerate(released)
                if response["type"] == "append_response"
            }
            for position, (_, to, message) in enumerate(released):
                if message["type"] != "append_response" or newest[to, message["term"]] == position:
                    self._sendable.append((to, message))
        sendable = self._sendable
        self._sendable = []
        return sendable

    def drop_acknowledgements(self) -> None:
        """Discard the held append responses, which are obsolete after a change of term or vote."""
        # Each held item is (LSN, member, message).
        self.held = [held for held in self.held if held[2]["type"] != "append_response"]

    def drop(self) -> None:
        """Discard all unsent messages, because the disk has lost the state that they report.

        To the peers, this looks like packet loss.
        """
        self.held = []
        self._sendable = []


class RaftState(Variables):
    """The shared state of one member. Members are identified by strings of the form "<pod name>.<disk ID>"."""

    def __init__(self, member: str, log: Log, snapshots: SnapshotFiles, clock: Clock, timing: Timing) -> None:
        """Restore the state from the log and the newest snapshot, which the state machine must already have loaded.

        Raises Fatal if entries are missing between the two.
        """
        self.member = member
        self.log = log
        self.snapshots = snapshots
        self.clock = clock
        self.timing = timing
        self.leader: str | None = None
        """The leader of the current term, or None if this member knows of none."""
        self.connected: set[str] = set()
        """The peers that have an open connection to this member."""
        self.outbox = Outbox(log)
        self.completions: list[Completion] = []
        """Finished requests that the driver has not collected yet."""
        self.disk_unwritable = False
        """Whether the driver's last check found that the disk cannot be written."""
        self.room_measurement: tuple[float, int] = (math.inf, 0)
        """The driver's last measurement: (room in bytes, the value of `log.appended_bytes` that it includes)."""
        super().__init__(member, log, lambda: clock.uniform(timing.election_min, timing.election_max))
        latest = snapshots.latest()
        covered = latest.index if latest is not None else 0
        if log.base_index > covered:
            raise Fatal(
                f"the log of {member} starts after index {log.base_index}, and no snapshot covers the entries up to it",
                hint=REMEDY,
            )
        self.last_applied = covered
        # The commit hint is the commit index that was last stored on disk.
        self.commit_index = max(covered, log.commit_hint)
        self.noop_index = 0

    # -- queries -------------------------------------------------------------------------------------------------
    @property
    def leading(self) -> bool:
        return self.role == LEADER

    @property
    def disk_ok(self) -> bool:
        """Whether the disk is writable, has lost no data, and has no write pending beyond `timing.disk_stall`."""
        if self.disk_unwritable or self.log.needs_rewrite:
            return False
        since = self.log.disk_busy_since
        return since is None or self.clock.now() - since <= self.timing.disk_stall

    @property
    def room(self) -> float:
        """The estimated bytes that ordinary writes may still use on this volume; infinite until measured."""
        room, included_bytes = self.room_measurement
        return room - DISK_BYTES_PER_ENTRY_BYTE * (self.log.appended_bytes - included_bytes)

    def add_room_report(self, response: Message) -> Message:
        """Add this volume's room to a response for the leader."""
        if self.room_measurement[0] < math.inf:
            response["room"] = self.room
        return response

    # -- changes -------------------------------------------------------------------------------------------------
    def enter_term(self, term: int, vote: str | None) -> None:
        """Set the term and the vote, and queue their write. Later messages wait until they are durable."""
        self.term = term
        self.voted_for = vote
        self.log.set_term(term, vote)
        self.outbox.drop_acknowledgements()

    def commit(self, index: int) -> None:
        """Raise the commit index to `index`. The commit index never decreases."""
        if index > self.commit_index:
            self.commit_index = index
            self.log.commit_hint = index

    def complete(self, token: Any, outcome: str, value: Any = None) -> None:
        """Record the outcome of a request, for the driver to deliver. A request without a token has no caller."""
        if token is not None:
            self.completions.append((token, outcome, value))

    def check_leader_entry(self, index: int, term: int) -> None:
        """Raise Diverged if an entry of the leader's log contradicts what this member has committed.

        Raft rules that out, unless a member went back to an older copy of its volume.
        """
        log = self.log
        # A crash can keep a snapshot but lose its term. A deposed leader may then still pass as current.
        if index > self.commit_index or self.term < log.base_term:
            return
        if log.contradicts(index, term):
            raise Diverged

    def fatal(self, reason: str) -> Fatal:
        """Build the error for a violated invariant, with this member's ID, term and commit index."""
        return Fatal(f"{self.member} term {self.term} commit {self.commit_index}: {reason}")
