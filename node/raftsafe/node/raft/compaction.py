"""Decide when to take a snapshot, which log entries to drop afterward, and how to rewrite lost files.

The driver writes the files: it collects each request with `take_request`, and reports the result.

A peer's `match` is the last index that it has acknowledged.

A snapshot is due after SAFE_SNAPSHOT_BYTES of log, or after half the last snapshot's size if that is larger. upkeep.py
also requests one when the room on the volume is less than the log's size.
"""

import itertools

from raftsafe.node.raft.interfaces import SnapshotMeta
from raftsafe.node.raft.membership import Membership
from raftsafe.node.raft.replication import Replication
from raftsafe.node.raft.snapshot_transfer import SnapshotReceiver
from raftsafe.node.raft.state import RaftState

TRAILING_ENTRIES = 1_000
"""Entries to keep behind a snapshot, so that a briefly disconnected member can catch up from the log."""
CATCH_UP_FACTOR = 4
"""The factor by which compaction or erasure may exceed its limit while a connected member still needs the entries.

By default the log may grow by another 192 MiB, which leaves time to transfer 1 GiB at a write rate of a few MiB/s.
"""
MAX_LOG_BYTES = 768 << 20
"""The log size at which a snapshot no longer waits for a member. The log shares memory with up to 1 GiB of state."""
QUIET_SECONDS = 600.0
QUIET_DIVISOR = 16
"""After QUIET_SECONDS without a snapshot, a log that is this many times smaller triggers one. Otherwise a store with
few writes would hold months of them in memory.
"""


