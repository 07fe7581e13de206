"""Inspects all disks to verify each of a node's statements when it is made: a commit, leadership, or its log at
startup.

Most counting bugs lose a write only if particular nodes fail at a particular moment. The witness recounts from the
disks instead of trusting any node, so it detects the bug itself. Disks are identified by member ID, so a lost disk
still counts for what it held at the time.
"""

import dataclasses
from typing import Any

from raftsafe.node.raft.interfaces import MEMBERSHIP, SnapshotMeta
from raftsafe.node.raft.log import ADD, CUT, HARD, RESET, Op
from raftsafe.node.raft.membership import Config


@dataclasses.dataclass
class Held:
    """What a disk holds at least: terms by index, above what a snapshot covers."""

    terms: dict[int, int] = dataclasses.field(default_factory=dict)
    covered: int = 0

    def cut(self, index: int) -> None:
        while self.terms and next(reversed(self.terms)) >= index:
            self.terms.popitem()


class Witness:
    """Told by the world what reaches the disks (`begun`, `written`, `placed`), and asked whether a claim is true."""

    def __init__(self) -> None:
        self.disks: dict[str, Held] = {}
        self.votes: dict[tuple[str, int], str] = {}
        # Committed configurations by log index, in this order.
        self.configs: dict[int, Config] = {0: Config()}
        self._counted_by = Config()  # the configuration of the leader that committed last
        self._commits: dict[int, int] = {}  # by term, the last index that its leader committed

    # -- what is on the disks ------------------------------------------------------------------------------------
    def begun(self, core: Any, ops: list[Op]) -> None:
        """From now on a crash may leave the disk without what these operations drop."""
        for op in ops:
            if op[0] in (CUT, RESET):
                self.disks[core.member].cut(op[1] if op[0] == CUT else 0)
                self.follows_its_log(core)

    def written(self, member: str, ops: list[Op]) -> None:
        held = self.disks[member]
        for op in ops:
            if op[0] == ADD:
                held.terms.update(dict.fromkeys(range(op[1], op[1] + len(op[3])), op[2]))
            elif op[0] in (CUT, RESET):
                held.cut(op[1] if op[0] == CUT else 0)
            elif op[0] == HARD:
                self.voted(member, op[1], op[2])

    def voted(self, member: str, term: int, vote: str | None) -> None:
        if vote is not None:
            known = self.votes.setdefault((member, term), vote)
            assert known == vote, f"{member} voted for {known} and for {vote} in term {term}"

    def placed(self, member: str, meta: SnapshotMeta) -> None:
        """A snapshot is durable. Whoever wrote it, it says what was committed."""
        self.disks[member].covered = meta.index
        config = self.config_at(meta.index)
        assert Config(*meta.config) == config, (
            f"{member} has a snapshot to {meta.index} with {meta.config}, not {config}"
        )

    def restarted(self, core: Any) -> None:
        """What was durable is there again, and what is there now counts as durable."""
        log, known = core.log, self.disks.get(core.member, Held())
        if known.terms:
            index, term = next(reversed(known.terms.items()))
            assert index <= log.base_index or log.term_at(index) == term, f"{core.member} has lost entry {index}"
        self.disks[core.member] = Held({index: term for _, index, term in log.entries[1:]}, core.state.last_applied)
        self.voted(core.member, core.state.term, core.state.voted_for)

    # -- claims --------------------------------------------------------------------------------------------------
    def holds(self, core: Any) -> None:
        """What the log calls durable, and tells its leader, is on the disk."""
        log, disk = core.log, self.disks[core.member]
        index = log.durable_index
        assert index <= max(disk.covered, log.base_index) or disk.terms.get(index) == log.term_at(index), (
            f"{core.member} calls entry {index} durable, which is not on its disk"
        )

    def leads(self, core: Any) -> None:
        """A majority has voted for it, on disk, and it has every entry that was committed in an earlier term."""
        votes = sum(
            self.votes.get((member, core.state.term)) == core.member for member in core.membership.config.voters
        )
        assert votes > len(core.membership.config.voters) // 2, (
            f"{core.member} leads term {core.state.term} with {votes} votes"
        )
        for term, index in self._commits.items():
            assert term >= core.state.term or index < core.log.base_index or core.log.term_at(index) == term, (
                f"{core.member} leads term {core.state.term} without committed entry {index}"
            )

    def commits(self, core: Any) -> None:
        """A majority has the newest entry that its leader calls committed, on disk; and it is one of the leader's term
        (figure 8 of the paper: an older one may still be overwritten)."""
        index, voters = core.state.commit_index, core.membership.config.voters
        term, self._counted_by = core.log.term_at(index), core.membership.config
        assert term == core.state.term, (
            f"{core.member} counted copies of entry {index} of term {term} in term {core.state.term}"
        )
        disks = [self.disks[member] for member in voters if member in self.disks]
        copies = sum(index <= disk.covered or disk.terms.get(index) == term for disk in disks)
        assert copies > len(voters) // 2, f"{core.member} committed entry {index}, which {copies} of {len(voters)} hold"
        self._commits[term] = index

    def discards(self, core: Any, committed: dict[int, tuple[int, bytes]]) -> None:
        """A member deletes its files: a majority has the newest committed entry on other disks."""
        self.disks[core.member] = Held()
        index = max(committed)
        # The leader may have counted by a configuration that is not committed yet.
        configs = self.config_at(index), self._counted_by
        holders = {
            m for m, disk in self.disks.items() if index <= disk.covered or disk.terms.get(index) == committed[index][0]
        }
        assert any(len(holders & set(config.voters)) > len(config.voters) // 2 for config in configs), (
            f"{core.member} deletes its files, and only {sorted(holders)} hold entry {index}"
        )

    def heard(self, core: Any, message: dict[str, Any]) -> None:
        """A follower does not hold back an entry that it has from the leader who calls it committed."""
        if message["type"] == "heartbeat" and message["term"] == core.state.term == core.log.term_at(
            message["committed"]
        ):
            assert core.state.commit_index >= message["committed"], f"{core.member} stays behind its own log"

    def changes(self, core: Any) -> None:
        """A leader whose newest configuration is not committed: one voter came or went since the last that is, and its
        own first entry is (the mistake of 2015 in the thesis's 4.1)."""
        log, old = core.log, self.config_at(core.state.commit_index)
        own = log.term_at(core.membership.config_index) == core.state.term
        assert not own or log.term_at(core.state.commit_index) == core.state.term, (
            f"{core.member} changed members too early"
        )
        moved = set(old.voters) ^ set(core.membership.config.voters)
        assert len(moved) <= 1 or not old.voters, f"{core.member} changed {sorted(moved)} at once"

    def config_at(self, index: int) -> Config:
        return next(config for at, config in reversed(self.configs.items()) if at <= index)

    def follows_its_log(self, core: Any) -> None:
        """The configuration in force is the newest in the log, committed or not."""
        entries = reversed(core.log.entries[1:])
        newest = next((Config.parse(data) for data, _, _ in entries if data[:1] == MEMBERSHIP), None)
        expected = newest if newest is not None else self.config_at(core.log.base_index)
        assert core.membership.config == expected, (
            f"{core.member} goes by {core.membership.config}, its log says {expected}"
        )
