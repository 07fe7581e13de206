"""Send a leader's log to its peers, and decide which entries are committed.

Only an entry of the leader's own term is committed by counting replicas (Raft 5.3, 5.4.2 and figure 8), and the leader
counts only its durable entries. The bytes in flight to each peer are bounded.

Each call to `replicate` is a round. To rewind is to resend from an earlier index. A response to a message from before
the last rewind causes no further rewind.
"""

import collections
import dataclasses
import math
from collections.abc import Set

from raftsafe.node.raft.interfaces import LogEntry, Message
from raftsafe.node.raft.membership import Membership
from raftsafe.node.raft.snapshot_transfer import SnapshotSender, Transfer
from raftsafe.node.raft.state import RaftState

# The limits of one append message: large enough to amortize its cost, and small enough not to delay a heartbeat.
BATCH_BYTES = 256 << 10
BATCH_ENTRIES = 2048
# The limits of unacknowledged entries per peer. They cover 1 Gbit/s at 30 ms, and bound a slow peer's buffers.
WINDOW_BYTES = 4 << 20
WINDOW_ENTRIES = 8192

AppendCache = dict[int, tuple[Message, int, int]]
"""The append messages of one round by first index, shared between peers: (message, last index, bytes)."""


@dataclasses.dataclass(slots=True)
class Progress:
    """The leader's view of one peer. It lasts for one term, and only this module changes it."""

    next: int
    """The index of the next entry to send. Invariant: match < next."""
    match: int = 0
    """The peer's log is durable and equal to the leader's up to this index. It decreases only on a reconnect."""
    answered_seq: int = 0
    """The newest round that the peer has answered. It never decreases or exceeds `Replication.seq`."""
    append_seq: int = 0
    """The last round that sent entries. Only a response to a later heartbeat can show that they were lost."""
    rewind_seq: int = 0
    """The round of the last rewind. Rejections of this or an earlier round are outdated, and are ignored."""
    commit_sent: int = 0
    """The commit index last sent to the peer, never above the leader's. A rewind resets it to 0."""
    commit_due: int = 0
    """A commit index to send. While it exceeds `commit_sent`, the next round sends a message."""
    catch_up_index: float = math.inf
    """The commit index at the membership manager's last check. A learner that reaches it has caught up."""
    room: float = math.inf
    """The bytes that the peer last reported as available for writes (proposals.py); infinite if unknown."""
    responded_at: float = 0.0
    """When the peer last responded. It starts at the time of creation, and is moved forward after a stall."""
    sent_at: float = 0.0
    """When entries or a heartbeat were last sent. A rewind resets it to 0, which makes a heartbeat due."""
    in_flight: collections.deque[tuple[int, int]] = dataclasses.field(default_factory=collections.deque)
    """(last index, bytes) of each unacknowledged append, in index order. Invariant: last index < next."""
    in_flight_bytes: int = 0
    """Invariant: the sum of the bytes in `in_flight`. No append is sent while it is WINDOW_BYTES or more."""
    transfer: Transfer | None = None
    """The snapshot being sent, because the log no longer has the entry at `next`; otherwise None."""

    def acknowledge(self, index: int) -> None:
        """Record that the peer's log is durable up to `index`, and release those appends from the window."""
        if index > self.match:
            self.match = index
            self.next = max(self.next, index + 1)
            while self.in_flight and self.in_flight[0][0] <= index:
                self.in_flight_bytes -= self.in_flight.popleft()[1]

    def rewind(self, to: int, seq: int) -> None:
        """Resend from index `to`, but never from an acknowledged entry. `seq` is the current round."""
        self.next = max(self.match + 1, to)
        self.rewind_seq = seq
        self.commit_sent = 0
        self.in_flight.clear()
        self.in_flight_bytes = 0
        self.sent_at = 0.0


