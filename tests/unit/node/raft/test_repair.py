"""Real nodes with damaged files repair them while running, set them aside at startup, or keep them."""

import contextlib
import os
import threading

import pytest

from raftsafe.model.errors import Damage, Fatal
from raftsafe.node.crypto.envelope import FileKeys
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.raft import scrub
from raftsafe.node.raft.files import Folder
from raftsafe.node.raft.interfaces import Refused
from raftsafe.node.raft.membership import Membership
from raftsafe.node.raft.wal import Wal

from .trio import Trio

pytestmark = pytest.mark.extended


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr("raftsafe.node.raft.upkeep.UPKEEP_INTERVAL_SECONDS", 0.02)
    monkeypatch.setattr("raftsafe.node.raft.transport.REVERSE_DIAL_DELAY_SECONDS", 0.0)


@contextlib.asynccontextmanager
async def store(folder, count, **settings):
    """Each node has a snapshot that its log begins after, and an entry beyond it."""
    trio = Trio(folder, count, **settings)
    try:
        await trio.start_all()
        await (await trio.leader()).propose(b"in the snapshot", 20.0)
        for node in trio.nodes.values():
            await node.read_barrier(20.0)
            await erased(trio, node)
        await (await trio.leader()).propose(b"in the log", 20.0)
        await trio.eventually(lambda: all(b"in the log" in node.machine.seen for node in trio.nodes.values()))
        yield trio
    finally:
        for name in list(trio.nodes):
            await trio.nodes.pop(name).stop(0.2)


async def erased(trio, node):
    node.machine.erased = node.last_applied
    node.erase_now(node.last_applied)
    await trio.eventually(lambda: not node.status().disk.erasing)


def has_nothing_to_write(node):
    """A later write, such as the vote after a stall, would replace a damaged end mark before it is noticed."""
    return node.leading and node.disk.free and not (node.core.log.pending or node.core.log.hint_pending)


def flip(path, at):
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)[0]
        file.seek(at)
        file.write(bytes([byte ^ 2]))


def newest(folder, pattern="wal-*.seg"):
    return max(folder.glob(pattern))


def contents(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir() if path.name != "reserve"}


DAMAGES = {
    "record": lambda folder: flip(newest(folder), 120),
    "format of the log": lambda folder: flip(newest(folder), 7),
    "truncated log": lambda folder: os.truncate(newest(folder), 200),
    "key of the log": lambda folder: flip(newest(folder), 11),
    "unused end": lambda folder: flip(newest(folder), 500_000),
    "snapshot": lambda folder: flip(newest(folder, "*.rss"), 200),
    "format of the snapshot": lambda folder: flip(newest(folder, "*.rss"), 7),
    "key of the snapshot": lambda folder: flip(newest(folder, "*.rss"), 11),
    "truncated snapshot": lambda folder: os.truncate(newest(folder, "*.rss"), 100),
    "end mark": lambda folder: flip(folder / "end-mark", 5),
}
ALONE = {"election_min": 0.04, "election_max": 0.4, "heartbeat": 0.01}
"""A candidate must sync its own vote within the timeout, which can take a busy disk far longer than the minimum."""


@pytest.mark.slow
async def test_a_running_node_repairs_each_of_its_files(tmp_path, monkeypatch):
    monkeypatch.setattr("raftsafe.node.raft.disk.FILE_CHECK_SECONDS", 0.02)
    async with store(tmp_path, 1, scrub_every=0.0, **ALONE) as trio:
        member = trio.nodes["safe-0"].core.member
        for what, damage in DAMAGES.items():
            node = trio.nodes["safe-0"]
            await node.propose(what.encode(), 20.0)
            await trio.eventually(lambda node=node: has_nothing_to_write(node))
            damage(tmp_path / "safe-0")
            await trio.eventually(lambda node=node: node.status().disk.repairs and not node.status().disk.repairing)
            assert node.status().disk.losses == 0, what
            await trio.stop("safe-0")
            back = await trio.start("safe-0")
            await back.read_barrier(20.0)
            assert (back.core.member, back.machine.seen) == (member, node.machine.seen), what


async def test_scrub_of_a_slow_disk_does_not_queue_up_in_front_of_writes(tmp_path, monkeypatch):
    read, disk_responds = scrub.read_uncached, threading.Event()
    passes, log_reads = [], []
    disk_responds.set()

    def slow_read(folder, name, offset, size):
        data = read(folder, name, offset, size)
        if name.endswith(".rss") and offset == 0:
            passes.append(name)
        elif "wal" in threading.current_thread().name and not data:
            log_reads.append(name)
            disk_responds.wait()
        return data

    monkeypatch.setattr(scrub, "read_uncached", slow_read)
    async with store(tmp_path, 1, scrub_every=0.0, **ALONE) as trio:
        node = trio.nodes["safe-0"]
        disk_responds.clear()
        passes.clear()
        try:
            await trio.eventually(lambda: len(passes) > 5)
            monkeypatch.setattr(node.disk.upkeep, "tick", lambda: None)
            log_reads.clear()
        finally:
            disk_responds.set()
        await node.propose(b"behind the scrub", 20.0)
        assert len(log_reads) <= 1


