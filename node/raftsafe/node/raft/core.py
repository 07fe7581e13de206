"""Handle every Raft event, and make every change of role.

The core has no sockets, files, clock or randomness of its own, so the simulator runs exactly this code. The driver
passes in events, takes a `Ready` and performs its I/O; node/raft/__init__.py shows the loop. The core consists of these
parts, each of which uses only those listed before it:

    state              term, vote, role, indexes, and the messages that wait for the disk
    membership         the voters and learners
    election           when to become a candidate, and which candidate gets the vote
    snapshot_transfer  sending and receiving snapshots
    replication        what a leader sends, and what is committed
    restores           what a member may do if a volume was restored from a copy
    proposals          queuing, admitting and applying commands
    follower           accepting entries from a leader
    read_index         linearizable reads
    handover           leadership transfer
    compaction         taking snapshots, truncating the log, and rewriting lost files
    erasure            removing purged data from the disk
    reclaim            replacing the files on a full volume with smaller ones
    pacing             when the next tick is due, and what a late one means

election.py explains pre-votes, and the terms in a response to a vote.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from raftsafe.node.base.clock import Clock
from raftsafe.node.raft.compaction import TRAILING_ENTRIES, Compaction, DiskRewrite
from raftsafe.node.raft.election import Election
from raftsafe.node.raft.erasure import Erasure
from raftsafe.node.raft.follower import Follower
from raftsafe.node.raft.handover import Handover
from raftsafe.node.raft.interfaces import (
    NOOP,
    REGULAR,
    Accepted,
    Decision,
    DiskTrouble,
    Message,
    Refused,
    SnapshotFiles,
    SnapshotMeta,
    StateMachine,
    Timing,
)
from raftsafe.node.raft.log import Log, Op
from raftsafe.node.raft.membership import Config, Membership
from raftsafe.node.raft.pacing import STALL_HEARTBEATS, Pacing
from raftsafe.node.raft.pinned import CANDIDATE, FOLLOWER, LEADER
from raftsafe.node.raft.proposals import Admission, Proposals, apply_committed
from raftsafe.node.raft.read_index import ReadIndex
from raftsafe.node.raft.reclaim import Reclaim
from raftsafe.node.raft.replication import Progress, Replication
from raftsafe.node.raft.restores import Report, Restores
from raftsafe.node.raft.snapshot_transfer import SnapshotReceiver
from raftsafe.node.raft.state import REFUSED, Completion, Diverged, RaftState, Ready

__all__ = ["STALL_HEARTBEATS", "Core"]


class Core:
    """One Raft member. After each event, call `tick` and `take_ready`, perform the I/O, and then call `apply`."""

    def __init__(
        self, member: str, log: Log, machine: StateMachine, snapshots: SnapshotFiles, clock: Clock, timing: Timing
    ) -> None:
        """Build the parts of the core, which the module docstring describes, and the table of message handlers."""
        self.member = member
        self.log = log
        self.machine = machine
        self.clock = clock
        self.state = state = RaftState(member, log, snapshots, clock, timing)
        self.membership = Membership(state)
        self.election = Election(state, self.membership)
        self.proposals = Proposals(state)
        self.receiver = SnapshotReceiver(state)
        self.replication = Replication(state, self.membership)
        self.restores = Restores(state, self.membership, self.replication)
        self.admission = Admission(state, self.membership, self.replication, self.proposals)
        self.follower = Follower(state, self.membership, self.proposals)
        self.reads = ReadIndex(state, self.replication)
        self.handover = Handover(state, self.membership, self.replication)
        self.compaction = Compaction(state, self.membership, self.replication)
        self.rewrite = DiskRewrite(state, self.compaction, self.receiver)
        self.erasure = Erasure(state, machine, self.compaction, self.replication)
        self.reclaim = Reclaim(state, self.membership, self.replication, self.follower, self.receiver, self.handover)
        self._pacing = Pacing(state, self.election, self.replication)
        self._log_active_at = 0.0
        """When the log last had operations to write."""
        self.tick_due = clock.now()
        """When the driver must call `tick` again if no event occurs earlier."""
        from_leader = self._on_leader_message
        to_leader = self._on_follower_response
        self._handlers: dict[str, Callable[[str, Message], None]] = {
            "heartbeat": partial(from_leader, self.follower.on_heartbeat),
            "append_entries": partial(from_leader, self.follower.on_append_entries),
            "install_snapshot": partial(from_leader, self.receiver.on_install_snapshot),
            "heartbeat_response": partial(to_leader, self.replication.on_heartbeat_response),
            "append_response": partial(to_leader, self.replication.on_append_response),
            "snapshot_response": partial(to_leader, self._on_snapshot_response),
            "pre_vote": self._on_pre_vote,
            "pre_vote_response": self._on_pre_vote_response,
            "request_vote": self._on_request_vote,
            "vote_response": self._on_vote_response,
            "timeout_now": self.election.on_timeout_now,
            "newer_term": self._on_newer_term,
            "step_aside": self.handover.on_step_aside,
            "out_of_space": self.reclaim.on_out_of_space,
        }
        """The handler for each type of message. `from_leader` and `to_leader` check the message's term first."""

    # -- roles ---------------------------------------------------------------------------------------------------
    def become_follower(self, term: int, leader: str | None = None) -> None:
        """Become a follower in `term`, which must not be below the current term. `leader` is None if unknown."""
        state = self.state
        previous_role = self.state.role
        self.restores.note_acknowledgements()
        if term > state.term:
            state.enter_term(term, None)
        state.role = FOLLOWER
        state.leader = leader
        if previous_role != FOLLOWER:
            self.election.reset_timer()
        self.election.stop_campaign()
        if previous_role == LEADER:
            self.proposals.abandon()
            self.reads.abandon()
            self.handover.abandon()

    def become_candidate(self, *, transfer: bool) -> None:
        """Start a new term, vote for this member and request votes; the requests wait until the vote is durable.

        Set `transfer` if the leader asked this member to take over.
        """
        state = self.state
        state.role = CANDIDATE
        state.leader = None
        state.enter_term(state.term + self.restores.term_step(), state.member)
        self.election.request_votes(transfer=transfer)

    def become_leader(self) -> None:
        """Become the leader, and append a no-op: nothing can be committed without an entry of the new term."""
        state = self.state
        log = self.log
        state.role = LEADER
        state.leader = state.member
        self.election.stop_campaign()
        self.restores.saw_leader()
        self.replication.begin()
        state.noop_index = log.last_index + 1
        log.add(NOOP, state.noop_index, state.term)

    # -- events: time --------------------------------------------------------------------------------------------
    def tick(self) -> None:
        """Do everything that is due: start an election, commit, append proposals, replicate and compact."""
        state = self.state
        self._pacing.extend_timeouts_after_stall(self.tick_due)
        if not state.leading and self.clock.now() >= state.election_deadline:
            self._start_election()
        if state.leading:
            self._tick_leader()
        if state.leading:
            self.replication.replicate(broadcast=self.reads.start_round())
            self.reads.confirm()
        self.reclaim.tick()
        if self.receiver.installing is None and not self.reclaim.rewriting:
            self.compaction.tick()
            self.erasure.tick()
        if not self.reclaim.awaits_snapshot:
            self.rewrite.tick()
        self.tick_due = self._pacing.next_tick_time(is_idle_leader=self.is_idle_leader)

    def _start_election(self) -> None:
        """Start an election after the election deadline has passed, if this member is able to lead.

        A member that is installing a snapshot applies nothing, so it could not answer requests.
        """
        asked = self.election.take_request_to_lead()
        is_able = self.membership.is_voter and self.state.disk_ok and self.receiver.installing is None
        if not is_able or not self.restores.may_elect((self.log.last_term, self.log.last_index)):
            self.election.reset_timer()
        elif asked:
            self.become_candidate(transfer=True)
        elif self.election.request_pre_votes():
            self.become_candidate(transfer=False)

    def _tick_leader(self) -> None:
        """Advance the commit index and append the waiting proposals; step down if this leader cannot serve.

        It steps down if it has lost the majority, or if its disk is unhealthy and no other member takes over.
        """
        state = self.state
        proposals = self.proposals
        # With an unhealthy disk, start a leadership transfer. Step down if there is no voter to transfer to.
        if not state.disk_ok and self.handover.target is None and not self.handover.begin():
            self.become_follower(state.term)
            return
        self._advance_commit()
        if proposals.waiting and state.commit_index == self.log.last_index and self.admission.admit_waiting():
            # Only one batch is uncommitted at a time; proposals that arrive meanwhile form the next one. Disks write
            # one batch at a time anyway, so more batches would only add messages, and entries whose outcome is unknown
            # if this node fails.
            proposals.append_batch()
            self._advance_commit()
        if state.leading and not self.replication.has_majority_contact():
            self.become_follower(state.term)
        # `handover.tick` returns False if the transfer has just failed. With an unhealthy disk, step down anyway.
        if state.leading and not self.handover.tick(proposals_waiting=bool(proposals.waiting)) and not state.disk_ok:
            self.become_follower(state.term)

    def _advance_commit(self) -> None:
        """Advance the commit index, and step down once this leader's own removal from the voters is committed."""
        state = self.state
        membership = self.membership
        advanced = self.replication.advance_commit()
        if advanced and not membership.is_voter and membership.config_index <= state.commit_index:
            self.become_follower(state.term)

    # -- events: peers -------------------------------------------------------------------------------------------
    def greeting(self) -> Message:
        """Return the fields of a greeting that describe this member's volume."""
        return self.restores.greeting(has_quorum=self.has_quorum)

    def shares_history(self, member: str, greeting: Message) -> bool:
        """Return whether a peer's committed entries agree with this member's. Otherwise, it must not connect."""
        is_admitted = self.restores.admits(member, Report.parse(greeting), has_quorum=self.has_quorum)
        self._withdraw_if_silent()
        return is_admitted

    def _withdraw_if_silent(self) -> None:
        """Give up any role and any unsent promise, if this member must take no part in Raft."""
        if self.restores.is_silent:
            self.become_follower(self.state.term)
            self.state.outbox.drop()

    def peer_connected(self, member: str, greeting: Message | None = None) -> None:
        self.state.connected.add(member)
        self.restores.connected(member, Report.parse(greeting or {}))
        self._withdraw_if_silent()
        if self.state.leading:
            self.replication.reconnected(member)

    def peer_disconnected(self, member: str) -> None:
        self.state.connected.discard(member)
        self.restores.disconnected(member)
        self._withdraw_if_silent()
        if member == self.state.leader and not self.state.leading:
            self.election.leader_disconnected()

    def receive(self, sender: str, message: Message) -> None:
        """Dispatch a message from an authenticated peer.

        Responses are accepted only from members. Other messages may come from a leader or candidate that this member
        does not know yet.
        """
        kind = message["type"]
        self._pacing.heard_from(sender)
        handler = self._handlers.get(kind)
        if self.restores.is_silent:
            self.restores.receive_while_silent(sender, message)
        elif handler is not None and (sender in self.membership.peers or not kind.endswith("_response")):
            handler(sender, message)

    def _on_leader_message(self, handler: Callable[[str, Message], None], sender: str, message: Message) -> None:
        """Accept the sender as the leader and call `handler`, or reply with the newer term if its term is over."""
        state = self.state
        term = message["term"]
        if term < state.term:
            state.outbox.send(sender, {"type": "newer_term", "term": state.term})
            return
        if term > state.term or state.role != FOLLOWER:
            if state.leading and term == state.term:
                raise state.fatal(f"{sender} claims to be the leader of a term in which this node is the leader")
            self.become_follower(term, sender)
        self.election.record_leader_contact(sender)
        self.restores.saw_leader()
        try:
            handler(sender, message)
        except Diverged:
            self.restores.diverge()
            self._withdraw_if_silent()

    def _on_follower_response(
        self, handler: Callable[[Progress, Message], None], sender: str, message: Message
    ) -> None:
        """Record a follower's response and call `handler`, if this member is the leader of the response's term."""
        state = self.state
        self._follow_if_newer(message["term"])
        if state.leading and message["term"] == state.term:
            progress = self.replication.record_response(sender, message)
            if progress is not None:
                handler(progress, message)
                self.reads.confirm()

    def _follow_if_newer(self, term: int) -> bool:
        """Become a follower if `term` is newer than the current term (Raft 5.1). Return whether it was."""
        newer = term > self.state.term
        if newer:
            self.become_follower(term)
        return newer

    def _on_newer_term(self, sender: str, message: Message) -> None:
        """Handle a peer's rejection of a message whose term was outdated."""
        self._follow_if_newer(message["term"])

    def _on_pre_vote(self, sender: str, message: Message) -> None:
        """Answer a candidate, unless it could win only with the vote of a restored volume."""
        if self.restores.may_elect((message["last_term"], message["last_index"])):
            self.election.on_pre_vote(sender, message)

    def _on_pre_vote_response(self, sender: str, message: Message) -> None:
        """Count a granted pre-vote for the next term, and become a candidate on a majority."""
        if (
            self._follow_if_newer(message["current"])
            or not message["granted"]
            or message["term"] != self.state.term + 1
        ):
            return
        if self.election.count_pre_vote(sender):
            self.become_candidate(transfer=False)

    def _on_request_vote(self, sender: str, message: Message) -> None:
        """Adopt a candidate's term and answer it, unless this disk is blank or the leader still seems to be alive."""
        if not self.election.ignores_vote_request(message):
            self._follow_if_newer(message["term"])
            self.election.on_request_vote(sender, message)

    def _on_vote_response(self, sender: str, message: Message) -> None:
        """Count a granted vote for the current term, and become the leader on a majority."""
        if self._follow_if_newer(message["current"]) or not message["granted"] or message["term"] != self.state.term:
            return
        if self.state.role == CANDIDATE and self.election.count_vote(sender):
            self.become_leader()

    def _on_snapshot_response(self, progress: Progress, message: Message) -> None:
        """Record a transfer's progress, and take a new snapshot if the peer could not verify the current one."""
        if self.replication.on_snapshot_response(progress, message):
            self.compaction.request()

    # -- events: callers -----------------------------------------------------------------------------------------
    def propose(self, command: bytes, token: Any, kind: bytes = REGULAR) -> None:
        """Queue a command for the next batch. The token completes as APPLIED, LOST, REFUSED or OVERLOADED."""
        if self.state.leading and self.handover.target is None:
            self.proposals.add(kind + command, token)
        else:
            self.state.complete(token, REFUSED, "not the leader")

    def propose_config(self, new: Config, token: Any = None) -> Decision:
        """Append a membership change if it is allowed now, and return the decision."""
        if self.handover.target is not None:
            return Refused("leadership transfer in progress")
        decision = self.membership.decide_change(new)
        if isinstance(decision, Accepted):
            entry = new.entry()
            self.proposals.append([(entry, token)])
            self.membership.adopt(self.log.last_index, entry)
            self.replication.follow_membership()
        return decision

    def resize(self, size: int, token: Any) -> None:
        """Propose that the cluster consist of the pods 0 to size - 1. The token completes as for `propose`.

        The membership manager then adds or removes the members.
        """
        decision = self.propose_config(self.membership.config.with_(size=size), token)
        if isinstance(decision, Refused):
            self.state.complete(token, REFUSED, decision.reason)

    def read(self, token: Any) -> None:
        """Request an index for a linearizable read. The token completes as READ, LOST, REFUSED or OVERLOADED."""
        self.reads.read(token)

    def bootstrap(self, voters: tuple[str, ...]) -> None:
        """Form a new cluster of `voters`. Raises Fatal unless this disk is blank and one of them."""
        self.membership.bootstrap(voters)
        self.election.reset_timer()

    # -- events: the disk ----------------------------------------------------------------------------------------
    def durable(self, lsn: int) -> None:
        """Record that all operations up to `lsn` are durable. A candidate counts its own vote only then."""
        self.log.made_durable(lsn)
        if self.state.role == CANDIDATE and self.election.own_vote_durable() and self.election.count_vote(self.member):
            self.become_leader()

    def disk_checked(self, trouble: DiskTrouble | None) -> None:
        """Record the result of the driver's disk check; `trouble` is None if the disk is healthy.

        If data was lost, step down and acknowledge nothing until it is rewritten from memory. The rewrite starts after
        a later check finds no trouble.
        """
        self.state.disk_unwritable = trouble is not None
        if trouble is not None and trouble.lost:
            if self.state.role != FOLLOWER:
                self.become_follower(self.state.term)
            # `damaged` means that only a part of the log is affected, so the existing snapshot is still usable.
            self.rewrite.begin(snapshot=not trouble.damaged)
            self.erasure.abandon()

    def snapshot_saved(self, meta: SnapshotMeta, trail: int = TRAILING_ENTRIES) -> None:
        """Record that a snapshot is durable, and truncate the log, keeping up to `trail` entries that it covers."""
        # Entries that are kept would be rewritten too, and would fill the space that was reclaimed.
        self.compaction.saved(meta, 0 if self.reclaim.rewriting else trail)
        self.rewrite.snapshot_saved()

    def snapshot_failed(self) -> None:
        """Record that a snapshot could not be written. The log is kept, and another snapshot may be requested."""
        self.compaction.failed()
        self.rewrite.snapshot_failed()

    def piece_written(self, meta: SnapshotMeta, next_offset: int) -> None:
        """Record that a piece of a received snapshot was written, and that the file continues at `next_offset`."""
        self.receiver.piece_written(meta, next_offset)

    def snapshot_installed(self, meta: SnapshotMeta, loaded: Any) -> None:
        """Switch to the state `loaded` from a received snapshot, which is now verified and durable.

        The state is ignored if this member has already applied that far. In both cases, the leader is notified.
        """
        state = self.state
        log = self.log
        self.receiver.end_install()
        if meta.index > state.last_applied:
            self.machine.adopt(loaded)
            log.align(meta)
            log.compact_to(meta.index)
            self.membership.rebase(meta)
            if state.leading:
                self.replication.follow_membership()
            state.last_applied = meta.index
            state.commit(meta.index)
            # This member will not apply the entries that the snapshot covers, or those that `align` has dropped from
            # the log. It therefore never learns the results of their proposals.
            self.proposals.mark_lost(0, meta.index)
            self.proposals.mark_lost(log.last_index + 1)
        self.receiver.respond(meta, meta.size, done=True)

    def install_failed(self) -> None:
        """Discard a received snapshot that failed verification. The leader resends it after a timeout."""
        self.receiver.end_install()

    # -- output --------------------------------------------------------------------------------------------------
    def take_ready(self, *, disk_free: bool) -> Ready:
        """Return the I/O that the driver must do now.

        Log operations are included only if `disk_free` is set, so that one batch is written at a time.
        """
        log = self.log
        now = self.clock.now()
        ops: list[Op] = []
        lsn = log.durable_lsn
        # The commit hint is written along with other operations. It gets its own record only after the log has been
        # idle for an election timeout.
        if log.pending:
            self._log_active_at = now
        disk_free = disk_free and not self.state.disk_unwritable and not self.reclaim.holds_writes
        rewrites_log = log.needs_rewrite
        # After a loss of files, the entire log is written again, but only once its snapshot is durable.
        if rewrites_log:
            if disk_free and self.rewrite.snapshot_ready:
                ops, lsn = log.take_all(now)
        elif disk_free and (
            log.pending or (log.hint_pending and now - self._log_active_at > self.state.timing.election_max)
        ):
            ops, lsn = log.take_ops(now)
            self._log_active_at = now
        capture = self.compaction.take_request()
        install = self.receiver.take_install_request()
        closes_segment = bool(ops) and self.erasure.closes_segment(lsn)
        erase = self.erasure.take_request()
        messages = self.state.outbox.take()
        discard = self.reclaim.take_request()
        return Ready(ops, lsn, messages, capture, install, rewrites_log, closes_segment, erase, discard)

    def apply(self) -> list[Completion]:
        """Apply committed entries to the state machine, and return the requests that finished since the last call."""
        state = self.state
        if self.receiver.installing is None and state.last_applied < state.commit_index:
            apply_committed(state, self.machine, self.proposals)
        completions = state.completions
        state.completions = []
        return completions

    @property
    def is_idle_leader(self) -> bool:
        """Whether this member is a leader with no pending work, so that it needs no step before its next heartbeat."""
        state = self.state
        return (
            state.leading
            and state.commit_index == self.log.last_index
            and not (state.completions or self.reads.rounds or self.reads.waiting or self.proposals.waiting)
            and self.handover.target is None
            and self.replication.next_heartbeat() is not None
        )

    @property
    def has_uncommitted_batch(self) -> bool:
        """Whether this leader has an uncommitted batch.

        If so, a new proposal needs no step of its own: the step that commits the batch appends it.

        This is False while finished requests wait to be collected, because those need a step.
        """
        state = self.state
        return state.role == LEADER and state.commit_index < self.log.last_index and not state.completions

    @property
    def more_to_do(self) -> bool:
        """Whether the driver must run another step soon, to apply more entries or to send a new commit index."""
        state = self.state
        unapplied = self.receiver.installing is None and state.last_applied < state.commit_index
        return unapplied or (state.leading and self.replication.commit_due)

    # -- status --------------------------------------------------------------------------------------------------
    @property
    def has_quorum(self) -> bool:
        """Whether this member leads with recent responses from a majority, or recently heard from its leader."""
        if self.state.leading:
            return self.replication.has_majority_contact()
        timeout = self.state.timing.election_max * 2
        return self.state.leader is not None and self.clock.now() - self.election.leader_contact_at < timeout

    @property
    def stale(self) -> bool:
        """Whether this member may lack changes that other members have."""
        return not self.has_quorum or self.follower.lagging
