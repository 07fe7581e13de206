"""Decide what a member may do if its volume, or that of a peer, may have been restored from an older copy. Pure.

Raft is safe because a member never forgets a vote or an acknowledgement. A *copy* may have forgotten both. A member
knows that it is one if its files are not where it wrote them (origin.py), or if a peer reports that it has acknowledged
a committed entry beyond the end of its log.

**A copy is treated as a wiped volume, which loses nothing:**

1. It is *silent*: it does not campaign, vote, acknowledge or answer a heartbeat, so it counts toward no majority. To
   Raft, its member has crashed, and no number of crashes loses a write.
2. Like a damaged volume (rejoin.py), it asks the leader for a read index. The answer proves that a majority without it
   follows a leader, and a leader has every acknowledged write. Only then does it set its files aside.
3. It returns under a new member ID, so the votes that it forgot never count twice.

**The exception is a store that has lost its majority anyway.** If the members that are neither copies nor wiped are no
majority, step 2 could never end. The copies then take part, and stop being copies with the first leader. That is how a
store continues after all volumes were restored. One copy among three or more members never meets this condition. In a
store of two it does, and is harmless, because every majority includes the other member.

**A copy that nobody recognizes** can help to elect a leader that lacks committed entries. Three rules limit the harm.
They only withhold votes, skip terms or close connections, which Raft tolerates at any time:

- No candidate is supported whose log ends before an entry that a connected voter has committed. Without a restore, such
  a candidate cannot win anyway. After a start, a member waits briefly for all voters, so that it hears of such entries.
- A candidate skips many terms if it, or a peer, has seen no leader since it started. The forgotten terms are then not
  used again, so entries that differ also differ in their terms.
- Members whose committed entries contradict each other do not connect. The one outside the majority has *diverged*: it
  holds writes that the store has lost. It keeps them and stays silent, so that an operator can save them.

A *position* is the (term, index) of an entry. Within one history, positions are ordered like their indexes.
"""

import dataclasses
from collections.abc import Iterable, Mapping, Set
from typing import Final

from raftsafe.node.raft.interfaces import Message
from raftsafe.node.raft.log import Log
from raftsafe.node.raft.membership import Membership, name_of
from raftsafe.node.raft.replication import Replication
from raftsafe.node.raft.state import READ, RaftState

Position = tuple[int, int]
INQUIRY: Final[Message] = {"type": "read_index", "id": 0, "command": b""}
"""Asks a leader of any release to confirm that it has a majority. The IDs of other requests start at 1."""
INQUIRY_INTERVAL_SECONDS: Final = 0.25
_SKIPPED_TERMS: Final = (1000, 2000)
"""The range of the step to the next term, if a volume may have been restored since the last leader."""


@dataclasses.dataclass(frozen=True)
class Report:
    """What a peer says about its volume in its greeting. Release 0.11.0 says only whether it is blank or new."""

    blank: bool
    new: bool
    copy: bool
    restarted: bool
    """Whether its process has seen no leader."""
    quorum: bool
    committed: Position | None
    acknowledged: Mapping[str, int]
    """For each member, a committed index that it acknowledged while the peer was the leader."""
    diverged: Set[str]
    """The members that the peer knows to have diverged, which may include itself."""

    @classmethod
    def parse(cls, greeting: Message) -> Report:
        return cls(
            blank=greeting.get("blank") is True,
            new=greeting.get("new") is True,
            copy=greeting.get("copy") is True,
            restarted=greeting.get("restarted") is True,
            quorum=greeting.get("quorum") is True,
            committed=greeting.get("committed"),
            acknowledged=greeting.get("acknowledged", {}),
            diverged=frozenset(greeting.get("diverged", ())),
        )


def contradicts(log: Log, commit_index: int, committed: Position) -> bool:
    """Return whether an entry that a peer has committed cannot be in the same history as this member's."""
    term, index = committed
    if index > commit_index:
        return term < (log.term_at(commit_index) or 0)
    return log.contradicts(index, term)


def is_majority_lost(names: Set[str], lost: Set[str]) -> bool:
    """Return whether the pods `names` have no majority without those whose volumes are copies or wiped."""
    return 2 * len(names - lost) <= len(names)


