from types import SimpleNamespace
from typing import Any

from raftsafe.node.raft import membership_manager
from raftsafe.node.raft.membership import Config, check_change
from raftsafe.node.raft.membership_manager import MembershipManager, next_step

NAMES = {"a", "b", "c"}
FULL = Config(("a.1", "b.1", "c.1"))


def run(config: Config, connected: set[str]) -> list[Config]:
    """Let it act until it has nothing to do; every learner is level with the leader."""
    steps: list[Config] = []
    while (change := next_step(config, connected, set(config.learners), NAMES)) is not None:
        assert check_change(config, change) == ""
        config = change
        steps.append(config)
        assert len(steps) < 10
    return steps


def test_new_disk_joins_as_a_learner_and_then_replaces_the_old_one() -> None:
    steps = run(FULL, {"a.1", "b.1", "c.2"})
    assert steps == [
        Config(("a.1", "b.1", "c.1"), ("c.2",)),
        Config(("a.1", "b.1"), ("c.2",)),
        Config(("a.1", "b.1", "c.2")),
    ]


def test_second_step_of_a_replacement_follows_as_soon_as_the_first_commits(monkeypatch: Any) -> None:
    """Between the two the cluster has one voter less: the next disk that is lost would be one too many."""
    core: Any = SimpleNamespace(
        clock=SimpleNamespace(now=lambda: 10.0),
        membership=SimpleNamespace(config_index=5, at=lambda index: FULL),
        state=SimpleNamespace(commit_index=5, connected=set(), leader=None),
    )
    monkeypatch.setattr(membership_manager, "act", lambda core, configured, new: FULL)
    manager = MembershipManager(0.5)
    assert manager.due(core) and not manager.due(core)
    manager.act(core, NAMES)
    core.membership.config_index = 6
    assert not manager.due(core), "the change is not committed yet"
    core.state.commit_index = 6
    assert manager.due(core) and not manager.due(core)


def test_lagging_learner_is_not_promoted() -> None:
    config = Config(FULL.voters, ("c.2",))
    assert next_step(config, {"a.1", "b.1", "c.2"}, set(), NAMES) is None


def test_a_voter_is_not_removed_when_the_rest_could_not_commit_it() -> None:
    config = Config(FULL.voters, ("c.2",))
    assert next_step(config, {"a.1", "c.2"}, {"c.2"}, NAMES) is None


def test_unwanted_learner_is_not_promoted() -> None:
    config = Config(FULL.voters, ("z.1",))
    assert next_step(config, {"a.1", "b.1", "c.1", "z.1"}, {"z.1"}, NAMES) == FULL


def test_pod_outside_the_cluster_is_not_added() -> None:
    assert run(FULL, {"a.1", "b.1", "c.1", "z.1"}) == []


def test_disk_lost_twice_leaves_no_stale_learner() -> None:
    config = Config(FULL.voters, ("c.2",))
    assert run(config, {"a.1", "b.1", "c.3"})[-1] == Config(("a.1", "b.1", "c.3"))


def test_invalid_membership_changes_are_refused() -> None:
    assert "one voter at a time" in check_change(FULL, Config(("a.1",)))
    assert "at least one" in check_change(FULL, Config())
    assert "learner before" in check_change(FULL, Config(("a.1", "b.1", "c.1", "d.1")))
    assert "not both" in check_change(FULL, Config(FULL.voters, ("a.1",)))


def test_scale_down_removes_one_voter_at_a_time_and_disconnected_ones_first() -> None:
    five = Config(("a.1", "b.1", "c.1", "d.1", "e.1"))
    steps = run(five, {"a.1", "b.1", "c.1", "d.1"})
    assert steps == [Config(("a.1", "b.1", "c.1", "d.1")), Config(("a.1", "b.1", "c.1"))]


def test_scale_down_waits_while_the_rest_could_not_commit_it() -> None:
    five = Config(("a.1", "b.1", "c.1", "d.1", "e.1"))
    assert run(five, {"a.1", "d.1"}) == []


SAFE = Config(tuple(f"safe-{ordinal}.1" for ordinal in range(5)), (), 3)


def removed(own: str, config: Config = SAFE) -> list[str]:
    """Voters in the order in which they leave, until nothing is left to do but for the leader itself."""
    order: list[str] = []
    names = config.wanted(())
    while (change := next_step(config, set(config.members), set(), names, own)) is not None:
        order += sorted(set(config.voters) - set(change.voters))
        config = change
    return order


def test_scale_down_takes_the_highest_ordinal_first_and_the_leader_last() -> None:
    assert removed("safe-0.1") == ["safe-4.1", "safe-3.1"]
    assert removed("safe-4.1") == ["safe-3.1", "safe-4.1"]
    twelve = Config(tuple(f"safe-{ordinal}.1" for ordinal in (0, 2, 9, 10)), (), 3)
    assert removed("safe-0.1", twelve) == ["safe-10.1", "safe-9.1"]


def test_unwanted_learner_is_removed_even_if_connected() -> None:
    config = Config(SAFE.voters[:3], ("safe-3.1",), 3)
    assert next_step(config, set(config.members), set(), config.wanted(())) == Config(SAFE.voters[:3], (), 3)
