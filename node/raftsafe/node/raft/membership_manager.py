"""Decide the membership changes that a leader makes automatically, one committed step at a time.

A wiped or replaced volume is a new member with an old pod name (membership.py), and joins without an operator. It
starts as a learner, and becomes a voter once it has caught up. A voter is removed only if the remaining voters can
commit the removal. A scale-down removes the highest ordinals first. The leader goes last: it hands over, and its
successor removes it.
"""

from collections.abc import Set

from raftsafe.node.raft.core import Core
from raftsafe.node.raft.interfaces import Accepted
from raftsafe.node.raft.membership import Config, is_older, name_of


class MembershipManager:
    """Schedules the membership checks: every `pause` seconds, and as soon as its last change is committed.

    The immediate check matters because replacing a disk takes two changes, with one voter fewer in between.
    """

    def __init__(self, pause: float) -> None:
        self._interval = pause
        self._checked_at = 0.0
        """When the last check ran."""
        self.changed = False
        """Whether the last check proposed a change."""
        self.new: set[str] = set()
        """The peers that had never been members when they connected, and have not become members since."""

    def greeted(self, member: str, *, new: bool) -> None:
        """Record whether a peer that just connected reports that it has never been a member."""
        if new:
            self.new.add(member)
        else:
            self.new.discard(member)

    def due(self, core: Core) -> bool:
        """Return whether a check is due, and if so, restart the interval."""
        now = core.clock.now()
        committed = self.changed and core.membership.config_index <= core.state.commit_index
        if not committed and now - self._checked_at < self._interval:
            return False
        self._checked_at = now
        self.changed = False
        return True

    def act(self, core: Core, configured: Set[str]) -> Config | None:
        """Run one check, and return the configuration that was proposed, if any.

        A leader proposes the next change. A follower asks its leader to hand over if the leader's disk is being
        replaced.
        """
        state = core.state
        self.new = (self.new & state.connected) - core.membership.at(state.commit_index).members
        if state.leader is not None and leader_is_replaced(core, self.new):
            state.outbox.send(state.leader, {"type": "step_aside", "term": state.term})
        change = act(core, configured, self.new)
        self.changed = change is not None
        return change


def act(core: Core, configured: Set[str], new: Set[str] = frozenset()) -> Config | None:
    """Propose the next membership change if this member leads and one is needed. Return it, or None.

    `configured` has the names in SAFE_PEERS, which apply until the log sets a cluster size. `new` has the peers that
    have never been members.
    """
    # Let a handover finish. If each check restarted it, it would never time out, and writes would stay blocked.
    state = core.state
    membership = core.membership
    if not state.leading or core.handover.target is not None or membership.config_index > state.commit_index:
        return None
    caught_up = core.replication.check_catch_up()
    config = membership.config
    own = core.member
    connected = state.connected | {own}
    eligible = (connected & config.members) | newcomers(config, connected, new)
    change = next_step(config, eligible, caught_up, config.wanted(configured), own)
    if change is None:
        return None
    # The leader does not remove itself. It transfers the leadership, and its successor makes the change.
    if own in config.voters and own not in change.voters:
        core.handover.begin()
        return None
    return change if isinstance(core.propose_config(change), Accepted) else None


def next_step(
    config: Config, connected: Set[str], caught_up: Set[str], names: Set[str], own: str = ""
) -> Config | None:
    """Return the next configuration to propose after the committed `config`, or None if no change is needed.

    In order of priority: add a connected disk as a learner; drop an unwanted learner; remove the voter that a caught-up
    learner replaces, or promote that learner; remove an unwanted voter.

    `connected` has the connected members and eligible new disks, including this leader, `own`. `names` has the pod
    names that belong in the cluster.
    """
    joining = sorted(member for member in connected - config.members if name_of(member) in names)
    if joining:
        newcomer = joining[0]
        # The new disk replaces any learner that has the same pod name.
        others = {member for member in config.learners if name_of(member) != name_of(newcomer)}
        return config.with_(learners=others | {newcomer})
    # A learner is removed only after the voter with its name. Otherwise it would appear to be replaced by that voter.
    kept_names = {*names, *map(name_of, config.voters)}
    unwanted = [member for member in config.learners if name_of(member) not in kept_names]
    if unwanted:
        return config.with_(learners=set(config.learners) - {unwanted[0]})
    for learner in sorted(
        member for member in set(config.learners) & caught_up & connected if name_of(member) in names
    ):
        replaced = {member for member in config.voters if name_of(member) == name_of(learner)}
        if not replaced:
            return config.with_(voters=set(config.voters) | {learner}, learners=set(config.learners) - {learner})
        # Remove the old disk first, if a majority of the remaining voters is connected. A later step promotes the
        # learner.
        remaining = set(config.voters) - {min(replaced)}
        if remaining and len(remaining & connected) >= len(remaining) // 2 + 1:
            return config.with_(voters=remaining)
    return _remove_unwanted_voter(config, connected, names, own)


