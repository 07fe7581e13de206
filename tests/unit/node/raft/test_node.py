import asyncio
import shutil
import threading
import time
from typing import Any

import pytest

from raftsafe.model.errors import Fatal, Retry
from raftsafe.node.raft import membership_manager
from raftsafe.node.raft.interfaces import SnapshotMeta
from raftsafe.node.raft.membership import Config
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.raft.snapshot import SnapshotFolder
from raftsafe.node.raft.snapshot_transfer import PIECE_BYTES
from raftsafe.node.raft.stepper import Stepper

from .trio import Trio


async def fill_log(leader: RaftNode, count: int, size: int) -> None:
    """Write in batches, because all nodes share one event loop."""
    for first in range(0, count, 100):
        await asyncio.gather(*(leader.propose(b"%05d" % n + bytes(size), 10.0) for n in range(first, first + 100)))


async def test_write_through_any_node_is_visible_to_a_read(trio: Trio) -> None:
    await trio.start_all()
    await trio.leader()
    for name, node in trio.nodes.items():
        await node.propose(name.encode(), 5.0)
        for other in trio.nodes.values():
            await other.read_barrier(5.0)
            assert name.encode() in other.machine.seen


async def test_write_queued_behind_a_batch_proceeds_without_a_timer(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    await trio.start_all()
    await (await trio.leader()).propose(b"first", 5.0)
    monkeypatch.setattr(Stepper, "_set_timer", lambda _: None)
    for node in trio.nodes.values():
        node._stepper._timer.cancel()

    async def write(node: RaftNode, number: int) -> None:
        for turn in range(5):
            await node.propose(b"%s %d %d" % (node.settings.name.encode(), number, turn), 20.0)

    async with asyncio.timeout(20):
        await asyncio.gather(*(write(node, number) for node in trio.nodes.values() for number in range(4)))
    assert max(len(node.machine.seen) for node in trio.nodes.values()) == 61


async def test_repeated_command_is_applied_once(trio: Trio) -> None:
    await trio.start_all()
    leader = await trio.leader()
    first = await leader.propose(b"x", 5.0)
    assert await leader.propose(b"x", 5.0) == first


@pytest.mark.slow
async def test_graceful_stop_hands_over_and_loses_nothing(trio: Trio) -> None:
    await trio.start_all()
    leader = await trio.leader()
    others = [node for node in trio.nodes.values() if node is not leader]
    done: list[bytes] = []

    async def write() -> None:
        for number in range(150):
            await others[number % 2].propose(b"w%d" % number, 5.0)
            done.append(b"w%d" % number)

    writer = asyncio.create_task(write())
    await trio.eventually(lambda: len(done) > 20)
    term = leader.core.state.term
    await trio.stop(leader.settings.name)
    await writer
    assert len(done) == 150
    for node in others:
        await node.read_barrier(5.0)
        assert set(done) <= node.machine.seen.keys()
        assert node.core.state.term == term + 1, "more than the one election of the hand-over"


async def test_all_data_survives_a_restart_of_all_nodes(trio: Trio) -> None:
    await trio.start_all()
    leader = await trio.leader()
    for number in range(30):
        await leader.propose(b"n%d" % number, 5.0)
    for name in list(trio.peers):
        await trio.stop(name)
    await trio.start_all()
    leader = await trio.leader()
    await leader.read_barrier(5.0)
    assert len(leader.machine.seen) == 30


async def test_wiped_disk_rejoins_automatically_as_a_new_member(trio: Trio) -> None:
    await trio.start_all()
    leader = await trio.leader()
    await leader.propose(b"before", 5.0)
    victim = next(name for name, node in trio.nodes.items() if node is not leader)
    old = trio.nodes[victim].core.member
    await trio.stop(victim)
    shutil.rmtree(trio.folder / victim)
    back = await trio.start(victim)
    assert back.core.member != old
    await trio.eventually(lambda: back.core.member in leader.core.membership.config.voters)
    assert old not in leader.core.membership.config.members
    assert b"before" in back.machine.seen


async def test_node_is_ready_only_once_it_is_a_voter(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    """A rolling update takes the next pod as soon as this one is ready: with disks that go with their pods a learner
    in the place of a voter would then be the end of the quorum."""
    await trio.start_all()
    leader = await trio.leader()
    await leader.propose(b"before", 5.0)
    victim = next(name for name, node in trio.nodes.items() if node is not leader)
    await trio.stop(victim)
    shutil.rmtree(trio.folder / victim)
    step = membership_manager.next_step

    def no_more_than_learners(config: Config, *more: Any) -> Config | None:
        change = step(config, *more)
        return change if change is not None and change.voters == config.voters else None

    monkeypatch.setattr(membership_manager, "next_step", no_more_than_learners)
    back = await trio.start(victim)
    await trio.eventually(lambda: back.core.has_quorum and b"before" in back.machine.seen)
    assert back.core.member in leader.core.membership.config.learners
    assert not back.status().ready
    monkeypatch.undo()
    await trio.eventually(lambda: back.status().ready)
    assert back.core.member in leader.core.membership.config.voters


async def test_an_older_copy_without_a_sign_rejoins_because_the_leader_knew_it_newer(trio: Trio) -> None:
    await trio.start_all()
    leader = await trio.leader()
    victim = next(name for name, node in trio.nodes.items() if node is not leader)
    await trio.nodes[victim].propose(b"copied", 5.0)
    await trio.stop(victim)
    shutil.copytree(trio.folder / victim, trio.folder / "copy", ignore=shutil.ignore_patterns("origin"))
    member = (await trio.start(victim)).core.member
    for number in range(5):
        await leader.propose(b"not copied %d" % number, 5.0)
    await trio.eventually(lambda: leader.core.replication.progress[member].match == leader.core.log.last_index)
    await trio.stop(victim)
    shutil.rmtree(trio.folder / victim)
    shutil.move(trio.folder / "copy", trio.folder / victim)
    await trio.eventually((await trio.start(victim)).rejoin_due.is_set)
    await trio.stop(victim)
    back = await trio.start(victim)
    await trio.eventually(lambda: back.status().ready and back.machine.seen == leader.machine.seen)
    assert back.core.member != member and len(back.machine.seen) == 6


@pytest.mark.slow
async def test_stalls_of_the_tests_process_cause_no_election(trio: Trio) -> None:
    """Most tests of a Trio hold on to its first leader, however busy the host is."""
    await trio.start_all()
    leader = await trio.leader()
    await leader.propose(b"before", 5.0)
    term = leader.core.state.term
    for _ in range(5):
        time.sleep(leader.settings.election_max * 1.1)
        await asyncio.sleep(0)
    await leader.propose(b"after", 5.0)
    assert leader.core.state.leading
    assert leader.core.state.term == term


async def test_blank_node_catches_up_from_a_snapshot(trio: Trio) -> None:
    trio.extra["snapshot_bytes"] = 1 << 16
    await trio.start_all()
    leader = await trio.leader()
    await fill_log(leader, 2500, 200)
    await trio.eventually(lambda: leader.core.log.base_index > 0)
    victim = next(name for name, node in trio.nodes.items() if node is not leader)
    await trio.stop(victim)
    shutil.rmtree(trio.folder / victim)
    back = await trio.start(victim)
    await trio.eventually(lambda: len(back.machine.seen) == 2500)
    assert back.disk.snapshots.latest() is not None
    await trio.eventually(lambda: back.core.membership.is_voter)


@pytest.mark.slow
@pytest.mark.parametrize("work", ["read", "receive"])
async def test_disk_that_hangs_during_a_snapshot_transfer_does_not_block_the_node(
    trio: Trio, monkeypatch: pytest.MonkeyPatch, work: str
) -> None:
    """On the loop it would keep the node from all else, heartbeats included."""
    trio.extra["snapshot_bytes"] = 1 << 16
    await trio.start_all()
    leader = await trio.leader()
    await fill_log(leader, 1500, 200)
    name = next(name for name, node in trio.nodes.items() if node is not leader)
    await trio.stop(name)
    shutil.rmtree(trio.folder / name)
    begun, goes_on, in_time = threading.Event(), threading.Event(), []
    original = getattr(SnapshotFolder, work)

    def hang(*args: Any) -> Any:
        begun.set()
        in_time.append(goes_on.wait(10))
        return original(*args)

    monkeypatch.setattr(SnapshotFolder, work, hang)
    back = await trio.start(name)
    await trio.eventually(begun.is_set)
    term = leader.core.state.term
    await leader.propose(b"meanwhile", 10.0)
    await asyncio.sleep(leader.settings.election_max * 2)
    goes_on.set()
    await trio.eventually(lambda: back.core.membership.is_voter)
    assert all(in_time) and leader.core.state.term == term


@pytest.mark.slow
async def test_first_write_after_a_start_does_not_trigger_a_snapshot(trio: Trio) -> None:
    """Segments go as a whole, so the disk holds more of the log than a snapshot left in memory."""
    trio.extra["snapshot_bytes"] = 1 << 16
    await trio.start_all()
    leader = await trio.leader()
    await fill_log(leader, 1000, 200)
    name, node = next((name, node) for name, node in trio.nodes.items() if node is not leader)
    await trio.eventually(
        lambda: node.core.state.last_applied == leader.core.state.last_applied and not node.core.compaction.running
    )
    node.core.compaction.request()  # so that none is due at the stop
    await trio.eventually(lambda: not node.core.compaction.running)
    await trio.stop(name)
    written = {path.name: path.stat().st_ino for path in (trio.folder / name).glob("*.rss")}
    back = await trio.start(name)
    for number in range(3):  # a snapshot is due once something was applied, at the earliest
        await back.propose(b"after %d" % number, 10.0)
        await back.read_barrier(10.0)
    await trio.eventually(lambda: not back.core.compaction.running)
    assert written == {path.name: path.stat().st_ino for path in (trio.folder / name).glob("*.rss")} != {}


async def test_partly_received_snapshot_of_an_abandoned_transfer_is_deleted(trio: Trio) -> None:
    """The leader fell, and the next one had all that was missing in its log."""
    trio.extra["snapshot_bytes"] = 1 << 16
    await trio.start_all()
    leader = await trio.leader()
    node = next(node for node in trio.nodes.values() if node is not leader)
    begun = SnapshotMeta(1, 0, ((), (), 0), 1 << 20, b"digest")
    assert node.disk.snapshots.receive(begun, 0, bytes(1 << 10)) == 1 << 10
    left = node.settings.data_dir / "receiving.part"
    assert left.exists()
    await fill_log(leader, 500, 200)
    await trio.eventually(lambda: node.disk.snapshots.latest() is not None and not left.exists())


@pytest.mark.slow
async def test_a_node_is_not_ready_before_it_has_caught_up(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    """An update takes the next pod when this one is ready: without what is committed here, writes would then wait."""
    trio.extra["snapshot_bytes"] = 1 << 16
    await trio.start_all()
    leader = await trio.leader()
    victim = next(name for name, node in trio.nodes.items() if node is not leader)
    await leader.propose(b"before", 5.0)
    await trio.stop(victim)
    await fill_log(leader, 1500, 200)
    await trio.eventually(lambda: leader.core.log.base_index > 2)
    with monkeypatch.context() as slow:
        slow.setattr("raftsafe.node.raft.snapshot.SnapshotFolder.receive", lambda folder, meta, offset, data: 0)
        back = await trio.start(victim)
        await trio.eventually(lambda: back.core.has_quorum)
        status = back.status()
        assert not status.ready and status.applied < status.commit_index == leader.core.state.commit_index
        await trio.eventually(lambda: back.has_quorum and back.status().stale)
    await trio.eventually(lambda: back.status().ready and not back.stale)
    assert len(back.machine.seen) == 1501


@pytest.mark.slow
@pytest.mark.parametrize("size", [100, 400], ids=["one piece", "several"])
@pytest.mark.parametrize("byte", [30, -1000], ids=["in its key", "in its records"])
async def test_leader_replaces_a_damaged_snapshot_that_a_peer_needs(trio: Trio, byte: int, size: int) -> None:
    await trio.start_all()
    leader = await trio.leader()
    await fill_log(leader, 1500, size)
    leader.core.compaction.request()
    await trio.eventually(lambda: leader.core.log.base_index > 0 and not leader.core.compaction.running)
    victim = next(name for name, node in trio.nodes.items() if node is not leader)
    await trio.stop(victim)
    shutil.rmtree(trio.folder / victim)
    rotten = leader.disk.snapshots._path(leader.disk.snapshots.latest())
    data = bytearray(rotten.read_bytes())
    assert (len(data) <= PIECE_BYTES) == (size == 100)
    data[byte] ^= 1
    rotten.write_bytes(data)
    back = await trio.start(victim)
    await trio.eventually(lambda: back.core.membership.is_voter and len(back.machine.seen) == 1500)


async def test_no_step_follows_a_failure(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also none that was due before it: the state is that of no index any more, and a snapshot of it would last."""
    trio.peers = {"safe-0": trio.peers["safe-0"]}
    node = await trio.start("safe-0")
    await trio.leader()
    applied: list[bytes] = []

    def apply(index: int, command: bytes) -> bytes:
        applied.append(command)
        if len(applied) == 2:
            node.kick()  # as a message does that comes between the two halves of a step
            raise MemoryError
        return b""

    monkeypatch.setattr(node.machine, "apply", apply)
    asked = [asyncio.ensure_future(node.propose(command, 0.3)) for command in (b"one", b"two")]
    with pytest.raises(Fatal, match="the state machine failed"):
        await asyncio.wait_for(asyncio.shield(node.failed), 20)
    assert all(isinstance(each, Retry) for each in await asyncio.gather(*asked, return_exceptions=True))
    assert applied == [b"one", b"two"]


async def test_failure_in_a_disk_callback_stops_the_node(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    trio.peers = {"safe-0": trio.peers["safe-0"]}
    node = await trio.start("safe-0")
    await trio.leader()

    def durable(lsn: int) -> None:
        raise Fatal("broken state")

    monkeypatch.setattr(node.core, "durable", durable)
    asked = asyncio.ensure_future(node.propose(b"x", 0.3))
    with pytest.raises(Fatal, match="broken state"):
        await asyncio.shield(node.failed)
    with pytest.raises(Retry):
        await asked


async def test_failure_in_periodic_work_stops_the_node(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    trio.peers = {"safe-0": trio.peers["safe-0"]}
    node = await trio.start("safe-0")
    await trio.leader()

    def act(*_: object) -> None:
        raise Fatal("broken state")

    monkeypatch.setattr("raftsafe.node.raft.membership_manager.act", act)
    with pytest.raises(Fatal, match="broken state"):
        await asyncio.shield(node.failed)


async def test_waiter_for_an_index_is_removed_after_its_timeout(trio: Trio) -> None:
    """After a restore from an older backup every sidecar asks for one that is far away, again and again."""
    trio.peers = {"safe-0": trio.peers["safe-0"]}
    node = await trio.start("safe-0")
    await trio.leader()
    assert not await node.wait_applied(10**9, 0.01)
    assert not node._proposer._applied_waiters


async def test_another_nodes_volume_is_refused(trio: Trio) -> None:
    await trio.start_all()
    await trio.leader()
    await trio.stop("safe-1")
    await trio.stop("safe-2")
    shutil.rmtree(trio.folder / "safe-1")
    shutil.move(trio.folder / "safe-2", trio.folder / "safe-1")
    with pytest.raises(Fatal, match="belongs to safe-2"):
        await trio.start("safe-1")


async def test_a_wrong_root_key_stops_the_start_and_wipes_nothing(trio: Trio) -> None:
    from raftsafe.node.crypto.rootkey import RootKey

    await trio.start_all()
    await trio.leader()
    await trio.stop("safe-1")
    before = {p.name: p.read_bytes() for p in (trio.folder / "safe-1").iterdir()}
    trio.root = RootKey(b"w" * 32)
    with pytest.raises(Fatal, match="encrypted with root key"):
        await trio.start("safe-1")
    assert {p.name: p.read_bytes() for p in (trio.folder / "safe-1").iterdir()} == before


async def test_files_contain_no_command_in_plaintext(trio: Trio) -> None:
    await trio.start_all()
    leader = await trio.leader()
    await leader.propose(b"planted-canary-value", 5.0)
    leader.core.compaction.request()
    leader.kick()
    await trio.eventually(lambda: leader.disk.snapshots.latest() is not None)
    files = [path for name in trio.peers for path in (trio.folder / name).iterdir()]
    assert any(path.suffix == ".rss" for path in files)
    assert all(b"planted-canary" not in path.read_bytes() for path in files)


async def test_request_forwarded_to_a_frozen_leader_is_retried_with_the_next(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its connection stays open: waiting for that to be noticed would take seconds."""
    monkeypatch.setattr("raftsafe.node.raft.transport.SILENCE_TIMEOUT_SECONDS", 600.0)
    await trio.start_all()
    leader = await trio.leader()
    other = next(node for node in trio.nodes.values() if node is not leader)
    await other.propose(b"before", 5.0)
    frozen = trio.nodes.pop(leader.settings.name)
    monkeypatch.setattr(frozen._stepper, "_step", lambda: None)
    monkeypatch.setattr(frozen, "peer_message", lambda member, message: None)
    try:
        await other.propose(b"during", 20.0)
    finally:
        monkeypatch.undo()
        await frozen.stop(0.1)
