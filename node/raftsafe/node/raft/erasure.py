"""Decide when and in which order to remove from the disk the data that the state machine has erased.

Erased data, such as a purged secret, remains in the log and in older snapshots. An erasure round closes the newest log
segment, takes a snapshot that covers all closed segments, and then deletes those segments and all other snapshots. A
crash during a round loses nothing. The next start runs another round, because a loaded state counts as having an
erasure at its index.

A round also frees space on the volume: it leaves one snapshot and an empty log.

`machine.erased` is the log index of the last command that erased data. An LSN is the sequence number of a disk
operation.

In a large store, a round can start up to ten minutes late. The leader also waits up to four minutes for a member that
is catching up. A node that is down or partitioned starts after it rejoins.
"""

import dataclasses
import math

from raftsafe.node.raft.compaction import CATCH_UP_FACTOR, Compaction
from raftsafe.node.raft.interfaces import StateMachine
from raftsafe.node.raft.replication import Replication
from raftsafe.node.raft.state import RaftState

PAUSE_FACTOR = 10
"""The pause after a round lasts at least this many times as long as its snapshot took, up to this many normal pauses.

Otherwise a steady stream of purges would keep the disk of a large store busy.
"""


@dataclasses.dataclass
class ErasureRound:
    index: int
    """The round removes the data that was erased up to this log index."""
    closed: tuple[int, int] | None = None
    """(LSN, last index) at the end of the closed segments; None until the driver is asked to close them."""
    snapshot_at: float | None = None
    """When the round last requested a snapshot; None if it has not."""
    erased_at_snapshot: int = 0
    """The index of the newest erasure at the time of that request."""


class Erasure:
    """Schedules the erasure rounds, and advances the one in progress."""

    def __init__(
        self, state: RaftState, machine: StateMachine, compaction: Compaction, replication: Replication
    ) -> None:
        self._state = state
        self._machine = machine
        self._compaction = compaction
        self._replication = replication
        self.done = 0
        """Invariant: no file contains data that was erased up to this index. It never decreases."""
        self.pause = 60.0
        """Seconds between two rounds, and before the first one. The driver sets it."""
        self.short_of_space = False
        """Whether the volume needs the space that a round would free. The driver sets it, and a round clears it."""
        self._round: ErasureRound | None = None
        self._urgent_index = 0
        """Erasures up to this index do not wait for the pause."""
        # When the last round ended, and how long its snapshot took. Together they determine when the pause ends.
        self._ended_at = state.clock.now()
        self._snapshot_seconds = 0.0
        self._waiting_since = math.inf
        """Since when a due round has waited for a member to catch up; infinite if none is waiting."""
        self._due = False
        """Whether the driver has yet to collect the request to delete the files."""
        self._removing = False
        """Whether that deletion was requested, and the driver has not reported its result."""

    @property
    def pending(self) -> bool:
        """Whether files may still contain erased data."""
        return self._machine.erased > self.done

    def expedite(self, index: int) -> None:
        """Remove the data that was erased up to `index` without waiting for the pause."""
        self._urgent_index = max(self._urgent_index, index)

    def tick(self) -> None:
        """Start a round if one is due, or advance the current one. Do nothing while the disk is unusable."""
        state = self._state
        if (
            not (self.pending or self.short_of_space or self._round)
            or self._removing
            or state.log.needs_rewrite
            or state.disk_unwritable
        ):
            return
        if self._round is not None:
            self._advance_round(self._round)
        elif self._may_begin():
            self._round = ErasureRound(self._machine.erased)
            self._waiting_since = math.inf
            # A segment is closed only after a write, so force one.
            state.log.touch()

    def _may_begin(self) -> bool:
        """Return whether a round may start now.

        A volume that is short of space waits for nothing. Otherwise the pause must be over or skipped, and a leader
        waits a limited time for members that still need the entries.
        """
        now = self._state.clock.now()
        pause = self.pause
        if self.short_of_space:
            return True
        # Wait for the pause, unless `expedite` asked for data that is still on disk. A slow snapshot lengthens the
        # pause.
        if self._urgent_index <= self.done and now < self._ended_at + max(
            pause, min(self._snapshot_seconds, pause) * PAUSE_FACTOR
        ):
            return False
        self._waiting_since = min(self._waiting_since, now)
        return not self._member_needs(self._machine.erased) or now >= self._waiting_since + pause * CATCH_UP_FACTOR

    def _member_needs(self, index: int) -> bool:
        """Return whether a connected member has yet to be sent entry `index`, and would need a snapshot without it.

        A member without room does not count: the smaller snapshot may be its only way to catch up.
        """
        state = self._state
        progress = self._replication.progress
        return state.leading and any(
            peer.next <= index and peer.room > 0 for member, peer in progress.items() if member in state.connected
        )

    def _advance_round(self, current: ErasureRound) -> None:
        """Advance a round once its segments are closed: request a snapshot that covers them, and then their
        deletion.
        """
        state = self._state
        now = self._state.clock.now()
        # Wait until the write that closes the segments is durable, and until no snapshot is in progress.
        if current.closed is None:
            return
        closing_lsn, last_closed_index = current.closed
        if state.log.durable_lsn < closing_lsn or self._compaction.running:
            return
        snapshot = state.snapshots.latest()
        # If a snapshot covers the closed segments, they can be deleted. Otherwise one has to be taken first.
        if snapshot is not None and snapshot.index >= last_closed_index:
            if current.index > snapshot.index:
                raise state.fatal(
                    f"the state machine records an erasure at index {current.index}, beyond the end of the log"
                )
            self._snapshot_seconds = 0.0 if current.snapshot_at is None else now - current.snapshot_at
            # Drop the entries from memory too, or they could be sent to a new member, or be written again after a loss.
            self._compaction.drop_entries(current.index)
            self._due = self._removing = True
        elif state.log.last_index < last_closed_index:
            self._round = None  # a new leader truncated the log, so a snapshot may never reach that index
        elif state.last_applied >= last_closed_index and self._may_snapshot(current):
            current.snapshot_at = now
            current.erased_at_snapshot = self._machine.erased
            self._compaction.request()

    def _may_snapshot(self, current: ErasureRound) -> bool:
        """Return whether the round may request a snapshot.

        A failed snapshot is retried after the pause, or earlier if another purge may have made it small enough to fit.
        """
        if current.snapshot_at is None or self._machine.erased > current.erased_at_snapshot:
            return True
        return self._state.clock.now() >= current.snapshot_at + self.pause

    def closes_segment(self, lsn: int) -> bool:
        """Return whether to close the segment after the batch that ends at `lsn`, and if so, record where it ends."""
        if self._round is None or self._round.closed is not None:
            return False
        self._round.closed = lsn, self._state.log.last_index
        return True

    def take_request(self) -> bool:
        """Return whether the driver must now delete the closed segments and all snapshots except the newest."""
        due = self._due
        self._due = False
        return due

    def removed(self, *, completely: bool) -> None:
        """End the round after the driver has deleted the files. Unless it deleted them `completely`, another
        follows.
        """
        if completely and self._round is not None:
            self.done = self._round.index
        self._round = None
        self._removing = False
        self._ended_at = self._state.clock.now()
        self.short_of_space = False

    def abandon(self) -> None:
        """Cancel the round, because files were lost and the entire log will be rewritten from memory."""
        self._round = None
