"""One volume is put back from an old copy, and no other fault happens. A seed of 3 or 6 has five members."""

from unittest import mock

import pytest

from raftsafe.node.raft.interfaces import NOOP

from . import breakages_of_repair, copies
from .campaign import Campaign


def with_old_copy(seed: int, **fault) -> Campaign:
    campaign = Campaign(seed, duration=3.5)
    campaign.plan_faults = lambda: campaign.world.at(1.0, lambda: copies.forget_writes(campaign, **fault))
    return campaign


@pytest.mark.parametrize("seed", [1, 3])
def test_a_copy_that_shows_waits_for_the_holder_and_rejoins_as_a_new_member(seed):
    counts = with_old_copy(seed).run().counts
    assert counts["old copies"] == counts["set aside"] == 1
    with breakages_of_repair.let_a_copy_vote(), pytest.raises(AssertionError, match="without committed entry"):
        with_old_copy(seed).run()


@pytest.mark.parametrize("seed", range(1, 7))
def test_a_copy_without_a_sign_loses_nothing_while_a_holder_runs(seed):
    assert with_old_copy(seed, shows=False, holders_back=None).run().counts["old copies"] == 1


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_where_nobody_can_tell_the_holders_keep_their_writes_and_all_members_name_them(seed):
    campaign = with_old_copy(seed, shows=False, holders_back=2.5)
    world = campaign.world
    with pytest.raises(AssertionError, match="without committed entry"):
        campaign.run()
    holders = [node for node in world.nodes.values() if not node.up]
    acknowledged = dict(world.committed)

    # The writes are lost, so the usual checks would fail from here on.
    world.witness, world.after_step, world.answer = mock.Mock(), lambda node: None, lambda *_: None
    world.erased = lambda node: None
    campaign.rotator.stopped = campaign.overlapper.stopped = campaign.purger.stopped = True
    leader = world.leader().core
    while leader.log.base_index <= max(acknowledged):  # it compacts past all that the holders have
        for _ in range(50):
            leader.propose(b"", None, kind=NOOP)
        leader.compaction.request()
        world.run(0.05)
    assert not any(node.up for node in holders)
    world.run(3.0)

    assert holders and world.leader() not in (None, *holders)
    for node in world.nodes.values():
        assert node.core.restores.diverged == {each.member for each in ([node] if node in holders else holders)}
    for holder in holders:
        log = holder.core.log
        kept = log.slice(log.base_index + 1, log.commit_hint - log.base_index)
        assert all(acknowledged[index] == (term, data) for data, index, term in kept)
        assert log.last_term < leader.state.term and not holder.core.state.connected
