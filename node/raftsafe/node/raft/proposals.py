"""Queue proposed commands, admit them to the log if the volumes have room, and apply them once committed.

A REGULAR entry holds a command for the state machine. The outcome LOST means that the command may or may not be
applied. REFUSED and OVERLOADED mean that nothing changed.
"""

import itertools
import math
from collections.abc import Callable, Sequence
from typing import Any, Final

from raftsafe.node.raft.interfaces import REGULAR, StateMachine
from raftsafe.node.raft.membership import Membership, name_of
from raftsafe.node.raft.replication import Replication
from raftsafe.node.raft.state import APPLIED, DISK_BYTES_PER_ENTRY_BYTE, LOST, OVERLOADED, REFUSED, RaftState

# Starts the reason that a leader sends for a refusal for lack of room. The full members follow.
NO_ROOM_PREFIX: Final = "no room on "

MAX_PROPOSALS = 20_000
"""The most proposals that may wait for a batch. Further callers must retry."""
MAX_QUEUED_BYTES = 256 << 20
"""Bounds the queue's memory: while the followers' disks are full, nothing commits and callers keep retrying."""
MAX_BATCH_BYTES = 8 << 20
"""A batch is one WAL record, and encrypting 64 MiB blocks the event loop for 0.2 s. A single proposal may be larger."""


class Proposals:
    """The proposals whose callers are waiting for an outcome."""

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self.waiting: list[tuple[bytes, Any]] = []
        """(entry, token) of the proposals that are not in the log yet, in order of arrival."""
        self.waiting_bytes = 0
        """Invariant: the total size of the entries in `waiting`."""
        self.appended: dict[int, tuple[int, Any]] = {}
        """(term, token) by log index, for the proposals that are in the log but not applied yet."""

    def add(self, entry: bytes, token: Any) -> None:
        """Queue a proposal, or complete it as OVERLOADED if the queue is full."""
        if len(self.waiting) >= MAX_PROPOSALS or self.waiting_bytes >= MAX_QUEUED_BYTES:
            self._state.complete(token, OVERLOADED, "too many proposals")
        else:
            self.waiting.append((entry, token))
            self.waiting_bytes += len(entry)

    def append_batch(self) -> None:
        """Move waiting proposals to the log: as many as fit into MAX_BATCH_BYTES, and at least one."""
        batch = self.waiting
        self.waiting = []
        if self.waiting_bytes > MAX_BATCH_BYTES:
            sizes = itertools.accumulate(len(entry) for entry, _ in batch)
            # `sizes` has running totals, so the sum counts the proposals that fit.
            count = max(1, sum(size <= MAX_BATCH_BYTES for size in sizes))
            self.waiting = batch[count:]
            batch = batch[:count]
        self.waiting_bytes = sum(len(entry) for entry, _ in self.waiting)
        self.append(batch)

    def append(self, batch: Sequence[tuple[bytes, Any]]) -> None:
        """Append (entry, token) pairs to the log in the current term, and remember each token by its index."""
        log = self._state.log
        term = self._state.term
        first = log.last_index + 1
        log.extend([(entry, index, term) for index, (entry, _) in enumerate(batch, first)])
        for index, (_, token) in enumerate(batch, first):
            self.appended[index] = (term, token)

    # -- proposals that are not applied here ---------------------------------------------------------------------
    def mark_lost(self, first: int, last: float = math.inf) -> None:
        """Complete the proposals from index `first` to `last` as LOST: this member will not learn their results."""
        for index in [appended_at for appended_at in self.appended if first <= appended_at <= last]:
            self._state.complete(self.appended.pop(index)[1], LOST)

    def abandon(self) -> None:
        """Fail all proposals, because this member is no longer the leader.

        Those in the log are LOST, since another leader may still commit them. Those in the queue are REFUSED.
        """
        self.mark_lost(0)
        for _, token in self.waiting:
            self._state.complete(token, REFUSED, "not the leader")
        self.waiting = []
        self.waiting_bytes = 0


# -- admission -----------------------------------------------------------------------------------------------------


