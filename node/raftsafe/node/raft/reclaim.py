"""Decide when a member whose volume is full may delete its own files, to write them again without what was purged.

A purge frees space through a new snapshot, which is normally written beside the old files. Without space for that, the
old files must go first. The member then continues as after a loss of files (compaction.py:DiskRewrite), so a crash
makes it a new member.

**The files are deleted only after the other members have committed an entry without this one.** To find that out, the
member pauses: it writes nothing, and so acknowledges no entry after its mark, the highest index that it knows of. Once
a later entry is committed, a majority of the voters has every earlier write on other disks. The pause lasts until the
files are gone, and the member acknowledges nothing until they are rewritten. A second member can therefore follow only
if there is a majority without both.

That commit must be recent, or the others may have lost a disk since. So a pause begins only just after a leader has
reported its commit index, and a report that is read after the pause's deadline does not count.

A member that cannot write receives only one window of entries, which may end before the purge. It then takes the
leader's snapshot instead of its own state.

A leader hands over before it pauses. The member that leads during the pause appends an empty entry, so that there is
one to commit.
"""

import math
from typing import NamedTuple

from raftsafe.node.raft.follower import Follower
from raftsafe.node.raft.handover import Handover
from raftsafe.node.raft.interfaces import NOOP, Message
from raftsafe.node.raft.membership import Membership
from raftsafe.node.raft.replication import Replication
from raftsafe.node.raft.snapshot_transfer import SnapshotReceiver
from raftsafe.node.raft.state import RaftState

_DELAY_SECONDS = (6.0, 9.0)
"""The range of the wait before each pause. A failed snapshot is retried sooner, and members rarely pause at once."""
_PAUSE_SECONDS = 1.0
"""The longest pause, unless the election timeout is longer. If the majority needs this member, writes wait so long."""


class Shortage(NamedTuple):
    """What fails for lack of space, according to the driver's last measurement of the volume."""

    cannot_log: bool = False
    cannot_save: bool = False
    """Whether this member's own snapshot fails."""
    cannot_receive: bool = False
    """Whether the leader's snapshot cannot be stored."""
    snapshot_bytes: int = 0
    """The size of this member's next snapshot."""
    largest_snapshot: int = 0
    """The largest snapshot with which this member could work if its files were deleted."""


class _Pause(NamedTuple):
    mark: int
    """This member has acknowledged no entry after this index."""
    until: float


class Reclaim:
    """Frees the volume of a member that is out of space, and helps such members on the leader."""

    def __init__(
        self,
        state: RaftState,
        membership: Membership,
        replication: Replication,
        follower: Follower,
        receiver: SnapshotReceiver,
        handover: Handover,
    ) -> None:
        self._state = state
        self._membership = membership
        self._replication = replication
        self._follower = follower
        self._receiver = receiver
        self._handover = handover
        self.shortage = Shortage()
        """The driver sets it."""
        self._pause: _Pause | None = None
        self._pause_at = math.inf
        """When the next pause begins; infinite while deleting the files would not help."""
        self._handed_over = False
        """Whether the pause is due as soon as another member leads, which might otherwise hand back."""
        self._report_at = 0.0
        """When the next "out_of_space" may be sent."""
        self._due = False
        """Whether the driver has yet to collect the request to delete the files."""
        self.deleting = False
        """Whether that deletion was requested, and the driver has not finished it."""
        self.rewriting = False
        """Whether the files were deleted, and are not complete again."""

    @property
    def holds_writes(self) -> bool:
        """Whether no log operation may be handed to the disk."""
        return self._pause is not None or self.deleting

    @property
    def awaits_snapshot(self) -> bool:
        """Whether the space that was freed is meant for the leader's snapshot."""
        return self.rewriting and self._receiver.offered is not None and self._would_fit()

    # -- the member that is out of space -------------------------------------------------------------------------
    def tick(self) -> None:
        """Begin or end a pause, and tell the leader about a lack of space."""
        if self.deleting:
            return
        self.rewriting = self.rewriting and self._state.log.needs_rewrite
        is_out_of_space = self._is_out_of_space()
        if not (is_out_of_space and self._would_fit()):
            self._pause = None
            self._pause_at = math.inf
            self._handed_over = False
        elif self._pause is None:
            self._begin_pause_if_due()
        elif self._state.clock.now() >= self._pause.until:
            self._pause = None
        elif self._others_have_committed(self._pause.mark):
            self._pause = None
            self._due = True
            self.deleting = True
        if is_out_of_space or self.rewriting:
            self._report()

    def _is_out_of_space(self) -> bool:
        """Return whether the log, or the snapshot that this member needs next, cannot be written."""
        shortage = self.shortage
        return shortage.cannot_log or (shortage.cannot_receive if self._receiver.offered else shortage.cannot_save)

    def _would_fit(self) -> bool:
        """Return whether deleting the files makes enough space for that snapshot."""
        offered = self._receiver.offered
        return (offered.size if offered else self.shortage.snapshot_bytes) <= self.shortage.largest_snapshot

    def _others_have_committed(self, mark: int) -> bool:
        return self._follower.leader_commit > mark

    def _begin_pause_if_due(self) -> None:
        """Pause after a random delay, if the others may be able to commit. A leader hands over first."""
        state = self._state
        now = self._state.clock.now()
        knows_commit = now - self._follower.leader_commit_at < state.timing.election_min
        follows = state.leader is not None and not state.leading and knows_commit
        if self._pause_at == math.inf:
            self._pause_at = now + state.clock.uniform(*_DELAY_SECONDS)
        if now < self._pause_at and not (self._handed_over and follows):
            return
        self._pause_at = math.inf
        self._handed_over = False
        if follows and self._membership.is_majority(state.connected):
            mark = max(state.log.last_index, self._follower.leader_commit)
            self._pause = _Pause(mark, until=now + max(_PAUSE_SECONDS, state.timing.election_min))
            self._report_at = now
        elif state.leading and self._handover.target is None and self._membership.is_majority(self._current_peers()):
            self._handed_over = self._handover.begin()

    def _report(self) -> None:
        """Send "out_of_space" to the leader. It may be the only message, because the others wait for the term."""
        state = self._state
        now = self._state.clock.now()
        if state.leader is not None and not state.leading and now >= self._report_at:
            self._report_at = now + state.timing.election_min
            mark = self._pause.mark if self._pause else 0
            state.outbox.send_now(state.leader, {"type": "out_of_space", "commit": state.commit_index, "mark": mark})

    def take_request(self) -> bool:
        """Return whether the driver must now delete the log and the snapshots."""
        due = self._due
        self._due = False
        return due

    def deleted(self) -> None:
        """Allow writes again. The driver must first report the files as lost, with `Core.disk_checked`."""
        self.deleting = False
        self.rewriting = True

    # -- the leader ----------------------------------------------------------------------------------------------
    def on_out_of_space(self, sender: str, message: Message) -> None:
        """Record that a peer is out of space. If it has paused, append an entry for the others to commit."""
        state = self._state
        log = self._state.log
        if not state.leading or sender not in self._replication.progress:
            return
        self._replication.out_of_space(sender, message["commit"])
        # An entry that proves nothing would only use up the last space of the other members.
        others = {state.member} | (self._current_peers() - {sender})
        if log.last_index <= message["mark"] and self._handover.target is None and self._membership.is_majority(others):
            log.add(NOOP, log.last_index + 1, state.term)

    def _current_peers(self) -> set[str]:
        """Return the connected peers that have acknowledged everything that is committed."""
        state = self._state
        progress = self._replication.progress
        return {member for member, peer in progress.items() if peer.match >= state.commit_index} & state.connected
