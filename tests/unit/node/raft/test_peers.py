"""Starting, growing and shrinking a cluster of real nodes, and which peers it admits."""

import asyncio
import contextlib
import shutil
from typing import Any

import pytest

from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.raft.transport import PeerTransport
from raftsafe.node.settings import Settings

from .trio import Trio

pytestmark = pytest.mark.slow


async def test_first_start_waits_for_all_pods_and_then_accepts_writes(trio: Trio) -> None:
    await trio.start("safe-0")
    await trio.start("safe-1")
    await asyncio.sleep(0.7)
    assert all(node.core.membership.blank for node in trio.nodes.values()), "a cluster began without its full list"
    await trio.start("safe-2")
    await trio.leader()
    for number, node in enumerate(trio.nodes.values()):
        assert await node.propose(b"c%d" % number, 5.0) == b"%d" % (number + 1)
    assert len({node.core.membership.config.voters for node in trio.nodes.values()}) == 1


async def test_first_start_completes_if_only_one_node_received_it(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    """The others went down before the list was on their disks: they are blank, and blank disks do not vote."""
    with monkeypatch.context() as lossy:
        send, lost = PeerTransport.send, []
        lossy.setattr(
            PeerTransport,
            "send",
            lambda transport, to, frame: lost.append(to) if b"bootstrap" in frame else send(transport, to, frame),
        )
        await trio.start_all()
        await trio.eventually(lambda: len(lost) == 2)
        await trio.stop("safe-1")
        await trio.stop("safe-2")
    await trio.start("safe-1")
    await trio.start("safe-2")
    assert await (await trio.leader()).propose(b"works", 5.0) == b"1"


async def test_first_start_completes_if_the_first_pod_is_lost_with_its_disk(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only safe-1 had heard of the list: safe-2, connected to it all the time, stayed blank for ever."""
    send, lost = PeerTransport.send, []
    await trio.start("safe-1")
    await trio.start("safe-2")
    await trio.eventually(
        lambda: trio.nodes["safe-1"].core.state.connected and trio.nodes["safe-2"].core.state.connected
    )

    def lossy(transport: PeerTransport, to: str, frame: bytes) -> bool:
        if transport.name == "safe-0" and b"bootstrap" in frame and to.startswith("safe-2"):
            lost.append(to)
            return True
        return send(transport, to, frame)

    monkeypatch.setattr(PeerTransport, "send", lossy)
    await trio.start("safe-0")
    await trio.eventually(lambda: lost and not trio.nodes["safe-1"].core.membership.blank)
    await trio.nodes.pop("safe-0").stop(0.2)
    shutil.rmtree(trio.folder / "safe-0")
    assert await (await trio.leader()).propose(b"works", 5.0) == b"1"


async def test_more_pods_than_configured_do_not_keep_a_cluster_from_starting(trio: Trio) -> None:
    configured = dict(trio.peers)
    trio.peers = trio.add_names(4)
    await trio.start("safe-3")  # early, and configured for four
    trio.peers = configured
    await trio.start_all()
    leader = await trio.leader()
    assert len(leader.core.membership.config.voters) == 3
    assert await leader.propose(b"works", 5.0) == b"1"


async def test_blank_disks_log_which_volumes_prevent_a_new_store(
    trio: Trio, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """All waited for ever without a word, for a store that had lost its majority."""
    monkeypatch.setattr("raftsafe.node.raft.bootstrap.ADMISSION_WARNING_SECONDS", 0.5)
    await trio.start_all()
    await (await trio.leader()).propose(b"old", 5.0)
    survivor = trio.nodes["safe-0"].core.log
    await trio.eventually(lambda: survivor.last_index and survivor.durable_index == survivor.last_index)
    for name in trio.peers:
        await trio.nodes.pop(name).stop(0.2)
    for name in ("safe-1", "safe-2"):
        shutil.rmtree(trio.folder / name)
    caplog.clear()
    await trio.start_all()
    await trio.eventually(lambda: sum("no store has admitted" in line for line in caplog.messages) > 2)
    said = next(line for line in caplog.messages if "no store has admitted" in line)
    assert "on the volume of safe-0:" in said and "Delete" in said
    await trio.nodes.pop("safe-0").stop(0.2)
    shutil.rmtree(trio.folder / "safe-0")
    await trio.start("safe-0")
    assert await (await trio.leader()).propose(b"new", 5.0) == b"1"


async def test_wiped_first_pod_of_a_scaled_up_cluster_forms_no_second_store(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SAFE_PEERS still names it alone, and the others have its old address for a while. It began a store of its own,
    acknowledged writes, and was then taken for a follower with the same log."""
    everyone = trio.add_names(3)
    monkeypatch.setattr(Settings, "address_of", lambda settings, name: everyone.get(name))
    monkeypatch.setattr("raftsafe.node.raft.transport.REVERSE_DIAL_DELAY_SECONDS", 0.1)
    monkeypatch.setattr("raftsafe.node.raft.bootstrap.SOLE_POD_WAIT_SECONDS", 0.0)

    async def start(ordinal: int) -> Any:
        trio.peers = {f"safe-{number}": everyone[f"safe-{number}"] for number in range(ordinal + 1)}
        return await trio.start(f"safe-{ordinal}")

    first = await start(0)
    await first.propose(b"kept", 10.0)
    await first.resize(3, 10.0)
    for ordinal in (1, 2):
        await start(ordinal)
    await trio.eventually(
        lambda: len(first.core.membership.config.voters) == 3 and not first.core.membership.config.learners
    )
    await trio.stop("safe-0")
    shutil.rmtree(trio.folder / "safe-0")
    reach = PeerTransport._connect

    async def connect(transport: PeerTransport, name: str, *rest: Any) -> None:
        if name == "safe-0":
            raise OSError("nobody is at the address it had")
        await reach(transport, name, *rest)

    monkeypatch.setattr(PeerTransport, "_connect", connect)
    monkeypatch.setattr("raftsafe.node.raft.bootstrap.SOLE_POD_WAIT_SECONDS", 10.0)
    back = await start(0)
    with contextlib.suppress(Retry):
        await back.propose(b"early", 3.0)
        await back.read_barrier(3.0)
        assert b"kept" in back.machine.seen, "acknowledged by a store of its own"
    await trio.eventually(lambda: back.core.membership.is_voter and len(back.core.membership.config.voters) == 3)
    await back.propose(b"late", 10.0)
    for node in trio.nodes.values():
        await node.read_barrier(10.0)
    first_seen, *rest = (node.machine.seen for node in trio.nodes.values())
    assert {b"kept", b"late"} <= first_seen.keys() and rest == [first_seen] * 2


async def test_volume_of_an_earlier_store_is_refused(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    """Pods that are scaled away leave their volumes. The store was lost and begun anew: what safe-3 still has stands at the
    same places and terms, so it got a vote, and with the longer log it could have led."""
    three, everyone = dict(trio.peers), trio.add_names(4)
    monkeypatch.setattr(Settings, "address_of", lambda settings, name: everyone.get(name))

    async def grow() -> Any:
        leader = await trio.leader()
        await leader.resize(4, 10.0)
        trio.peers = everyone
        return leader, await trio.start("safe-3")

    await trio.start_all()
    leader, last = await grow()
    await trio.eventually(lambda: last.core.membership.is_voter)
    for number in range(20):
        await leader.propose(b"old-%d" % number, 10.0)
    await last.read_barrier(10.0)
    for name in list(trio.nodes):
        await trio.nodes.pop(name).stop(0.2)
    for name in three:
        shutil.rmtree(trio.folder / name)

    trio.peers = three
    await trio.start_all()
    await (await trio.leader()).propose(b"new", 10.0)
    leader, last = await grow()
    refused = last.core.member
    await trio.eventually(
        lambda: (
            leader.core.membership.config.size == 4
            and leader.core.membership.config_index <= leader.core.state.commit_index
        )
    )
    await asyncio.sleep(leader.settings.election_max * 3)  # the membership manager has looked
    assert refused not in leader.core.membership.config.members
    await trio.nodes.pop("safe-3").stop(0.2)
    shutil.rmtree(trio.folder / "safe-3")
    last = await trio.start("safe-3")
    await trio.eventually(lambda: last.core.membership.is_voter)
    await last.read_barrier(10.0)
    assert last.machine.seen.keys() == {b"new"}


async def test_scaling_from_1_to_3_to_5_to_3_succeeds_during_writes(trio: Trio) -> None:
    everyone = trio.add_names(5)
    trio.peers = {"safe-0": everyone["safe-0"]}
    first = await trio.start("safe-0")
    done: list[bytes] = []
    stop = asyncio.Event()

    async def write() -> None:
        while not stop.is_set():
            command = b"w%d" % len(done)
            await first.propose(command, 120.0)
            done.append(command)
            await asyncio.sleep(0.005)  # or on a starved machine, the log grows faster than new members catch up

    writer = asyncio.create_task(write())
    for count in (3, 5, 3):
        trio.peers = {name: everyone[name] for name in sorted(everyone)[:count]}
        for node in trio.nodes.values():
            node.set_peers(trio.peers)
        for name in trio.peers.keys() - trio.nodes.keys():
            await trio.start(name)
        written = len(done)
        members = {node.core.member for name, node in trio.nodes.items() if name in trio.peers}
        await trio.eventually(lambda members=members: set(first.core.membership.config.voters) == members)
        await trio.eventually(lambda written=written: len(done) > written or writer.done())
        for name in trio.nodes.keys() - trio.peers.keys():
            await trio.stop(name)
    stop.set()
    await writer
    for node in trio.nodes.values():
        await node.read_barrier(10.0)
        assert set(done) <= node.machine.seen.keys()
        assert len(node.core.membership.config.voters) == 3


async def test_resizing_from_1_to_3_to_5_to_3_needs_no_change_of_settings(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No pod is restarted or told anything but once, through the log; each reaches the others by the pattern."""
    everyone = trio.add_names(5)
    monkeypatch.setattr(Settings, "address_of", lambda settings, name: everyone.get(name))
    monkeypatch.setattr("raftsafe.node.raft.bootstrap.SOLE_POD_WAIT_SECONDS", 0.0)
    written: list[bytes] = []
    stop = asyncio.Event()

    async def start(ordinal: int) -> None:
        # What settings.load makes of a SAFE_PEERS that names safe-0 only.
        trio.peers = {f"safe-{number}": everyone[f"safe-{number}"] for number in range(ordinal + 1)}
        await trio.start(f"safe-{ordinal}")

    await start(0)
    first = trio.nodes["safe-0"]

    async def write() -> None:
        while not stop.is_set():
            command = b"r%d" % len(written)
            await first.propose(command, 10.0)
            written.append(command)

    writer = asyncio.create_task(write())
    for size in (3, 5, 3):
        asked = trio.nodes[f"safe-{len(trio.nodes) - 1}"]  # any node takes it
        await asked.resize(size, 10.0)
        for ordinal in range(len(trio.nodes), size):
            await start(ordinal)
        here = {node.core.member for name, node in trio.nodes.items() if int(name[5:]) < size}
        await trio.eventually(lambda here=here: set(first.core.membership.config.voters) == here)
        status = first.status()
        assert status.size == size and len(status.voters) == size
    # Those that were removed are still running and are refused.
    await trio.eventually(lambda: not {"safe-3", "safe-4"} & set(first.status().connected))
    again = len(written)
    await trio.eventually(lambda: len(written) > again)
    for name in ("safe-4", "safe-3"):
        await trio.stop(name)
    stop.set()
    await writer
    for node in trio.nodes.values():
        await node.read_barrier(10.0)
        assert set(written) <= node.machine.seen.keys()
    await trio.stop("safe-2")
    trio.peers = {name: everyone[name] for name in ("safe-0", "safe-1", "safe-2")}
    again_started = await trio.start("safe-2")
    assert again_started.core.membership.config.size == 3  # the decision outlives a restart


async def test_a_size_that_cannot_be_reached_is_refused(trio: Trio) -> None:
    node = await trio.start("safe-0")
    for size in (0, 10):
        with pytest.raises(Rejected, match="1 to 9"):
            await node.resize(size, 1.0)
    with pytest.raises(Rejected, match="address of safe-3 is unknown"):
        await node.resize(5, 1.0)


async def test_announcing_one_part_keeps_the_other_parts(trio: Trio) -> None:
    await trio.start_all()
    await trio.leader()
    first = trio.nodes["safe-0"]
    await trio.eventually(lambda: {"safe-1", "safe-2"} <= set(first.status().connected))
    first.announce(keys=1, files=2)
    first.announce(canaries={})
    first.announce(keys=3)
    expected = {"safe-0": {"keys": 3, "files": 2, "canaries": {}}, "safe-1": {}, "safe-2": {}}
    await trio.eventually(lambda: all(node.announcements() == expected for node in trio.nodes.values()))

    await trio.stop("safe-0")
    await trio.eventually(lambda: trio.nodes["safe-1"].announcements()["safe-0"] == {})