def _ordinal(member: str) -> tuple[int, str]:
    """Return a sort key that orders members by their pod's StatefulSet ordinal."""
    number = name_of(member).rpartition("-")[2]
    return (int(number) if number.isdecimal() else 0, member)


def _remove_unwanted_voter(config: Config, connected: Set[str], names: Set[str], own: str) -> Config | None:
    """Return the configuration without one voter whose name is not in `names`, or None if none can be removed.

    Disconnected voters go first, then the highest ordinals, as in a StatefulSet, and the leader last. A connected
    majority must remain.
    """
    leaving = [voter for voter in config.voters if name_of(voter) not in names]
    leaving.sort(key=_ordinal, reverse=True)
    # The sort is stable, so the order of the ordinals is kept within each group.
    leaving.sort(key=lambda member: (member in connected, member == own))
    for member in leaving:
        remaining = set(config.voters) - {member}
        if remaining and len(remaining & connected) >= len(remaining) // 2 + 1:
            return config.with_(voters=remaining)
    return None


# -- replacement of a disk by another with the same pod name -------------------------------------------------------
# A pod on a partitioned Kubernetes node can keep running after it was replaced, so both disks may be connected at once.
# No record of replacements is stored. A leader sends a learner nothing until its admission is committed, so any disk
# that is not new (`Membership.new`) was once a member. If it no longer is, and a member has its name, it was replaced.
def _namesakes(member: str, members: Set[str]) -> set[str]:
    """Return the other IDs in `members` that have the same pod name as `member`."""
    return {other for other in members if name_of(other) == name_of(member) and other != member}


def replaced_by(core: Core, member: str, *, new: bool, peer_config_index: int) -> str | None:
    """Return the ID of the member that has replaced the peer `member`, or None if it was not replaced.

    `new` means that the peer has never been a member. If the peer's newest configuration is beyond the local commit
    index, only a leader can tell that it was replaced.
    """
    state = core.state
    membership = core.membership
    committed = membership.at(state.commit_index).members
    if (
        new
        or member in committed | membership.config.members
        or (peer_config_index > state.commit_index and not state.leading)
    ):
        return None
    return max(_namesakes(member, committed), default=None)


def newcomers(config: Config, connected: Set[str], new: Set[str]) -> set[str]:
    """Return the connected disks that may become learners. `new` has those that have never been members.

    A new disk can be a leftover too, if its Kubernetes node was partitioned before it joined. It therefore waits while
    a learner or a younger disk with the same pod name is connected.
    """
    eligible = set()
    for member in connected - config.members:
        rivals = _namesakes(member, connected & (config.members | new))
        # A former member whose pod name now belongs to another member was replaced, and must not return.
        if _namesakes(member, config.members) and member not in new:
            continue
        if not any(rival in config.learners or is_older(member, rival) for rival in rivals):
            eligible.add(member)
    return eligible


def leader_is_replaced(core: Core, new: Set[str]) -> bool:
    """Return whether this follower is connected to a disk that should replace the leader's.

    Pods with the same name never connect to each other, so the leader can neither see that disk nor replicate to it.
    """
    leader = core.state.leader
    config = core.membership.config
    connected = core.state.connected
    if leader is None or leader not in connected:
        return False
    return bool(_namesakes(leader, newcomers(config, connected, new) | (connected & set(config.learners))))
