"""Report Raft's state to operators: the status of a node, and a log line when the leader changes.

`level_waits_for` has the reasons why the store does not move to the next storage level.
"""

import logging
from collections.abc import Iterable

from raftsafe.model.api.answers_cluster import Disk, Replica, VolumeFault
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.membership import name_of
from raftsafe.node.raft.pinned import CANDIDATE, LEADER

log = logging.getLogger("raft")


class RaftStatus(Replica, frozen=True, kw_only=True):
    """The API's `Replica`, with additional fields for use inside the node."""

    last_term: int = 0
    """The term of the entry at `last_index`."""
    in_touch_ms: int = 0
    """When this node last had a quorum; 0 if it has had none since it started."""
    stale: bool = False
    """Whether this node may lack changes that other nodes have."""


def role_of(core: Core) -> str:
    if core.membership.blank:
        return "blank"
    if not core.membership.is_voter:
        return "learner"
    return {LEADER: "leader", CANDIDATE: "candidate"}.get(core.state.role, "follower")


def status_of(
    core: Core,
    name: str,
    configured: Iterable[str],
    level_waits_for: tuple[str, ...],
    disk: Disk,
    emptied: tuple[str, ...],
    in_touch_ms: int,
    *,
    may_be_ready: bool,
    unresolved: tuple[str, ...] = (),
    volume_faults: tuple[VolumeFault, ...] = (),
) -> RaftStatus:
    """Build a node's status from its core and from what its driver knows.

    `configured` has the names in SAFE_PEERS, and `emptied` the voters whose pods have blank disks. `may_be_ready` is
    the driver's condition for readiness; the node must also have a quorum and a healthy disk, and have caught up.

    `in_touch_ms` is when this node last had a quorum.
    """
    state = core.state
    config = core.membership.config
    quorum = core.has_quorum
    return RaftStatus(
        name=name,
        member=core.member,
        state=role_of(core),
        leader=name_of(state.leader) if state.leader else None,
        term=state.term,
        commit_index=max(state.commit_index, core.follower.leader_commit),
        applied=state.last_applied,
        last_index=core.log.last_index,
        voters=tuple(name_of(member) for member in config.voters),
        learners=tuple(name_of(member) for member in config.learners),
        size=len(config.wanted(configured)),
        connected=tuple(sorted({name_of(member) for member in state.connected})),
        quorum=quorum,
        # `disk.trouble` comes from the WAL thread, which notices a problem slightly before the core does.
        ready=may_be_ready
        and quorum
        and state.disk_ok
        and not disk.trouble
        and core.follower.caught_up
        and core.receiver.installing is None,
        disk_ok=state.disk_ok,
        disk=disk,
        level=core.machine.level,
        newest_level=core.machine.newest_level,
        level_waits_for=level_waits_for,
        last_term=core.log.last_term,
        emptied=emptied,
        unresolved=unresolved,
        volume_faults=volume_faults,
        in_touch_ms=in_touch_ms,
        stale=core.stale,
    )


class LeaderChangeLogger:
    """Logs changes of the leader, as the pod `name` sees them."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._logged: tuple[bool, str | None, int] = (False, None, 0)
        """(Whether this node leads, the leader, the term) as last logged."""

    def after_step(self, core: Core) -> None:
        """Log the leader if it or the term has changed. Successive terms without a leader are logged once."""
        state = core.state
        current = (state.leading, state.leader, state.term)
        if current == self._logged or (state.leader is None and self._logged[1] is None):
            return
        self._logged = current
        if state.leading:
            log.info("%s is the leader in term %d", self._name, state.term)
        elif state.leader is not None:
            log.info("%s follows %s in term %d", self._name, name_of(state.leader), state.term)
        else:
            log.warning("%s has no leader in term %d", self._name, state.term)
