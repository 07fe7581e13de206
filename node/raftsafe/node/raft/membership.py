"""Track the cluster's voters and learners through the configurations in the log, one change at a time.

A member ID consists of the pod name and the identity of its disk ("safe-0.4f1c..."). A wiped volume is therefore a new
member, and cannot vote again under the old ID. A configuration takes effect as soon as it is appended (Ongaro's thesis,
4.1), also after a restart, and is undone if its entry is truncated.

The `configured` names are the pod names in SAFE_PEERS.
"""

import dataclasses
from collections.abc import Iterable, Set
from typing import Any

from raftsafe.model.errors import Fatal
from raftsafe.node.raft import codec
from raftsafe.node.raft.interfaces import MEMBERSHIP, Accepted, Decision, Refused, SnapshotMeta
from raftsafe.node.raft.state import RaftState
from raftsafe.node.settings import pod_names


def name_of(member: str) -> str:
    """Return the pod name in a member ID. The member's certificate has the same name."""
    return member.partition(".")[0]


def new_member(name: str, unique: bytes, wall_ms: int) -> str:
    """Return the member ID for a blank disk. It ends with the creation time, which earlier releases omit."""
    return f"{name}.{unique.hex()}.{wall_ms}"


def is_older(member: str, other: str) -> bool:
    """Return whether both IDs have a creation time, and that of `member` is earlier.

    Clocks can be wrong, so no safety rule may depend on this.
    """
    created_ms = _created_ms(member)
    other_created_ms = _created_ms(other)
    return created_ms is not None and other_created_ms is not None and created_ms < other_created_ms


def _created_ms(member: str) -> int | None:
    """Return the creation time in a member ID of the form "<pod name>.<random>.<time>", or None if it has none."""
    parts = member.split(".")
    return int(parts[2]) if len(parts) > 2 and parts[2].isdecimal() else None


MAX_SIZE = 9
"""The most members in a cluster. More voters would slow every commit and add little fault tolerance."""


@dataclasses.dataclass(frozen=True)
class Config:
    """The membership of a cluster. It is empty on a disk that has never been part of one."""

    voters: tuple[str, ...] = ()
    """The sorted IDs of the members that vote and count toward a majority."""
    learners: tuple[str, ...] = ()
    """The sorted IDs of the members that only receive the log."""
    size: int = 0
    """The desired number of pods, which are those with the lowest ordinals; 0 until it is set."""
    store: str = dataclasses.field(default="", compare=False)
    """The store's identity, derived from a founding member's ID; "" if an earlier release created the store.

    It is needed because entries of two different stores can have the same index and term.
    """

    @property
    def quorum(self) -> int:
        return len(self.voters) // 2 + 1

    @property
    def members(self) -> frozenset[str]:
        return frozenset(self.voters) | frozenset(self.learners)

    def wanted(self, configured: Iterable[str]) -> frozenset[str]:
        """Return the names of the desired pods: by `size` if it is set, and otherwise the `configured` names."""
        # Any member's name has the StatefulSet's prefix, from which `pod_names` builds the names.
        return frozenset(pod_names(name_of(self.voters[0]), self.size) if self.size else configured)

    def with_(
        self, voters: set[str] | None = None, learners: set[str] | None = None, size: int | None = None
    ) -> Config:
        """Return a copy with the given fields replaced."""
        return Config(
            tuple(sorted(self.voters if voters is None else voters)),
            tuple(sorted(self.learners if learners is None else learners)),
            self.size if size is None else size,
            self.store,
        )

    def packed(self) -> tuple[Any, ...]:
        """Return the fields as stored in entries and snapshots. An empty `store` is omitted."""
        fields = (self.voters, self.learners, self.size)
        return (*fields, self.store) if self.store else fields

    def entry(self) -> bytes:
        """Encode this configuration as the data of a log entry; `parse` reverses this."""
        return MEMBERSHIP + codec.pack(self.packed())

    @classmethod
    def parse(cls, entry: bytes) -> Config:
        return cls(*codec.unpack(entry[1:]))


def check_change(old: Config, new: Config) -> str:
    """Return why `new` may not directly follow `old`, or "" if it may. At most one voter may join or leave."""
    changed_voters = set(old.voters) ^ set(new.voters)
    if not new.voters:
        return "a cluster needs at least one voter"
    if len(changed_voters) > 1:
        return f"one voter at a time, not {len(changed_voters)}"
    if new.size != old.size and (type(new.size) is not int or not 1 <= new.size <= MAX_SIZE):
        return f"a cluster has 1 to {MAX_SIZE} members"
    if set(new.voters) & set(new.learners):
        return "a member is a voter or a learner, not both"
    joining = changed_voters & set(new.voters)
    if joining - set(old.learners):
        return "a member must be a learner before it becomes a voter"
    return ""


