"""Recovering a store of real nodes from one of its three volumes, and what happens to the other two."""

import asyncio

import pytest

from raftsafe.node.raft.membership import Config

from .trio import Trio


@pytest.mark.slow
@pytest.mark.parametrize("named", [True, False], ids=["", "begun by an earlier version"])
async def test_recovered_store_has_all_of_the_survivors_data_and_refuses_old_volumes(
    trio: Trio, monkeypatch: pytest.MonkeyPatch, named: bool
) -> None:
    with monkeypatch.context() as earlier:
        if not named:
            earlier.setattr(Config, "packed", lambda config: (config.voters, config.learners, config.size))
        await trio.start_all()
        leader = await trio.leader()
        for number in range(5):
            await leader.propose(b"kept-%d" % number, 10.0)
        survivor, *others = sorted(trio.nodes, key=lambda name: name != leader.settings.name)
        for name in others:
            await trio.stop(name)
        await trio.eventually(lambda: not leader.has_quorum)
        leader.core.log.add(b"\0held", leader.core.log.last_index + 1, leader.core.state.term)
        assert leader.unapplied_commands() == [b"held"]
        before = leader.core.log.last_index
    await leader.form_new_store(lambda: leader.machine.apply(0, b"renamed"))
    await trio.nodes.pop(survivor).stop(0.2)

    alone = await trio.start(survivor)
    await trio.eventually(lambda: alone.core.state.leading)
    assert alone.core.log.base_index == before + 1 and await alone.propose(b"new", 10.0) == b"8"
    assert alone.machine.seen.keys() == {*(b"kept-%d" % number for number in range(5)), b"held", b"renamed", b"new"}
    for name in others:
        await trio.start(name)
    await asyncio.sleep(alone.settings.election_max * 4)
    assert alone.core.state.leading and not alone.core.state.connected, "an old volume is let in"
    assert alone.status().voters == (survivor,)