class Compaction:
    """Requests snapshots as the log grows, and drops the entries that they cover."""

    def __init__(self, state: RaftState, membership: Membership, replication: Replication) -> None:
        self._state = state
        self._membership = membership
        self._replication = replication
        self.snapshot_bytes = 64 << 20
        """The log size that triggers a snapshot. The driver sets it."""
        self.running = False
        """Whether a snapshot was requested, and has neither been saved nor failed."""
        self._due = False
        """Whether the driver has yet to collect that request. Invariant: it implies `running`."""
        self._quiet_at = state.clock.now() + QUIET_SECONDS
        """From when the smaller log size applies, in monotonic seconds."""

    def tick(self) -> None:
        """Request a snapshot when the log has grown enough."""
        state = self._state
        latest = self._state.snapshots.latest()
        if self.running or state.last_applied == (latest.index if latest is not None else 0):
            return
        # Wait for at least half a snapshot's size, or large secrets would keep the disk busy all the time.
        log_bytes = state.log.bytes
        half_snapshot = latest.size // 2 if latest is not None else 0
        if log_bytes < max(self.snapshot_bytes // QUIET_DIVISOR, half_snapshot):
            return
        limit = max(self.snapshot_bytes, half_snapshot)
        if (log_bytes >= limit or state.clock.now() >= self._quiet_at) and (
            log_bytes >= min(limit * CATCH_UP_FACTOR, MAX_LOG_BYTES) or not self._member_is_catching_up()
        ):
            self.request()

    def _member_is_catching_up(self) -> bool:
        """Return whether this leader has a connected member that needs entries which a snapshot would drop.

        That member would have to start over from the snapshot, and under load it would never catch up.
        """
        state = self._state
        progress = self._replication.progress
        behind = {member for member, peer in progress.items() if peer.match < state.last_applied - TRAILING_ENTRIES}
        return state.leading and not behind.isdisjoint(state.connected)

    def request(self) -> None:
        """Request a snapshot in the next step, unless one is already in progress."""
        if not self.running:
            self.running = self._due = True
            self._quiet_at = self._state.clock.now() + QUIET_SECONDS

    def take_request(self) -> SnapshotMeta | None:
        """Return the metadata for the snapshot to take now, or None if none is requested.

        The index is chosen only now, because more entries may have been applied since the request.
        """
        if not self._due:
            return None
        self._due = False
        index = self._state.last_applied
        term = self._state.log.term_at(index)
        assert term is not None
        # The size and the digest are filled in when the file is written.
        return SnapshotMeta(index, term, self._membership.at(index).packed(), 0, b"")

    def saved(self, meta: SnapshotMeta, trail: int) -> None:
        """Drop the entries that a saved snapshot covers, except the last `trail`, which let members catch up."""
        self.running = False
        log = self._state.log
        # Limit the kept entries to half of `snapshot_bytes`. Otherwise large entries could trigger a snapshot on every
        # write, and each snapshot would be replaced before a member had received it.
        first = max(log.base_index, meta.index - trail) + 1
        newest_first = reversed(log.slice(first, max(0, meta.index + 1 - first)))
        sizes = itertools.accumulate(len(data) for data, _, _ in newest_first)
        # `sizes` has running totals, so the sum counts how many of the newest entries fit within the limit.
        new_base = meta.index - sum(size <= self.snapshot_bytes // 2 for size in sizes)
        self.drop_entries(new_base)

    def failed(self) -> None:
        """Allow the next request after a snapshot could not be written."""
        self.running = False

    def drop_entries(self, index: int) -> None:
        """Drop the entries up to `index` from memory. A durable snapshot must cover them."""
        self._state.log.compact_to(index)
        self._membership.trim(index)


# -- rewriting lost or damaged files -------------------------------------------------------------------------------
class DiskRewrite:
    """Rewrites lost or damaged files from memory, where a running member still has all of its data.

    The member first stops voting and acknowledging. It then writes a snapshot, and then, atomically, the log with its
    term, vote and ID. A crash in between leaves either a complete disk, or one without an ID, which joins as a new
    member. It never leaves an ID with missing data. A damaged segment needs only a new log, and a damaged snapshot only
    a new snapshot.
    """

    def __init__(self, state: RaftState, compaction: Compaction, receiver: SnapshotReceiver) -> None:
        self._state = state
        self._compaction = compaction
        self._receiver = receiver
        self.snapshot_ready = False
        """Whether the snapshot is durable or not needed, so that the log may be rewritten."""
        self._snapshot_requested = False
        """Whether this rewrite has requested its snapshot, or needs none."""
        self.snapshot_damaged = False
        """Whether the newest snapshot is damaged. This is cleared when another one is durable."""

    def begin(self, *, snapshot: bool = True) -> None:
        """Start a rewrite, or restart the one in progress. If `snapshot` is False, only the log is rewritten."""
        self._state.log.mark_disk_lost()
        self._state.outbox.drop()
        self.snapshot_ready = self._snapshot_requested = not snapshot

    def tick(self) -> None:
        """Request the snapshot once the disk is writable.

        A snapshot that was already in progress does not count, because it may have been lost with the other files.

        No snapshot is requested while one from the leader is being installed.
        """
        state = self._state
        compaction = self._compaction
        # A damaged snapshot is repaired by writing a new one.
        if self.snapshot_damaged and not state.disk_unwritable and self._receiver.installing is None:
            compaction.request()
        # The rest is for a log that must be written again, which needs a durable snapshot first.
        if not state.log.needs_rewrite or state.disk_unwritable or self._snapshot_requested:
            return
        # If nothing has been applied, there is no state to save, and the log alone is enough.
        if state.last_applied == 0:
            self.snapshot_ready = True
        elif not compaction.running and self._receiver.installing is None:
            compaction.request()
            self._snapshot_requested = True

    def replace_snapshot(self) -> None:
        """Request snapshots until one is durable, because the newest one is damaged."""
        self.snapshot_damaged = True

    def snapshot_saved(self) -> None:
        """Allow the log to be rewritten, if the saved snapshot is the one that this rewrite requested."""
        self.snapshot_ready = self._snapshot_requested
        self.snapshot_damaged = False

    def snapshot_failed(self) -> None:
        """Let the next tick request the snapshot again, if it is still needed."""
        # The request stays marked as made only if the rewrite already has its snapshot, or needs none.
        self._snapshot_requested = self.snapshot_ready