class Membership:
    """The configurations in this member's log, and the one that is in effect."""

    def __init__(self, state: RaftState) -> None:
        """Collect the configuration of the newest snapshot, and those in the log entries after it."""
        self._state = state
        latest = state.snapshots.latest()
        base = (latest.index, Config(*latest.config)) if latest is not None else (0, Config())
        self.configs = [base]
        """(log index, configuration), in index order. It is never empty, and the last one is in effect."""
        for data, index, _ in state.log.entries[1:]:
            if data[:1] == MEMBERSHIP and index > base[0]:
                self.configs.append((index, Config.parse(data)))
        self.activate_newest()

    def activate_newest(self) -> None:
        """Put the newest configuration into effect, committed or not. Call this whenever that one may have changed."""
        own = self._state.member
        self.config_index, self.config = self.configs[-1]
        self.peers = self.config.members - {own}
        """The voters and learners other than this member."""
        self.is_voter = own in self.config.voters
        """Whether this member is a voter in the configuration that is in effect."""

    @property
    def blank(self) -> bool:
        """Whether this disk belongs to no cluster yet."""
        return not self.config.voters

    @property
    def new(self) -> bool:
        """Whether this disk has not joined under its current ID.

        It is either blank, or has lost its log, and with it its former ID, but still has a snapshot.
        """
        log = self._state.log
        return self._state.member not in self.config.members and log.last_index == log.base_index

    def at(self, index: int) -> Config:
        """Return the configuration that was in effect at a log index."""
        return next(config for config_index, config in reversed(self.configs) if config_index <= index)

    def is_majority(self, members: set[str]) -> bool:
        """Return whether `members` include a majority of the current voters. Former voters do not count."""
        config = self.config
        return len(members & set(config.voters)) >= config.quorum

    def being_admitted(self, member: str) -> bool:
        """Return whether `member` was added as a learner by an entry that is not committed yet."""
        return member in self.config.learners and member not in self.at(self._state.commit_index).members

    # -- changes to the log --------------------------------------------------------------------------------------
    def adopt(self, index: int, entry: bytes) -> None:
        """Put the configuration in a newly appended entry into effect."""
        self.configs.append((index, Config.parse(entry)))
        self.activate_newest()

    def cut(self, index: int) -> None:
        """Undo the configurations from `index` on, because their entries were truncated."""
        while len(self.configs) > 1 and self.configs[-1][0] >= index:
            self.configs.pop()
        self.activate_newest()

    def rebase(self, meta: SnapshotMeta) -> None:
        """Start from an installed snapshot's configuration, and keep the later ones that are still in the log."""
        log = self._state.log
        # Each item is (log index, configuration). `term_at` returns None for an index that the log no longer has.
        later = [item for item in self.configs if item[0] > meta.index and log.term_at(item[0]) is not None]
        self.configs = [(meta.index, Config(*meta.config)), *later]
        self.activate_newest()

    def trim(self, index: int) -> None:
        """Drop the configurations that were already superseded at `index`, after the log was compacted to it."""
        # The oldest configuration is superseded if the log index of the second one is at or before `index`.
        while len(self.configs) > 1 and self.configs[1][0] <= index:
            self.configs.pop(0)

    # -- decisions -----------------------------------------------------------------------------------------------
    def decide_change(self, new: Config) -> Decision:
        """Decide whether this member may append the configuration `new` now."""
        state = self._state
        if not state.leading or state.commit_index < state.noop_index:
            return Refused("the leader's first entry is not committed yet")
        if self.config_index > state.commit_index:
            return Refused("the previous change is not committed yet")
        problem = check_change(self.config, new)
        return Refused(problem) if problem else Accepted()

    def decide_peer(self, name: str, configured: Set[str], peer_config_index: int) -> Decision:
        """Decide whether the pod `name` may connect. It is refused if it was removed, or never was a member.

        The `configured` names are always accepted. So is a peer whose newest configuration, at `peer_config_index`, is
        beyond this member's commit index: it may lead a cluster that has changed, and be the only source of that
        change.
        """
        commit_index = self._state.commit_index
        committed = self.at(commit_index)
        if not committed.voters or peer_config_index > commit_index or name in configured:
            return Accepted()
        members = {name_of(member) for member in committed.members | self.config.members}
        if name in members or name in committed.wanted(configured):
            return Accepted()
        return Refused(f"{name} is not a member of this cluster (configuration as of {commit_index})")

    def bootstrap(self, voters: tuple[str, ...]) -> None:
        """Form a new cluster by writing the full list of voters as entry 1 of a blank log.

        Raises Fatal if this disk is not blank or not in the list: only the disks that were seen blank may form it.
        """
        state = self._state
        if not self.blank or state.log.last_index != 0:
            raise Fatal("bootstrap refused: this disk already belongs to a cluster")
        if state.member not in voters:
            raise Fatal(f"bootstrap refused: {state.member} is not among {', '.join(voters)}")
        # Every voter writes the same entry by itself: at index 1 in term 0, with the lowest ID as the store's identity.
        entry = Config(tuple(sorted(voters)), store=min(voters)).entry()
        state.log.add(entry, 1, 0)
        self.adopt(1, entry)
