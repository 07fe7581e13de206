"""Keep the Raft log in memory, with a queue of the operations that make it durable.

Every change takes effect in memory immediately, and is queued as an operation with a log sequence number (LSN). The
driver writes the operations in order, and reports the LSN up to which they are durable. A message that depends on an
operation is held until then (state.py:Outbox).

The base is a placeholder for the entry before the first one held: index 0 on a new disk, and later the last compacted
entry. It is at position 0 of `Log.entries`, so that list is never empty.

An entry is the tuple (data, index, term), so `entry[0]` is its data, `entry[1]` its index and `entry[2]` its term.
"""

import collections
import dataclasses
import itertools
import operator
from collections.abc import Sequence
from typing import Any

from raftsafe.model.errors import Fatal
from raftsafe.node.raft.interfaces import LogEntry, SnapshotMeta

# The kinds of operations in the WAL. An operation is a tuple that starts with its kind.
ADD = 6  # (ADD, first index, term, [data, ...]): consecutive entries of one term
ADD_ONE = 1  # (ADD_ONE, index, term, data): written only by earlier releases
CUT = 2  # (CUT, index, term of the previous entry): removes the entries from index on
HARD = 3  # (HARD, term, vote or None)
COMMIT = 4  # (COMMIT, index): a lower bound of the commit index, limited to the end of the log on replay
RESET = 5  # (RESET, index, term): a snapshot replaced everything; the log restarts after index
Op = tuple[Any, ...]
_TERM = operator.itemgetter(2)
REWRITE_ENTRIES_PER_OP = 16
"""Entries per operation when the log is rewritten. Packing so few does not starve the event loop, and they take at most
48 MiB.
"""
MAX_TERM_STARTS = 100
"""How many terms of compacted entries are remembered. Their list fits into one block of the disk."""


def last_added(op: Op) -> int:
    """Return the index of the last entry that an operation adds, or 0 if it adds none."""
    if op[0] == ADD:
        # The operation is (ADD, first index, term, list of data).
        return int(op[1]) + len(op[3]) - 1
    return int(op[1]) if op[0] == ADD_ONE else 0


def _add_ops(entries: Sequence[LogEntry]) -> list[Op]:
    """Return the ADD operations for consecutive entries, one for each term."""
    ops: list[Op] = []
    for term, same_term in itertools.groupby(entries, _TERM):
        term_entries = list(same_term)
        ops.append((ADD, term_entries[0][1], term, [command for command, _, _ in term_entries]))
    return ops


@dataclasses.dataclass(slots=True)
class _Batch:
    """A batch of operations that is being written."""

    lsn: int
    last_index: int
    """The entries up to this index are durable once the batch is. A truncation of the log lowers it."""