async def test_damaged_header_does_not_stop_a_node_during_root_key_rotation(tmp_path):
    async with store(tmp_path, 1, scrub_every=3600.0, **ALONE) as trio:
        node = trio.nodes["safe-0"]
        DAMAGES["key of the snapshot"](tmp_path / "safe-0")
        with pytest.raises(OSError, match="damaged"):
            await node.renew_headers()
        await trio.eventually(lambda: node.status().disk.repairs)
        await node.renew_headers()


async def test_damaged_files_of_a_single_node_are_left_unchanged(tmp_path):
    async with store(tmp_path, 1, **ALONE) as trio:
        await trio.stop("safe-0")
        folder = tmp_path / "safe-0"
        healthy = contents(folder)
        for what in DAMAGES.keys() - {"unused end", "end mark"}:
            DAMAGES[what](folder)
            damaged = contents(folder)
            with pytest.raises(Damage, match="the volume is damaged"):
                await trio.start("safe-0")
            assert contents(folder) == damaged, what
            for name, data in healthy.items():
                (folder / name).write_bytes(data)
        assert b"in the snapshot" in (await trio.start("safe-0")).machine.seen


@pytest.mark.slow
async def test_rejoining_node_keeps_damaged_files_until_it_votes_or_erases(tmp_path, monkeypatch):
    async with store(tmp_path, 3) as trio:
        folder = tmp_path / "safe-0"
        for damage, purge in ((DAMAGES["truncated log"], False), (DAMAGES["record"], True)):
            former = trio.nodes["safe-0"].core.member
            await trio.stop("safe-0")
            damage(folder)
            kept = {f"{name}.damaged": data for name, data in contents(folder).items() if "." in name}
            with monkeypatch.context() as patched:
                patched.setattr("raftsafe.node.raft.membership.Membership.decide_change", learners_only())
                node = await trio.start("safe-0")
                await trio.eventually(lambda node=node: b"in the log" in node.machine.seen and node.has_quorum)
                await trio.eventually(lambda node=node: node.status().disk.set_aside_bytes)
                assert node.core.member != former and node.status().disk.repairing
                assert kept and kept.items() <= contents(folder).items()
                if purge:
                    await erased(trio, node)
                    assert not list(folder.glob("*.damaged"))
            await trio.eventually(lambda node=node: node.status().ready and node.status().disk.repairs == 1)
            assert not list(folder.glob("*.damaged"))


def learners_only():
    decide = Membership.decide_change
    return lambda self, new: Refused("not yet") if new.voters != self.config.voters else decide(self, new)


@pytest.mark.slow
async def test_nothing_is_set_aside_without_a_majority_or_for_another_root_key(tmp_path, monkeypatch):
    async with store(tmp_path, 3) as trio:
        await trio.stop("safe-0")
        healthy, root, trio.root = contents(tmp_path / "safe-0"), trio.root, RootKey(b"x" * 32)
        with pytest.raises(Fatal, match="encrypted with root key") as caught:
            await trio.start("safe-0")
        assert not isinstance(caught.value, Damage) and contents(tmp_path / "safe-0") == healthy
        trio.root = root
        monkeypatch.setattr("raftsafe.node.raft.rejoin.CONFIRMATION_TIMEOUT_SECONDS", 1.0)
        # The one that stays believes for a moment that it still leads.
        await trio.stop(next(name for name in trio.nodes if not trio.nodes[name].leading))
        DAMAGES["record"](tmp_path / "safe-0")
        damaged = contents(tmp_path / "safe-0")
        with pytest.raises(Damage) as caught:
            await trio.start("safe-0")
        assert "all files are kept" in caught.value.hint and contents(tmp_path / "safe-0") == damaged


async def test_the_damaged_volume_of_another_store_is_kept(tmp_path, monkeypatch):
    """Although that store wants a pod of this name, and has none."""
    async with store(tmp_path, 1, **ALONE) as trio:
        trio.peers = trio.add_names(2)
        trio.nodes["safe-0"].set_peers(trio.peers)
        wal = Wal(Folder(tmp_path / "safe-1"), FileKeys(trio.root, "test"))
        wal.load("safe-1.elsewhere")
        wal.close()
        DAMAGES["record"](tmp_path / "safe-1")
        monkeypatch.setattr("raftsafe.node.raft.rejoin.CONFIRMATION_TIMEOUT_SECONDS", 1.0)
        with pytest.raises(Damage):
            await trio.start("safe-1")
        # Releases before 0.3.0 have no mark, so nothing says whose volume it is.
        (tmp_path / "safe-1" / "end-mark").unlink()
        monkeypatch.setattr("raftsafe.node.raft.rejoin.CONFIRMATION_TIMEOUT_SECONDS", 20.0)
        node = await trio.start("safe-1")
        await trio.eventually(lambda: node.status().ready)
