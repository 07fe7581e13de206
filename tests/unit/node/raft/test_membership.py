"""The rules for membership changes: which members are wanted, which may join, and what persists."""

from typing import Any

import pytest

from raftsafe.model.errors import Fatal
from raftsafe.node.raft import codec
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.interfaces import Accepted, Refused, SnapshotMeta, Timing
from raftsafe.node.raft.log import Log
from raftsafe.node.raft.membership import MAX_SIZE, Config, check_change

from ....fakes.manual_clock import ManualClock
from .rig import Machine, NoSnapshots, Rig

SPOKEN = frozenset({"safe-0"})  # what SAFE_PEERS says


class Snapshots(NoSnapshots):
    def __init__(self, meta: SnapshotMeta | None = None) -> None:
        self.meta = meta

    def latest(self) -> SnapshotMeta | None:
        return self.meta


def members(*ordinals: int) -> tuple[str, ...]:
    return tuple(f"safe-{ordinal}.1" for ordinal in ordinals)


def core(*configs: Config, committed: int, snapshot: SnapshotMeta | None = None) -> Core:
    """safe-0 with these configurations in its log, at index 1, 2, ..., (after the snapshot)."""
    log = Log()
    if snapshot is not None:
        log.entries = [(b"", snapshot.index, snapshot.term)]
    for config in configs:
        log.add(config.entry(), log.last_index + 1, 1)
    log.commit_hint = committed
    return Core("safe-0.1", log, Machine(), Snapshots(snapshot), ManualClock(0.0, longest_jitter=True), Timing())


def test_size_in_the_log_overrides_the_configured_names() -> None:
    config = Config(members(0, 1, 2))
    assert config.wanted({"safe-0", "safe-1"}) == {"safe-0", "safe-1"}
    assert config.with_(size=4).wanted({"safe-0"}) == {"safe-0", "safe-1", "safe-2", "safe-3"}


def test_configuration_from_an_entry_or_a_snapshot_survives_a_restart() -> None:
    config = Config(members(0, 1), members(2), 3)
    assert Config.parse(config.entry()) == config
    meta = SnapshotMeta(9, 1, (config.voters, config.learners, config.size), 0, b"")
    assert SnapshotMeta.parse(codec.unpack(codec.pack(meta.packed()))) == meta
    assert core(committed=0, snapshot=meta).membership.config == config
    newer = config.with_(voters=set(members(0, 1, 2)), learners=set(), size=5)
    assert core(newer, committed=10, snapshot=meta).membership.config == newer


def test_truncating_an_entry_undoes_its_configuration() -> None:
    one, two = Config(members(0, 1, 2)), Config(members(0, 1, 2), (), 5)
    node = core(one, two, committed=1)
    assert node.membership.config == two
    node.membership.cut(2)
    assert node.membership.config == one


@pytest.mark.parametrize("size", [0, -1, MAX_SIZE + 1, True, "3"])
def test_invalid_cluster_size_is_refused(size: Any) -> None:
    old = Config(members(0, 1, 2), (), 3)
    assert "1 to 9 members" in check_change(old, Config(old.voters, (), size))


def test_removed_member_may_not_connect() -> None:
    node = core(Config(members(0, 1, 2, 3), (), 5), Config(members(0, 1, 2), (), 3), committed=2)
    assert "safe-3 is not a member" in node.membership.decide_peer("safe-3", SPOKEN, 1).reason
    assert isinstance(node.membership.decide_peer("safe-3", SPOKEN, 2), Refused)  # what it knows is known here too
    assert isinstance(node.membership.decide_peer("other", SPOKEN, 0), Refused)
    for name in ("safe-0", "safe-1", "safe-2"):
        assert node.membership.decide_peer(name, frozenset(), 0) == Accepted()


def test_removed_member_is_refused_only_once_the_removal_is_committed() -> None:
    node = core(Config(members(0, 1, 2, 3), (), 4), Config(members(0, 1, 2), (), 3), committed=1)
    assert node.membership.decide_peer("safe-3", SPOKEN, 1) == Accepted()


def test_desired_or_configured_pod_may_connect() -> None:
    node = core(Config(members(0, 1, 2), (), 4), committed=1)
    assert node.membership.decide_peer("safe-3", SPOKEN, 0) == Accepted()
    assert isinstance(node.membership.decide_peer("safe-4", SPOKEN, 0), Refused)
    assert node.membership.decide_peer("safe-4", frozenset({"safe-4"}), 0) == Accepted()


def test_member_with_an_old_configuration_accepts_an_unknown_leader() -> None:
    """Only that leader can tell it what the cluster looks like now."""
    node = core(Config(members(0, 1, 2), (), 3), committed=1)
    assert node.membership.decide_peer("safe-4", SPOKEN, 17) == Accepted()


def test_blank_disk_accepts_every_peer() -> None:
    assert core(committed=0).membership.decide_peer("safe-9", SPOKEN, 0) == Accepted()


def test_bootstrap_requires_a_blank_disk_that_is_among_the_voters() -> None:
    with pytest.raises(Fatal, match="already belongs"):
        core(Config(members(0)), committed=1).bootstrap(members(0, 1))
    with pytest.raises(Fatal, match="not among"):
        core(committed=0).bootstrap(members(1, 2))


def test_membership_change_waits_for_the_previous_one_and_the_leaders_first_entry(rig: Rig) -> None:
    learner = rig.core.membership.config.with_(learners={"d.1"})
    assert isinstance(rig.core.propose_config(learner), Refused)
    rig.lead(settled=False)
    assert "first entry" in rig.core.propose_config(learner).reason
    rig.receive("b.1", type="append_response", term=1, seq=99, ok=True, index=rig.core.log.last_index)
    rig.step()
    assert rig.core.propose_config(learner) == Accepted()
    assert "previous change" in rig.core.propose_config(rig.core.membership.config.with_(size=5)).reason
    assert rig.core.membership.config == learner, "in force from the moment it is appended"
    rig.step(flush=True)
    rig.receive("b.1", type="append_response", term=1, seq=99, ok=True, index=rig.core.log.last_index)
    rig.step()
    rig.core.resize(5, "token")
    rig.step(flush=True)
    rig.receive("b.1", type="append_response", term=1, seq=99, ok=True, index=rig.core.log.last_index)
    rig.step()
    assert (
        rig.completions == [("token", "applied", rig.core.membership.config_index)]
        and rig.core.membership.config.size == 5
    )
    rig.core.resize(99, "token")
    rig.step()
    assert rig.completions == [("token", "refused", "a cluster has 1 to 9 members")]