class Restores:
    """What this member knows about restored volumes. Only core.py changes it."""

    def __init__(self, state: RaftState, membership: Membership, replication: Replication) -> None:
        self._state = state
        self._membership = membership
        self._replication = replication
        self.is_copy = False
        self.diverged: frozenset[str] = frozenset()
        """The members that are known to have diverged. If this member has, it is the only one."""
        self.is_silent = False
        """Whether this member takes no part in Raft, because it is a copy that must wait, or has diverged."""
        self.may_set_aside = False
        """Whether the store can do without this copy. The driver then restarts it as a new member."""
        self.must_greet_again = False
        """Whether the driver must close all connections, because their greetings are outdated. It clears this."""
        self._reports: dict[str, Report] = {}
        """The report of each connected peer."""
        self._acknowledged: dict[str, int] = {}
        self._has_seen_leader = False
        self._has_met_restarted_peer = False
        """Whether a peer that had seen no leader has connected since this member last heard from one."""
        self._gather_until = state.clock.now() + state.timing.gather
        self._ask_at = 0.0

    @property
    def has_diverged(self) -> bool:
        return self._state.member in self.diverged

    def _committed(self) -> Position:
        state = self._state
        return state.log.term_at(state.commit_index) or 0, state.commit_index

    def _decide_silence(self) -> None:
        names = {name_of(member) for member in self._membership.config.members}
        lost = {name_of(member) for member, report in self._reports.items() if report.copy or report.new}
        lost.add(name_of(self._state.member))
        # A blank copy has nothing that a store could need or continue from.
        is_blank_copy = self.is_copy and self._membership.blank
        self.may_set_aside |= is_blank_copy
        self.is_silent = self.has_diverged or self.may_set_aside or (self.is_copy and not is_majority_lost(names, lost))

    def resume(self, *, is_copy: bool, diverged: Iterable[str], term_starts: Iterable[Position]) -> None:
        """Start with what the volume shows, before any peer connects."""
        self.is_copy = is_copy
        self.diverged = frozenset(diverged)
        # If the files were copied one by one, the record can be ahead of the log.
        state = self._state
        state.log.term_starts = tuple((term, first) for term, first in term_starts if first <= state.commit_index)
        self._decide_silence()

    # -- peers ---------------------------------------------------------------------------------------------------
    def greeting(self, *, has_quorum: bool) -> Message:
        """Return the fields that `Report.parse` reads."""
        self.note_acknowledgements()
        return {
            "blank": self._membership.blank,
            "new": self._membership.new,
            "copy": self.is_copy,
            "restarted": not self._has_seen_leader,
            "quorum": has_quorum,
            "committed": self._committed(),
            "acknowledged": dict(self._acknowledged),
            "diverged": sorted(self.diverged),
        }

    def note_acknowledgements(self) -> None:
        """On a leader, remember the committed entries that each peer has. No later leader removes them from its log."""
        state = self._state
        if state.leading:
            self._acknowledged = {
                member: max(self._acknowledged.get(member, 0), min(progress.match, state.commit_index))
                for member, progress in self._replication.progress.items()
            }

    def admits(self, member: str, report: Report, *, has_quorum: bool) -> bool:
        """Return whether a peer shares this member's history. If not, note which of the two has diverged, if known."""
        state = self._state
        # `safe recover` needs a diverged member to see that the other disks are blank.
        if report.blank or self._membership.blank:
            return True
        if self.has_diverged:
            return False
        is_contradicted = state.member in report.diverged or (
            report.committed is not None and contradicts(state.log, state.commit_index, report.committed)
        )
        if member in report.diverged or (is_contradicted and has_quorum):
            self.diverged |= {member}
        elif is_contradicted and report.quorum:
            self.diverge()
        return not is_contradicted and member not in self.diverged

    def diverge(self) -> None:
        """Record that the store has continued without entries that this member has committed."""
        self.diverged = frozenset({self._state.member})
        self.is_silent = self.must_greet_again = True

    def connected(self, member: str, report: Report) -> None:
        state = self._state
        self._reports[member] = report
        self._has_met_restarted_peer |= report.restarted
        if not self.is_copy and report.acknowledged.get(state.member, 0) > state.log.last_index:
            self.is_copy = self.must_greet_again = True
        self._decide_silence()

    def disconnected(self, member: str) -> None:
        self.note_acknowledgements()
        self._reports.pop(member, None)
        self._decide_silence()

    def receive_while_silent(self, sender: str, message: Message) -> None:
        """On a copy, answer a heartbeat with an inquiry, and take note of its confirmation. Ignore everything else."""
        state = self._state
        if self.has_diverged:
            return
        if message["type"] == "heartbeat" and state.clock.now() >= self._ask_at:
            self._ask_at = state.clock.now() + INQUIRY_INTERVAL_SECONDS
            state.outbox.send_now(sender, INQUIRY)
        elif message["type"] == "outcome" and message["outcome"] == READ and sender in self._reports:
            # After a restore of all volumes, this copy may be newer than the leader's. The greetings rule that out only
            # if the leader had committed at least as much by then.
            committed = self._reports[sender].committed
            if committed is None or committed >= self._committed():
                self.may_set_aside = True
            else:
                self.must_greet_again = True

    # -- elections -----------------------------------------------------------------------------------------------
    def saw_leader(self) -> None:
        """Record that this member leads or follows. If it was a copy, the store has continued with it."""
        self._has_seen_leader = True
        self._has_met_restarted_peer = self.is_copy = False

    def may_elect(self, log_end: Position) -> bool:
        """Return whether this member may support a candidate, or be one, whose log ends at this position."""
        state = self._state
        voters = set(self._membership.config.voters) - {state.member}
        may_be_restored = not self._has_seen_leader and state.log.last_term > 0
        # The store may have grown since a copy was its only voter.
        is_complete = voters <= state.connected if voters else not self.is_copy
        if may_be_restored and not is_complete and state.clock.now() < self._gather_until:
            return False
        # A copy may be silent, so only the other copies leave the election to it.
        reports = [report for member, report in self._reports.items() if member in voters]
        ahead = [report for report in reports if report.committed is not None and report.committed > log_end]
        return not self.is_silent and all(report.copy and not self.is_copy for report in ahead)

    def term_step(self) -> int:
        """Return by how much this member raises the term when it becomes a candidate."""
        state = self._state
        may_be_restored = not self._has_seen_leader or self._has_met_restarted_peer
        if may_be_restored and state.log.last_term and self._membership.peers:
            return int(state.clock.uniform(*_SKIPPED_TERMS))
        return 1
