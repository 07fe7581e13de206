"""Two volumes for one pod name: the rules, and real nodes where the replaced member still runs."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import pytest

from raftsafe.model.errors import Fatal
from raftsafe.node.raft.membership import Config, is_older, new_member
from raftsafe.node.raft.membership_manager import newcomers, next_step, replaced_by
from raftsafe.node.settings import Address

from ....fakes.reserved_port import reserved_port
from .rig import Rig
from .trio import Trio

OLD, NEW, NEWER = (new_member("c", b"x", wall_ms) for wall_ms in (900, 1000, 1100))
OTHERS = ("a.1", "b.1")


def test_member_ids_of_earlier_releases_have_no_creation_time() -> None:
    assert is_older(OLD, NEW) and not is_older(NEW, OLD)
    assert not is_older("c.0123", NEW) and not is_older(OLD, "c.9999")


@pytest.mark.parametrize(
    ("config", "connected", "new", "admitted"),
    [
        (Config((*OTHERS, OLD)), {NEW}, {NEW}, {NEW}),  # a wiped disk
        (Config((*OTHERS, NEW)), {OLD}, {OLD}, {OLD}),  # also where the clock was wrong
        (Config((*OTHERS, OLD)), {OLD, NEW}, {NEW}, {NEW}),  # the old one is back first
        (Config((*OTHERS, NEW)), {OLD}, set(), set()),  # replaced, though its replacement is away
        (Config(OTHERS, (NEW,)), {OLD}, set(), set()),  # between the two steps
        (Config((*OTHERS, NEW)), {OLD, NEW}, {OLD}, set()),  # cut off before it ever joined
        (Config((*OTHERS, OLD)), {NEW, NEWER}, {NEW, NEWER}, {NEWER}),
        (Config((*OTHERS, OLD), (NEW,)), {NEW, "c.7"}, {"c.7"}, set()),
        (Config(OTHERS), {OLD}, set(), {OLD}),  # scaled away and wanted again
    ],
)
def test_only_eligible_disks_become_learners(
    config: Config, connected: set[str], new: set[str], admitted: set[str]
) -> None:
    assert newcomers(config, {*OTHERS, *connected}, new) == admitted


def test_only_a_leader_declares_a_peer_with_a_newer_configuration_replaced() -> None:
    rig = Rig()
    rig.core.state.commit(1)
    assert replaced_by(rig.core, "c.0", new=False, peer_config_index=1) == "c.1"
    assert replaced_by(rig.core, "c.0", new=True, peer_config_index=0) is None
    assert replaced_by(rig.core, "c.0", new=False, peer_config_index=99) is None, (
        "it may lead a cluster that has changed"
    )
    rig.lead()
    assert replaced_by(rig.core, "c.0", new=False, peer_config_index=99) == "c.1"


def test_a_learner_stays_new_until_its_admission_is_committed() -> None:
    """If the next leader dropped that entry, a disk with entries on it would count as replaced."""
    rig = Rig()
    rig.lead()
    rig.core.peer_connected(NEW)
    rig.core.propose_config(rig.core.membership.config.with_(learners={NEW}))
    assert NEW not in dict(rig.step(flush=True) + rig.idle(0.1))
    end = rig.core.log.last_index
    rig.receive("b.1", type="append_response", term=1, seq=rig.core.replication.seq, ok=True, index=end)
    assert NEW in dict(rig.step(flush=True))


def test_scaled_down_learner_is_removed_after_the_voter_with_its_name() -> None:
    config = Config((*OTHERS, OLD), (NEW,))
    assert next_step(config, {*OTHERS, NEW}, {NEW}, {"a", "b"}) == Config(OTHERS, (NEW,))
    assert next_step(Config(OTHERS, (NEW,)), {*OTHERS, NEW}, {NEW}, {"a", "b"}) == Config(OTHERS)


@contextlib.asynccontextmanager
async def second_pod(trio: Trio, name: str, volume: str) -> AsyncIterator[Any]:
    """Another node of this name, at an address that nobody dials, on the volume in the folder `volume`."""
    first, peers, folder = trio.nodes.get(name), trio.peers, trio.folder
    trio.peers, trio.folder = {**peers, name: Address("127.0.0.1", reserved_port())}, folder / volume
    if not trio.folder.exists():
        trio.folder.mkdir()
        (trio.folder / "identity").symlink_to(folder / "identity")
    node = await trio.start(name)
    trio.peers, trio.folder = peers, folder
    del trio.nodes[name]
    if first is not None:
        trio.nodes[name] = first
    try:
        yield node
    finally:
        await node.stop(0.2)


async def stopped(node: Any) -> Fatal:
    with pytest.raises(Fatal, match="was replaced by") as caught:
        await asyncio.wait_for(node.failed, 30)
    return caught.value


@pytest.fixture(autouse=True)
def quick_dials(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsafe.node.raft.transport.REVERSE_DIAL_DELAY_SECONDS", 0.1)


@pytest.mark.slow
@pytest.mark.parametrize("leading", [False, True])
async def test_new_disk_replaces_a_running_member_which_then_stops(trio: Trio, leading: bool) -> None:
    await trio.start_all()
    leader = await trio.leader()
    await leader.propose(b"before", 5.0)
    name = next(name for name, node in trio.nodes.items() if (node is leader) == leading)
    async with second_pod(trio, name, "new") as new:
        old = trio.nodes.pop(name)
        try:
            assert f"safe replace {name}" in (await stopped(old)).hint
        finally:
            await old.stop(0.2)
        await trio.eventually(lambda: new.status().ready)
        assert await new.propose(b"after", 5.0) == b"2"
        assert old.core.member not in new.core.membership.config.members


@pytest.mark.slow
async def test_replaced_member_is_refused_after_a_full_restart_without_its_replacement(trio: Trio) -> None:
    await trio.start_all()
    await (await trio.leader()).propose(b"before", 5.0)
    await trio.eventually(lambda: trio.nodes["safe-2"].status().ready)
    await trio.stop("safe-2")
    async with second_pod(trio, "safe-2", "new") as new:
        await trio.eventually(lambda: new.status().ready)
        await new.read_barrier(5.0)
    for name in ("safe-0", "safe-1"):
        await trio.stop(name)
    for name in ("safe-0", "safe-1"):
        await trio.start(name)
    old = await trio.start("safe-2")
    await stopped(trio.nodes.pop("safe-2"))
    await old.stop(0.2)
    leader = await trio.leader()
    assert leader.core.membership.config.members == {new.core.member, *(n.core.member for n in trio.nodes.values())}


async def test_a_disk_that_lost_its_log_and_kept_a_snapshot_joins_as_a_new_member(trio: Trio) -> None:
    await trio.start_all()
    await (await trio.leader()).propose(b"before", 5.0)
    node = trio.nodes["safe-2"]
    await node.read_barrier(5.0)
    node.core.compaction.request()
    await trio.eventually(node.disk.snapshots.latest)
    await trio.stop("safe-2")
    for segment in (trio.folder / "safe-2").glob("*.seg"):
        segment.unlink()
    again = await trio.start("safe-2")
    assert again.core.member != node.core.member and not again.core.membership.blank
    await trio.eventually(lambda: again.status().ready)
