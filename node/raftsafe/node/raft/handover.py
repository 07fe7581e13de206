"""Transfer the leadership to another member (Ongaro's thesis, 3.10).

The leader stops accepting proposals, waits until the target has the entire log, and then tells it to start an election
with a "timeout_now" message. A peer's `match` is the last index that it has acknowledged.
"""

import collections

from raftsafe.node.raft.interfaces import Message
from raftsafe.node.raft.membership import Membership
from raftsafe.node.raft.replication import Replication
from raftsafe.node.raft.state import RaftState


class Handover:
    """A leader's attempt to have another voter take over."""

    def __init__(self, state: RaftState, membership: Membership, replication: Replication) -> None:
        self._state = state
        self._membership = membership
        self._replication = replication
        self.target: str | None = None
        """The member that should take over, or None. The leader refuses new proposals while it is set."""
        self._deadline = 0.0
        """When the transfer fails if this member is still the leader."""
        self._election_requested = False
        """Whether the target has been told to start its election."""
        self._failed_transfers: collections.Counter[str] = collections.Counter()
        """How often each member has failed to take over from this leader in time."""

    def begin(self, to: str | None = None) -> bool:
        """Start a transfer to member `to`, or by default to the best connected voter.

        The best voter has the fewest failed transfers, and then the longest log. Return False if there is no candidate,
        or if this member is not the leader.
        """
        state = self._state
        progress = self._replication.progress
        voters = self._membership.config.voters
        candidates = [
            member for member in voters if member in state.connected and member in progress and to in (None, member)
        ]
        if not state.leading or not candidates:
            return False
        self.target = max(
            candidates, key=lambda member: (-self._failed_transfers[member], progress[member].match, member)
        )
        self._deadline = state.clock.now() + state.timing.transfer
        self._election_requested = False
        return True

    def on_step_aside(self, sender: str, message: Message) -> None:
        """Start a transfer, because a follower is connected to a new disk that has this leader's pod name.

        Pods with the same name never connect to each other, so only another leader can admit that disk.
        """
        if message["term"] == self._state.term and self.target is None:
            self.begin()

    def tick(self, *, proposals_waiting: bool) -> bool:
        """Tell the target to start an election once it has the entire log. Return False if the transfer just failed."""
        if self.target is None:
            return True
        state = self._state
        progress = self._replication.progress.get(self.target)
        # A target has no progress if it was removed from the cluster.
        if progress is None or state.clock.now() > self._deadline:
            self._failed_transfers[self.target] += 1
            self.target = None
            return False
        if not self._election_requested and not proposals_waiting and progress.match == state.log.last_index:
            state.outbox.send(self.target, {"type": "timeout_now", "term": state.term})
            self._election_requested = True
        return True

    def abandon(self) -> None:
        """Reset the transfer, because this member is no longer the leader."""
        self.target = None
        self._failed_transfers.clear()
