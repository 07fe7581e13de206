"""Run elections: pre-votes, votes, and a fast election when the connection to the leader closes.

A member that returns or is partly partitioned must not depose a healthy leader. A dead leader is replaced within
milliseconds. No member votes twice in a term, even after a disk failure (Ongaro's thesis, 4.2.3 and 9.6). This module
counts the votes, and core.py changes the role.

Fast elections rule out read leases: a new leader may be elected while the old leader's lease still runs. Reads use
ReadIndex instead (read_index.py).

A pre-vote asks the voters whether an election could succeed, without changing any term. A blank disk never votes. In a
response, "term" is the term of the election, and "current" is the voter's own term.
"""

from raftsafe.node.raft.interfaces import Message
from raftsafe.node.raft.membership import Membership
from raftsafe.node.raft.pinned import FOLLOWER
from raftsafe.node.raft.state import RaftState

# The range of the election delay after the leader's connection closes. It gives the other members time to notice, and
# is random so that one candidate is first. In the prototype, the median from kill -9 to the next commit was 32 ms.
FAST_ELECTION_MIN_SECONDS = 0.005
FAST_ELECTION_MAX_SECONDS = 0.06
# The range of the delay before the next pre-vote, if the other members had not noticed the closed connection yet.
PRE_VOTE_RETRY_MIN_SECONDS = 0.05
PRE_VOTE_RETRY_MAX_SECONDS = 0.15