class Admission:
    """Refuses proposals on the leader while no majority of the volumes has room for them.

    Members report their room with each response. Without room, only essential commands enter the log: those that revoke
    access or free space. They are written into each volume's reserve (room.py).
    """

    def __init__(
        self, state: RaftState, membership: Membership, replication: Replication, proposals: Proposals
    ) -> None:
        self._state = state
        self._membership = membership
        self._replication = replication
        self._proposals = proposals
        self.essential: Callable[[bytes], bool] = lambda command: False
        """Returns whether a command is admitted even without room. The driver sets it."""

    def _room_by_voter(self) -> dict[str, float]:
        """Return the room of each voter that can take part in a commit: this member and the connected ones."""
        state = self._state
        progress = self._replication.progress
        rooms = {member: peer.room for member, peer in progress.items() if member in state.connected}
        rooms[state.member] = state.room
        return {member: rooms[member] for member in self._membership.config.voters if member in rooms}

    @property
    def room(self) -> float:
        """The room that a majority of the voters has; infinite if fewer than a majority are connected."""
        rooms = sorted(self._room_by_voter().values(), reverse=True)
        quorum = self._membership.config.quorum
        return rooms[quorum - 1] if len(rooms) >= quorum else math.inf

    def admit_waiting(self) -> bool:
        """Refuse the waiting proposals that there is no room for, and return whether a batch may be appended now."""
        state = self._state
        proposals = self._proposals
        room = self.room
        # Usually the entire next batch fits. An entry takes space twice: in the log, and in the next snapshot.
        if room > DISK_BYTES_PER_ENTRY_BYTE * min(proposals.waiting_bytes, MAX_BATCH_BYTES):
            return True
        if state.last_applied < state.commit_index:
            # Apply first: a waiting proposal may be the retry of one of those entries, and must get its original
            # result.
            return False
        rooms = self._room_by_voter()
        # Name the voters that limit the writes: those that have no more room than the majority has.
        reason = NO_ROOM_PREFIX + ", ".join(
            sorted(name_of(member) for member, voter_room in rooms.items() if voter_room <= max(room, 0))
        )
        admitted = []
        for entry, token in proposals.waiting:
            if room > 0 or self.essential(entry[1:]):
                admitted.append((entry, token))
                room -= DISK_BYTES_PER_ENTRY_BYTE * len(entry)
            else:
                state.complete(token, OVERLOADED, reason)
        proposals.waiting = admitted
        proposals.waiting_bytes = sum(len(entry) for entry, _ in admitted)
        return bool(admitted)


# One step applies a limited number of entries for a limited time, so that the event loop is not blocked. The clock is
# read after each large entry, which can take milliseconds, and after every few small ones, which take microseconds.
MAX_APPLY_ENTRIES = 2_000
MAX_APPLY_SECONDS = 0.01
LARGE_ENTRY_BYTES = 4 << 10
CLOCK_CHECK_ENTRIES = 16


def apply_committed(state: RaftState, machine: StateMachine, proposals: Proposals) -> None:
    """Apply a bounded number of committed entries to the state machine, and complete their proposals.

    Raises Fatal if the state machine raises, because its state may then be inconsistent.
    """
    last = state.last_applied
    apply = machine.apply
    appended = proposals.appended
    now = state.clock.now
    deadline = now() + MAX_APPLY_SECONDS
    index = last
    for data, index, term in state.log.slice(last + 1, min(state.commit_index - last, MAX_APPLY_ENTRIES)):
        result: bytes | int = index  # an entry that is not for the state machine has its index as the result
        if data[:1] == REGULAR:
            try:
                result = apply(index, data[1:])
            except Exception as error:
                raise state.fatal(f"the state machine failed at {index}: {type(error).__name__}") from error
        if appended and (proposal := appended.pop(index, None)) is not None:
            # `proposal` is (term, token). If the terms differ, another leader's entry has taken its index.
            state.complete(proposal[1], APPLIED if proposal[0] == term else LOST, result)
        # Stop at the deadline. The clock is read only after a large entry, and after every CLOCK_CHECK_ENTRIES entries.
        if (len(data) > LARGE_ENTRY_BYTES or not index % CLOCK_CHECK_ENTRIES) and now() > deadline:
            break
    state.last_applied = index
