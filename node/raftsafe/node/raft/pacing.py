"""Decide when the Raft core needs its next tick, and keep a late tick from looking like a failure of the peers."""

from raftsafe.node.raft.election import Election
from raftsafe.node.raft.replication import Replication
from raftsafe.node.raft.state import RaftState

STALL_HEARTBEATS = 1.5
"""A tick that is more than this many heartbeat intervals late means that the process was stalled."""


class Pacing:
    """Schedules the ticks of one member, and detects that its process was stalled."""

    def __init__(self, state: RaftState, election: Election, replication: Replication) -> None:
        self._state = state
        self._election = election
        self._replication = replication
        self._granted_grace: set[str | None] = set()
        """The members that got a grace period after a stall, and have sent nothing since."""

    def next_tick_time(self, *, is_idle_leader: bool) -> float:
        """Return the time at which the next tick is due.

        Normally that is in half a heartbeat interval, which bounds how late a heartbeat can be. An idle member sleeps
        longer.
        """
        state = self._state
        timing = self._state.timing
        now = self._state.clock.now()
        soon = now + timing.heartbeat / 2
        if not state.leading:
            # Each message from the leader causes a tick anyway, so sleep until shortly before the earliest election
            # deadline. From then on, tick often enough to detect a stall that may have left a heartbeat unread.
            wake_at = self._election.leader_contact_at + timing.election_min - STALL_HEARTBEATS * timing.heartbeat
            return min(max(soon, wake_at), max(now, state.election_deadline))
        return max(now, self._replication.next_heartbeat() or soon) if is_idle_leader else soon

    def extend_timeouts_after_stall(self, tick_due: float) -> None:
        """Extend the timeouts for the leader and the followers if this process was stalled.

        After CPU throttling, garbage collection or suspension, their messages may be waiting unread.
        """
        state = self._state
        timing = self._state.timing
        now = self._state.clock.now()
        if now - tick_due <= STALL_HEARTBEATS * timing.heartbeat:
            return
        # Each member gets one grace period until its next message: by the next stall, its backlog has been read.
        # Otherwise a node that stalls repeatedly would wait forever, and a cluster of slow nodes would elect no leader.
        grace = timing.heartbeat * 2
        progress = self._replication.progress
        if state.leader not in self._granted_grace:
            self._election.delay_until(now + grace)
        # A follower counts as lost `election_max` after its last response, so this time leaves it `grace` seconds.
        self._replication.extend_contact(progress.keys() - self._granted_grace, now - timing.election_max + grace)
        self._granted_grace = {state.leader, *progress}

    def heard_from(self, member: str) -> None:
        """Record a message from a member, which entitles it to another grace period."""
        self._granted_grace.discard(member)