class Election:
    """The election timer, and this member's behavior as a candidate and as a voter."""

    def __init__(self, state: RaftState, membership: Membership) -> None:
        self._state = state
        self._membership = membership
        self.votes: set[str] = set()
        """The members that voted for this candidate. It is a set, so that a repeated response counts once."""
        self.pre_votes: set[str] | None = None
        """The members that granted a pre-vote; None while no pre-vote is in progress."""
        self.vote_lsn = 0
        """The disk operation that stores this candidate's own vote. The vote counts only once it is durable."""
        self.leader_contact_at = state.clock.now()
        """When the last message from a leader arrived."""
        self.leader_connection_closed = False
        """Whether the connection to the leader has closed since that message."""
        self.asked_to_lead = False
        """Whether the leader has asked this member to take over."""
        self.reset_timer()

    def reset_timer(self, low: float | None = None, high: float | None = None) -> None:
        """Set the election deadline to a random `low` to `high` seconds from now; by default, one election timeout."""
        clock = self._state.clock
        timing = self._state.timing
        wait = clock.uniform(timing.election_min if low is None else low, timing.election_max if high is None else high)
        self._state.election_deadline = clock.now() + wait

    def delay_until(self, earliest: float) -> None:
        """Start no election before the time `earliest`."""
        self._state.election_deadline = max(self._state.election_deadline, earliest)

    def take_request_to_lead(self) -> bool:
        """Return whether the leader asked this member to take over, and clear that request.

        A request is used immediately or not at all, because the leader soon abandons the transfer.
        """
        asked = self.asked_to_lead
        self.asked_to_lead = False
        return asked

    def stop_campaign(self) -> None:
        """Discard the votes and pre-votes, because this member is no longer campaigning."""
        self.votes = set()
        self.pre_votes = None
        self.leader_connection_closed = False

    # -- the leader ----------------------------------------------------------------------------------------------
    def leader_seems_alive(self) -> bool:
        """Return whether this member leads, or has had a message within the shortest timeout from a connected leader.

        While that is true, it grants no pre-votes and ignores unsolicited candidates (leader stickiness).
        """
        state = self._state
        if state.leading:
            return True
        return (
            not self.leader_connection_closed and state.clock.now() - self.leader_contact_at < state.timing.election_min
        )

    def record_leader_contact(self, leader: str) -> None:
        """Record a message from the leader of the current term, and restart the election timer."""
        self._state.leader = leader
        self.leader_contact_at = self._state.clock.now()
        self.pre_votes = None
        self.leader_connection_closed = False
        # If the leader has asked this member to take over, the election is due now and must not be postponed.
        if not self.asked_to_lead:
            self.reset_timer()

    def leader_disconnected(self) -> None:
        """Schedule a fast election, because the connection to the leader has closed."""
        self.leader_connection_closed = True
        self.reset_timer(FAST_ELECTION_MIN_SECONDS, FAST_ELECTION_MAX_SECONDS)

    # -- campaigning ---------------------------------------------------------------------------------------------
    def request_pre_votes(self) -> bool:
        """Ask the voters whether an election could succeed, without changing any term.

        Return True if this member is a majority by itself, so that nobody needs to be asked.
        """
        state = self._state
        # If the leader's connection has closed, retry soon: the other members may refuse only because they have not
        # noticed that yet.
        if self.leader_connection_closed:
            self.reset_timer(PRE_VOTE_RETRY_MIN_SECONDS, PRE_VOTE_RETRY_MAX_SECONDS)
        else:
            self.reset_timer()
        state.leader = None
        self.pre_votes = {state.member}
        if self._membership.is_majority(self.pre_votes):
            return True
        self._send_to_voters({"type": "pre_vote", "term": state.term + 1, **self._log_end()})
        return False

    def request_votes(self, *, transfer: bool) -> None:
        """Request votes for the current term, in which this member has already voted for itself.

        With `transfer`, the leader asked for the election, so voters respond even though the leader is alive.
        """
        state = self._state
        self.pre_votes = None
        self.votes = set()
        self.vote_lsn = state.log.lsn
        self.reset_timer()
        self._send_to_voters({"type": "request_vote", "term": state.term, **self._log_end(), "transfer": transfer})

    def _send_to_voters(self, message: Message) -> None:
        """Send a message to all other voters."""
        for member in self._membership.config.voters:
            if member != self._state.member:
                self._state.outbox.send(member, message)

    def _log_end(self) -> Message:
        """Return the message fields by which a voter compares the candidate's log with its own."""
        return {"last_index": self._state.log.last_index, "last_term": self._state.log.last_term}

    def own_vote_durable(self) -> bool:
        """Return whether this candidate's vote for itself is on disk, so that a restart cannot lose it."""
        return self._state.log.durable_lsn >= self.vote_lsn

    def count_vote(self, member: str) -> bool:
        """Record a vote, and return whether the votes are now a majority."""
        self.votes.add(member)
        return self._membership.is_majority(self.votes)

    def count_pre_vote(self, member: str) -> bool:
        """Record a pre-vote, and return whether the pre-votes are now a majority."""
        if self.pre_votes is None:
            return False
        self.pre_votes.add(member)
        return self._membership.is_majority(self.pre_votes)

    # -- voting --------------------------------------------------------------------------------------------------
    def _log_is_current(self, message: Message) -> bool:
        """Return whether the candidate's log is at least as up to date as this member's (Raft 5.4.1)."""
        theirs = (message["last_term"], message["last_index"])
        return bool(theirs >= (self._state.log.last_term, self._state.log.last_index))

    def on_pre_vote(self, sender: str, message: Message) -> None:
        """Tell a candidate whether this member would vote for it. This changes neither the term nor the vote."""
        state = self._state
        granted = (
            not self._membership.blank
            and message["term"] > state.term
            and self._log_is_current(message)
            and not self.leader_seems_alive()
        )
        response = {"type": "pre_vote_response", "term": message["term"], "granted": granted, "current": state.term}
        state.outbox.send(sender, response)

    def ignores_vote_request(self, message: Message) -> bool:
        """Return whether to ignore a vote request and its term: this disk is in no cluster, or the leader is alive."""
        return self._membership.blank or (not message["transfer"] and self.leader_seems_alive())

    def on_request_vote(self, sender: str, message: Message) -> None:
        """Grant at most one vote per term. The response is sent once the vote is durable (state.py:Outbox)."""
        state = self._state
        granted = (
            message["term"] == state.term
            and state.role == FOLLOWER
            and self._log_is_current(message)
            and state.voted_for in (None, sender)
        )
        if granted:
            self.reset_timer()
            if state.voted_for is None:
                state.enter_term(state.term, sender)
        response = {"type": "vote_response", "term": message["term"], "granted": granted, "current": state.term}
        state.outbox.send(sender, response)

    def on_timeout_now(self, sender: str, message: Message) -> None:
        """Start an election immediately and without a pre-vote, because the leader is handing over (thesis, 3.10)."""
        state = self._state
        if message["term"] == state.term and sender == state.leader and self._membership.is_voter:
            self.asked_to_lead = True
            state.election_deadline = state.clock.now()
