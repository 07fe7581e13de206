"""Handle a leader's heartbeats and entries on a follower.

The log is truncated only from the first entry that conflicts, and never at or below the commit index. The commit index
advances only over entries that the same message proves to match. Unmodified pysyncobj follows neither rule, and loses
acknowledged writes.

A snapshot covers everything up to the log's base. A response reports the room on this volume.
"""

import math

from raftsafe.node.raft.interfaces import MEMBERSHIP, LogEntry, Message
from raftsafe.node.raft.membership import Membership
from raftsafe.node.raft.proposals import Proposals
from raftsafe.node.raft.replication import WINDOW_ENTRIES
from raftsafe.node.raft.state import RaftState

LAG_SECONDS = 2.0
"""A follower that has not applied a committed entry after this long is lagging."""


class Follower:
    """Appends the leader's entries to the log, and tracks how far this member is behind."""

    def __init__(self, state: RaftState, membership: Membership, proposals: Proposals) -> None:
        self._state = state
        self._membership = membership
        self._proposals = proposals
        self.first_leader_commit: int | None = None
        """The first commit index that a leader reported to this process; None until then."""
        self.leader_commit = 0
        """The commit index that a leader reported last."""
        self.leader_commit_at = -math.inf
        """When it did."""
        self._catch_up_target = 0, 0.0
        """(A commit index that this member must reach, when the leader reported it)."""

    @property
    def caught_up(self) -> bool:
        """Whether this member has applied the first commit index it received, and is at most one window behind."""
        state = self._state
        if state.leading:
            return True
        return self.first_leader_commit is not None and state.last_applied >= max(
            self.first_leader_commit, self.leader_commit - WINDOW_ENTRIES
        )

    @property
    def lagging(self) -> bool:
        """Whether an entry that was reported as committed more than LAG_SECONDS ago is still not applied.

        A member with a full or hung disk still receives heartbeats, but only one window of entries.
        """
        index, since = self._catch_up_target
        return self._state.last_applied < index and self._state.clock.now() - since > LAG_SECONDS

    def _record_leader_commit(self, committed: int) -> None:
        """Record the leader's commit index. If the previous target has been applied, this becomes the next one."""
        self.leader_commit = committed
        self.leader_commit_at = self._state.clock.now()
        if self._catch_up_target[0] <= self._state.last_applied < committed:
            self._catch_up_target = committed, self.leader_commit_at
        if self.first_leader_commit is None:
            self.first_leader_commit = committed

    def on_heartbeat(self, sender: str, message: Message) -> None:
        """Advance the commit index, and respond with the end of this log without waiting for pending entries."""
        state = self._state
        log = self._state.log
        # "committed" is optional, so that this node can follow any leader during an upgrade.
        self._record_leader_commit(message["committed" if "committed" in message else "commit"])
        # "commit" covers only what this member has acknowledged. But a log that ends with an entry of this leader
        # matches the leader's up to there, so a member that cannot write still applies every entry that it has.
        committed = self.leader_commit if log.last_term == message["term"] else message["commit"]
        state.commit(min(committed, log.last_index))
        response = {
            "type": "heartbeat_response",
            "term": state.term,
            "seq": message["seq"],
            "last_index": log.last_index,
            "last_term": log.last_term,
            "durable": log.durable_index,
        }
        state.outbox.send(sender, state.add_room_report(response))

    def on_append_entries(self, sender: str, message: Message) -> None:
        """Append the leader's entries if they continue this log. Otherwise, report where to resend from."""
        self._record_leader_commit(message["commit"])
        entries: tuple[LogEntry, ...] = message["entries"]
        previous_index = message["prev_index"]
        log = self._state.log
        matched = previous_index + len(entries)
        # By log matching, it is enough to compare the message's last entry that is committed here.
        committed = entries[: max(0, self._state.commit_index - previous_index)]
        self._state.check_leader_entry(*(committed[-1][1:3] if committed else (previous_index, message["prev_term"])))
        if previous_index < log.base_index:
            # Entries up to the log's base are committed, and therefore match. Skip them.
            entries = entries[log.base_index - previous_index :]
        elif log.term_at(previous_index) != message["prev_term"]:
            self._respond(sender, message, ok=False, index=self._resend_index(previous_index))
            return
        self._append_new(entries)
        matched = max(matched, log.base_index)
        self._state.commit(min(message["commit"], matched))
        self._respond(sender, message, ok=True, index=matched)

    def _respond(self, sender: str, message: Message, *, ok: bool, index: int) -> None:
        """Send an append response. An acknowledgement waits until the entries are durable; a rejection does not."""
        state = self._state
        response = {"type": "append_response", "term": state.term, "seq": message["seq"], "ok": ok, "index": index}
        state.outbox.send(sender, state.add_room_report(response), after=state.log.lsn if ok else 0)

    def _append_new(self, entries: tuple[LogEntry, ...]) -> None:
        """Append the entries that the log lacks, after truncating it from the first conflicting entry, if any."""
        log = self._state.log
        known_count = 0
        # Count the leading entries that the log already has with the same term.
        if entries and entries[0][1] <= log.last_index:
            for _, index, term in entries:
                if log.term_at(index) != term:
                    break
                known_count += 1
        if known_count == len(entries):
            return
        new_entries = entries[known_count:]
        # If the log already uses the index of the first new entry, it has a conflicting entry there.
        if new_entries[0][1] <= log.last_index:
            if new_entries[0][1] <= self._state.commit_index:
                raise self._state.fatal(f"the leader tried to overwrite committed entry {new_entries[0][1]}")
            self._truncate_from(new_entries[0][1])
        log.extend(new_entries)
        for data, index, _ in new_entries:
            if data[:1] == MEMBERSHIP:
                self._membership.adopt(index, data)

    def _truncate_from(self, index: int) -> None:
        """Remove the entries from `index` on, along with their membership changes and pending proposals."""
        self._state.log.cut_from(index)
        self._membership.cut(index)
        self._proposals.mark_lost(index)

    def _resend_index(self, previous: int) -> int:
        """Return the index from which the leader should resend, after a mismatch at index `previous`.

        That is the index after the end of this log, or the first uncommitted entry of the conflicting term.
        """
        log = self._state.log
        commit_index = self._state.commit_index
        if previous > log.last_index:
            return log.last_index + 1
        term = log.term_at(previous)
        index = previous
        while index > max(log.base_index, commit_index) and log.term_at(index - 1) == term:
            index -= 1
        return max(index, commit_index + 1)