class Replication:
    """The leader's side of log replication."""

    def __init__(self, state: RaftState, membership: Membership) -> None:
        self._state = state
        self._membership = membership
        self._log = state.log
        self._snapshots = SnapshotSender(state)
        self.progress: dict[str, Progress] = {}
        """The progress of every other member. It is meaningful only while this member leads."""
        self.seq = 0
        """The number of the newest round of messages. It never decreases."""
        self.commit_due = False
        """Whether a peer must be sent a newer commit index in the next round."""

    def begin(self) -> None:
        """Reset all progress at the start of a term of leadership: nothing is known about the peers' logs yet."""
        self.progress = {}
        self.follow_membership()

    def follow_membership(self) -> None:
        """Add progress for new members, and drop that of removed members."""
        peers = self._membership.peers
        for member in sorted(self.progress.keys() - peers):
            del self.progress[member]
        for member in sorted(peers - self.progress.keys()):
            self.progress[member] = Progress(
                next=self._log.last_index + 1, responded_at=self._state.clock.now(), rewind_seq=self.seq
            )

    def reconnected(self, member: str) -> None:
        """Resend what was in flight on a peer's previous connection, from the last acknowledged entry or piece.

        `match` is reset, so the peer must confirm its log again. Its volume may have been restored from an older copy,
        and it would otherwise never be sent the entries that it lacks.
        """
        progress = self.progress.get(member)
        if progress is not None:
            # If nothing is known about the peer's log yet, start at the end of this one, as a new leader does.
            has_position = progress.match or progress.transfer is not None
            resend_from = progress.match + 1 if has_position else self._log.last_index + 1
            progress.match = progress.commit_due = 0
            progress.room = math.inf
            progress.rewind(resend_from, self.seq)
            if progress.transfer is not None:
                progress.transfer.resume(self._state.clock.now())

    def out_of_space(self, member: str, commit: int) -> None:
        """Record that a peer has no room, and send it a snapshot if the log does not continue its `commit` index.

        A peer that cannot store the term sends no response that would show either.
        """
        progress = self.progress[member]
        progress.room = min(progress.room, 0)
        if max(commit, progress.match) < self._log.base_index < progress.next:
            progress.rewind(commit + 1, self.seq)

    def extend_contact(self, members: Set[str], responded_at: float) -> None:
        """Treat these peers as if they had responded no earlier than `responded_at`."""
        for member in members:
            progress = self.progress[member]
            progress.responded_at = max(progress.responded_at, responded_at)

    def check_catch_up(self) -> set[str]:
        """Return the peers that have everything that was committed at the previous call, and set their next target.

        The current commit index would be too strict: under load, a learner with a slower disk than the majority never
        reaches it, and would never become a voter.
        """
        commit_index = self._state.commit_index
        caught_up = set()
        for member, progress in self.progress.items():
            if progress.match >= min(progress.catch_up_index, commit_index) and progress.transfer is None:
                caught_up.add(member)
            progress.catch_up_index = commit_index
        return caught_up

    # -- majorities ----------------------------------------------------------------------------------------------
    def advance_commit(self) -> bool:
        """Commit the highest entry that is durable on a majority, if it is of this term. Return whether it did."""
        if self._state.commit_index == self._log.last_index:
            return False
        index = self._majority_value([voter.match for voter in self._other_voters()], self._log.durable_index)
        if index <= self._state.commit_index or self._log.term_at(index) != self._state.term:
            return False
        self._state.commit(index)
        return True

    def answered_by_majority(self) -> int:
        """Return the newest round that a majority has answered. This member was still the leader when it sent it."""
        return self._majority_value([voter.answered_seq for voter in self._other_voters()], self.seq)

    def has_majority_contact(self) -> bool:
        """Return whether a majority of the voters responded within one election timeout (check-quorum)."""
        since = self._state.clock.now() - self._state.timing.election_max
        alive = sum(1 for voter in self._other_voters() if voter.responded_at > since)
        return alive + (1 if self._membership.is_voter else 0) >= self._membership.config.quorum

    def _other_voters(self) -> list[Progress]:
        progress = self.progress
        return [progress[member] for member in self._membership.config.voters if member in progress]

    def _majority_value(self, others: list[int], own: int) -> int:
        """Return the highest value that a majority of the voters has reached, or 0 if too few are known.

        `own` counts only if this member is a voter. The list `others` is modified.
        """
        if self._membership.is_voter:
            others.append(own)
        others.sort(reverse=True)
        quorum = self._membership.config.quorum
        return others[quorum - 1] if len(others) >= quorum else 0

    # -- sending -------------------------------------------------------------------------------------------------
    def replicate(self, *, broadcast: bool) -> None:
        """Run one round: send each connected peer the entries that it lacks, or a heartbeat if one is due.

        With `broadcast`, every such peer gets a heartbeat, so that its response can confirm the leadership for reads.
        """
        state = self._state
        now = state.clock.now()
        connected = state.connected
        committed = state.commit_index
        send = state.outbox.send
        # Idle peers get their heartbeats together. Otherwise the leader would wake up for each on its own schedule.
        idle_due_at = self.next_heartbeat()
        broadcast = broadcast or (idle_due_at is not None and now >= idle_due_at)
        self.seq += 1
        self.commit_due = False
        # Peers at the same position get the same message, which is built once. Heartbeats are kept by commit index.
        appends: AppendCache = {}
        heartbeats: dict[int, Message] = {}
        for member, progress in self.progress.items():
            # Send nothing to a learner until its admission is committed. A disk that has entries is then known to have
            # been a member, which is how a replaced disk is told from a new one (membership_manager.py).
            if member not in connected or self._membership.being_admitted(member):
                continue
            sent = self._send_log(member, progress, appends)
            # A heartbeat does not prove that the logs match, so it vouches only for what the peer has acknowledged.
            peer_commit = min(committed, progress.match)
            # Followers deliver committed secrets, so a new commit index is sent in the next round instead of with the
            # next regular heartbeat. It is not sent in this round, because callers often write again immediately, and
            # their entries carry it.
            owes_commit = progress.commit_due > progress.commit_sent
            if broadcast or (not sent and (owes_commit or now >= self._heartbeat_due(progress))):
                progress.commit_sent = peer_commit
                if peer_commit not in heartbeats:
                    heartbeats[peer_commit] = self._heartbeat_message(peer_commit)
                send(member, heartbeats[peer_commit])
                sent = True
            if sent:
                progress.sent_at = now
            if peer_commit > progress.commit_sent:
                progress.commit_due = peer_commit
                self.commit_due = True

    def _heartbeat_due(self, progress: Progress) -> float:
        """Return when the peer's next heartbeat is due, unless something else is sent first."""
        timing = self._state.timing
        return progress.sent_at + (timing.idle_heartbeat if self._is_idle(progress) else timing.heartbeat)

    def _is_idle(self, progress: Progress) -> bool:
        """Return whether the peer has the entire log, and has been sent that all of it is committed."""
        end = self._log.last_index
        return progress.match == progress.commit_sent == end == self._state.commit_index and progress.transfer is None

    def next_heartbeat(self) -> float | None:
        """Return when the next heartbeat is due, or None unless peers are connected and all of them are idle."""
        if self._log.last_index != self._state.commit_index:
            return None
        oldest_sent_at = None
        for member, progress in self.progress.items():
            if member in self._state.connected:
                if not self._is_idle(progress):
                    return None
                if oldest_sent_at is None or progress.sent_at < oldest_sent_at:
                    oldest_sent_at = progress.sent_at
        return None if oldest_sent_at is None else oldest_sent_at + self._state.timing.idle_heartbeat

    def _heartbeat_message(self, commit: int) -> Message:
        """Build a heartbeat. The peer may commit up to `commit`, or up to "committed" if its log matches."""
        return {
            "type": "heartbeat",
            "term": self._state.term,
            "seq": self.seq,
            "commit": commit,
            "committed": self._state.commit_index,
        }

    def _send_log(self, member: str, progress: Progress, appends: AppendCache) -> bool:
        """Send entries until the peer's window is full, and return whether any were sent.

        If the log no longer has the next entry, send pieces of a snapshot instead.
        """
        log = self._log
        if progress.next <= log.base_index:
            progress.transfer = self._snapshots.send(member, progress.transfer, self.seq)
            return False
        # The peer can be served from the log. A leftover transfer would cause its heartbeat responses to be ignored.
        progress.transfer = None
        sent = False
        while (
            progress.next <= log.last_index
            and progress.in_flight_bytes < WINDOW_BYTES
            # One message is always allowed if none is in flight. A new leader's `match` is 0, so it would otherwise
            # search for the point where the logs diverge one entry at a time.
            and (not progress.in_flight or progress.next - progress.match <= WINDOW_ENTRIES)
        ):
            if progress.next not in appends:
                appends[progress.next] = self._append_message(progress.next)
            message, last, size = appends[progress.next]
            self._state.outbox.send(member, message)
            progress.in_flight.append((last, size))
            progress.in_flight_bytes += size
            progress.next = last + 1
            progress.append_seq = self.seq
            progress.commit_sent = min(self._state.commit_index, last)
            sent = True
        return sent

    def _append_message(self, first: int) -> tuple[Message, int, int]:
        """Build an append message that starts at index `first`. Return it with its last index and its size."""
        entries: list[LogEntry] = []
        size = 0
        for entry in self._log.slice(first, BATCH_ENTRIES):
            size += len(entry[0])
            if entries and size > BATCH_BYTES:
                size -= len(entry[0])
                break
            entries.append(entry)
        message = {
            "type": "append_entries",
            "term": self._state.term,
            "seq": self.seq,
            "commit": self._state.commit_index,
            "prev_index": first - 1,
            "prev_term": self._log.term_at(first - 1),
            "entries": entries,
        }
        return message, entries[-1][1], size

    # -- answers -------------------------------------------------------------------------------------------------
    def record_response(self, member: str, response: Message) -> Progress | None:
        """Record that a member responded, and its room. Return its progress, or None if it is not a member."""
        progress = self.progress.get(member)
        if progress is not None:
            progress.answered_seq = max(progress.answered_seq, response["seq"])
            progress.responded_at = self._state.clock.now()
            progress.room = response.get("room", progress.room)
        return progress

    def on_append_response(self, progress: Progress, message: Message) -> None:
        """Record an acknowledgement, or rewind to the index in a rejection that is not outdated."""
        if message["ok"]:
            progress.acknowledge(message["index"])
        elif message["seq"] > progress.rewind_seq:
            progress.rewind(min(message["index"], self._log.last_index + 1), self.seq)

    def on_heartbeat_response(self, progress: Progress, message: Message) -> None:
        """Detect lost appends and acknowledgements from the end of the log that the peer reports."""
        if progress.transfer is not None or message["seq"] <= max(progress.append_seq, progress.rewind_seq):
            return
        # Every append before this heartbeat has either arrived or been lost. The end of the peer's log shows which.
        peer_last_index = message["last_index"]
        if self._log.term_at(peer_last_index) == message["last_term"]:
            # The logs are equal up to `end` (log matching), so the peer's durable entries count even if their
            # acknowledgement was lost.
            progress.acknowledge(min(peer_last_index, message["durable"]))
            if peer_last_index < progress.next - 1:
                progress.rewind(peer_last_index + 1, self.seq)
        elif progress.match < progress.next - 1:
            # The peer's log ends differently. Probe there: its rejection reports where the logs diverge.
            progress.rewind(min(peer_last_index, progress.next - 1), self.seq)

    def on_snapshot_response(self, progress: Progress, message: Message) -> bool:
        """Record the progress of a snapshot transfer, and return whether the local snapshot may be damaged.

        That is the case if the peer had received all of the newest snapshot and requests it again: verification failed.
        """
        transfer = progress.transfer
        if transfer is None or tuple(message["meta"]) != transfer.meta.packed():
            return False
        transfer.progressed_at = self._state.clock.now()
        if message["done"]:
            progress.transfer = None
            progress.match = max(progress.match, transfer.meta.index)
            progress.rewind(progress.match + 1, self.seq)
            return False
        offset = message["offset"]
        # The peer asks for an earlier offset although it had acknowledged the entire file.
        damaged = offset < transfer.acked == transfer.meta.size and transfer.meta == self._state.snapshots.latest()
        transfer.acknowledge(offset)
        return damaged