class Log:
    """The entries in memory, and their pending disk operations. It is not thread-safe."""

    def __init__(self) -> None:
        self.entries: list[LogEntry] = [(b"", 0, 0)]
        """The base, followed by the entries. Invariant: the indexes are consecutive."""
        self.term_starts: tuple[tuple[int, int], ...] = ()
        """(term, first index) of the newest terms that began among compacted entries. origin.py stores them."""
        self.term = 0
        """The current term, as it is stored on disk."""
        self.vote: str | None = None
        """The member that got this member's vote in `term`, or None."""
        self.commit_hint = 0
        """A committed index that is stored lazily, so that a restart can apply entries without a leader."""
        self.bytes = 0
        """Invariant: the total size of the data in `entries`."""
        self.appended_bytes = 0
        """The total size of all entries appended since the process started. It never decreases."""
        self._ops: list[Op] = []
        """The operations that the driver has not taken yet."""
        self.lsn = 0
        """The LSN of the newest operation. It never decreases."""
        self.durable_lsn = 0
        """All operations up to this LSN are durable. Invariant: durable_lsn <= lsn."""
        self.hard_lsn = 0
        """The term and the vote are durable once this LSN is. Invariant: hard_lsn <= lsn."""
        self.durable_index = 0
        """The entries up to this index are durable. Invariant: it never covers an entry that was truncated."""
        self._batches: collections.deque[_Batch] = collections.deque()
        """The batches that are being written, oldest first."""
        self._hint_written = 0
        """The commit hint that was last handed to the disk."""
        self.disk_busy_since: float | None = None
        """When the batch that is being written was handed to the disk; None while the disk is idle."""
        self._rewrite_lsn = 0
        """After a loss of data, the disk is complete again once this LSN is durable."""

    # -- queries -------------------------------------------------------------------------------------------------
    @property
    def base_index(self) -> int:
        return self.entries[0][1]

    @property
    def base_term(self) -> int:
        return self.entries[0][2]

    @property
    def last_index(self) -> int:
        return self.entries[-1][1]

    @property
    def last_term(self) -> int:
        return self.entries[-1][2]

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry or base at `index`, or None if the log does not hold that index."""
        position = index - self.entries[0][1]
        return self.entries[position][2] if 0 <= position < len(self.entries) else None

    def contradicts(self, index: int, term: int) -> bool:
        """Return whether the entry at `index`, which is at most the last index, cannot have this term."""
        if index >= self.base_index:
            return term != self.term_at(index)
        # A compacted entry comes before the start of a term exactly if its own term is lower.
        return term > self.base_term or any((index < first) != (term < later) for later, first in self.term_starts)

    def slice(self, first: int, count: int) -> list[LogEntry]:
        """Return up to `count` entries from index `first`, which must be above the base."""
        position = first - self.entries[0][1]
        return self.entries[position : position + count]

    def bytes_after(self, index: int) -> int:
        """Return the total size of the entries after `index`."""
        return sum(len(entry[0]) for entry in self.entries[max(0, index - self.base_index) + 1 :])

    # -- changes -------------------------------------------------------------------------------------------------
    def _queue(self, op: Op) -> None:
        self.lsn += 1
        self._ops.append(op)

    def touch(self) -> None:
        """Queue an operation that changes nothing, to force a write to the disk."""
        self._queue((COMMIT, 0))

    def add(self, command: bytes, index: int, term: int) -> None:
        self.extend([(command, index, term)])

    def set_term(self, term: int, vote: str | None) -> None:
        """Set the term and the vote (Raft's hard state), and queue their write."""
        self.term = term
        self.vote = vote
        self._queue((HARD, term, vote))
        self.hard_lsn = self.lsn

    def extend(self, entries: Sequence[LogEntry]) -> None:
        """Append one or more entries. Raises Fatal unless their indexes continue the log."""
        first_index = entries[0][1]
        last_index = self.last_index
        if first_index != last_index + 1 or entries[-1][1] != last_index + len(entries):
            raise Fatal(f"log gap: {len(entries)} entries from {first_index} to {entries[-1][1]} after {last_index}")
        ops = _add_ops(entries)
        # Each operation is (ADD, first index, term, list of data).
        size = sum(len(command) for op in ops for command in op[3])
        # Change the log last: a malformed entry raises above, and must not stay in memory without being written.
        self.entries += entries
        self.bytes += size
        self.appended_bytes += size
        for op in ops:
            self._queue(op)

    def cut_from(self, index: int) -> None:
        """Remove the entries from `index` on, because they conflict with those of a newer leader.

        The removed entries no longer count as durable, even when a batch that contains them finishes later.
        """
        position = index - self.base_index
        if position <= 0:
            raise Fatal(f"cannot truncate the log at {index}, at or below its base {self.base_index}")
        self.bytes -= sum(len(entry[0]) for entry in self.entries[position:])
        del self.entries[position:]
        self.durable_index = min(self.durable_index, index - 1)
        for batch in self._batches:
            batch.last_index = min(batch.last_index, index - 1)
        self._queue((CUT, index, self.last_term))

    def compact_to(self, index: int) -> None:
        """Drop the entries up to `index`, which becomes the base. A durable snapshot must cover them."""
        position = index - self.base_index
        if position <= 0:
            return
        self.bytes -= sum(len(entry[0]) for entry in self.entries[1 : position + 1])
        pairs = itertools.pairwise(self.entries[: position + 1])
        starts = {(entry[2], entry[1]) for before, entry in pairs if entry[2] != before[2]}
        self.term_starts = tuple(sorted(starts.union(self.term_starts))[-MAX_TERM_STARTS:])
        _, base, term = self.entries[position]
        self.entries[: position + 1] = [(b"", base, term)]

    def reset(self, index: int, term: int) -> None:
        """Drop all entries, and restart the log after a snapshot that ends at `index` and `term`."""
        self.entries = [(b"", index, term)]
        self.bytes = 0
        self.durable_index = 0
        for batch in self._batches:
            batch.last_index = 0
        self._queue((RESET, index, term))

    def replay(self, op: Op) -> None:
        """Apply one operation that was read from the disk. Raises Fatal on a gap or an unknown operation."""
        kind = op[0]
        if kind in (ADD, ADD_ONE):
            _, index, term, data = op
            if index != self.last_index + 1:
                raise Fatal(f"the WAL has entry {index} after {self.last_index}: entries are missing")
            commands = data if kind == ADD else (data,)
            self.entries += [(command, entry_index, term) for entry_index, command in enumerate(commands, index)]
            self.bytes += sum(map(len, commands))
        elif kind == CUT:
            # The operation is (CUT, first removed index, term of the previous entry).
            position = op[1] - self.base_index
            self.bytes -= sum(len(entry[0]) for entry in self.entries[max(1, position) :])
            del self.entries[max(1, position) :]
            if position <= 0:
                # The oldest remaining segment starts within entries that were later truncated, so the base moves down.
                self.entries = [(b"", op[1] - 1, op[2])]
        elif kind == HARD:
            # The operation is (HARD, term, vote).
            self.term = op[1]
            self.vote = op[2]
        elif kind == COMMIT:
            self.commit_hint = max(self.commit_hint, op[1])
        elif kind == RESET:
            # The operation is (RESET, index, term) of a snapshot's last entry, which is committed.
            self.entries = [(b"", op[1], op[2])]
            self.bytes = 0
            self.commit_hint = max(self.commit_hint, op[1])
        else:
            raise Fatal(f"the WAL has an operation of unknown kind {kind}: written by a newer version?")

    def replayed(self) -> None:
        """Finish the replay: mark all entries as durable, and limit the commit hint to the end of the log."""
        self.durable_index = self.last_index
        self.commit_hint = self._hint_written = min(self.commit_hint, self.last_index)

    def align(self, newest: SnapshotMeta | None) -> None:
        """Restart the log after the newest snapshot, unless the log contains that snapshot's last entry.

        After a snapshot is installed, possibly just before a crash, the log may be older or from another leader.
        """
        if newest is None or self.base_index > newest.index:
            return  # RaftState detects a gap, and refuses to start
        if self.term_at(newest.index) != newest.term:
            self.reset(newest.index, newest.term)

    # -- durability ----------------------------------------------------------------------------------------------
    @property
    def pending(self) -> bool:
        """Whether there are operations that the driver has not taken yet."""
        return bool(self._ops)

    @property
    def hint_pending(self) -> bool:
        """Whether `commit_hint`, the commit index that is stored for a restart, has advanced since it was last handed
        to the disk.
        """
        return self.commit_hint > self._hint_written

    def take_ops(self, now: float) -> tuple[list[Op], int]:
        """Remove and return the operations for the next record, with the LSN to report once they are durable."""
        ops = self._ops
        self._ops = []
        if self.hint_pending:
            self._hint_written = min(self.commit_hint, self.last_index)
            ops.append((COMMIT, self._hint_written))
        self._batches.append(_Batch(self.lsn, self.last_index))
        self.disk_busy_since = now
        return ops, self.lsn

    def made_durable(self, lsn: int) -> None:
        """Record that all operations up to `lsn` are on disk."""
        while self._batches and self._batches[0].lsn <= lsn:
            self.durable_index = max(self.durable_index, self._batches.popleft().last_index)
        self.durable_lsn = max(self.durable_lsn, lsn)
        self.disk_busy_since = None

    # -- rewriting after a loss of data --------------------------------------------------------------------------
    @property
    def needs_rewrite(self) -> bool:
        """Whether the disk has lost log data that has not been rewritten yet."""
        return self.durable_lsn < self._rewrite_lsn

    def mark_disk_lost(self) -> None:
        """Treat the entries, the term and the vote as not durable, so that messages wait until they are rewritten.

        The rewrite gets an LSN of its own, which only the batch from `take_all` can make durable.
        """
        self._batches.clear()
        self.durable_index = 0
        self.lsn += 1
        self._rewrite_lsn = self.hard_lsn = self.lsn

    def take_all(self, now: float) -> tuple[list[Op], int]:
        """Return operations that rebuild the entire log on an empty disk, with their LSN, like `take_ops`.

        Each operation is small enough for one record.
        """
        self._ops = [(HARD, self.term, self.vote), (RESET, self.base_index, self.base_term)]
        for first in range(1, len(self.entries), REWRITE_ENTRIES_PER_OP):
            self._ops += _add_ops(self.entries[first : first + REWRITE_ENTRIES_PER_OP])
        self._hint_written = 0
        return self.take_ops(now)
