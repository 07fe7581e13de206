"""Disks that fill up, hang or fail, under real nodes."""

import asyncio
import errno
import os
import threading
from pathlib import Path
from typing import Any

import pytest

from raftsafe.model.errors import Fatal
from raftsafe.node.raft.files import Folder
from raftsafe.node.raft.wal import Wal

from .mount_namespace import assert_nothing_is_lost
from .trio import Trio

FULL_DISK = """
async def scenario(trio, volume):
    mount("-t", "tmpfs", "-o", "size=2m", "none", str(volume))
    await trio.start_all()
    await trio.leader()
    first = trio.nodes["safe-0"]
    while not first.core.state.leading:
        (await trio.leader()).core.handover.begin(first.core.member)
        await asyncio.sleep(0.3)
    other = trio.nodes["safe-1"]
    done = []
    while first.core.state.disk_ok:
        command = b"%06d" % len(done) + bytes(20000)
        await other.propose(command, 20.0)
        done.append(command)
        await asyncio.sleep(0.01)
        assert len(done) < 2000, "2 MiB took 40 MB"
    assert not first.status().ready
    await trio.eventually(lambda: not first.core.state.leading)
    for number in range(20):
        await other.propose(b"later %d" % number, 20.0)
        done.append(b"later %d" % number)
    assert not first.failed.done(), "a full disk is no reason to die"
    mount("-o", "remount,size=64m", str(volume))
    await trio.eventually(lambda: first.core.state.disk_ok and first.status().ready)
    for node in trio.nodes.values():
        await node.read_barrier(20.0)
        assert set(done) <= node.machine.seen.keys(), node.settings.name
    return done
"""


@pytest.mark.slow
def test_leader_with_a_full_disk_steps_down_and_loses_nothing() -> None:
    """On a real small file system, in a mount namespace of its own."""
    assert_nothing_is_lost(FULL_DISK)


class Stuck(Folder):
    """A real folder whose sync can be made to hang, as a volume does whose storage went away."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.flowing = threading.Event()
        self.flowing.set()
        self.has_hung = False

    def sync(self, handle: int) -> None:
        if not self.flowing.is_set():
            self.has_hung = True
            self.flowing.wait()
        super().sync(handle)


async def test_leader_with_a_hung_disk_steps_down_and_is_not_ready(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsafe.node.raft.disk.Folder", Stuck)
    await trio.start_all()
    leader = await trio.leader()
    await leader.propose(b"before", 5.0)
    disk = leader.disk.wal.files
    disk.flowing.clear()
    try:
        other = next(node for node in trio.nodes.values() if node is not leader)
        assert await other.propose(b"during", 20.0), "two good disks of three take writes"
        await trio.eventually(lambda: not leader.core.state.leading)
        assert not leader.core.state.disk_ok and not leader.status().ready
        await other.propose(b"after", 20.0)
    finally:
        disk.flowing.set()
    await trio.eventually(lambda: leader.status().ready)
    await leader.read_barrier(10.0)
    assert leader.machine.seen.keys() == {b"before", b"during", b"after"}


async def test_stop_on_a_hung_disk_keeps_the_directory_locked(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    """A pod deleted by force has its successor on the same volume while its last write may still arrive."""
    monkeypatch.setattr("raftsafe.node.raft.disk.Folder", Stuck)
    await trio.start_all()
    leader = await trio.leader()
    disk = leader.disk.wal.files
    disk.flowing.clear()
    try:
        leader.core.propose(b"last", None)
        leader.kick()
        await trio.eventually(lambda: disk.has_hung)
        await trio.nodes.pop(leader.settings.name).stop(0.1)
        with pytest.raises(Fatal, match="in use"):
            Folder(disk.path)
    finally:
        disk.flowing.set()
    back = await trio.start(leader.settings.name)  # waits for it
    assert (await back.read_barrier(20.0)) and not back.failed.done()


class Failing(Folder):
    error = 0
    torn = -1

    def sync(self, handle: int) -> None:
        if self.error:
            raise OSError(self.error, os.strerror(self.error))
        super().sync(handle)

    def write(self, handle: int, data: bytes, offset: int) -> None:
        if self.torn >= 0:
            super().write(handle, data[: self.torn], offset)
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        super().write(handle, data, offset)


class Unsettled(Folder):
    def settle(self, name: str, offset: int, end: bytes) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))


class Keys:
    def create(self, purpose: str) -> tuple[bytes, Any]:
        return b"k", self

    def open(self, purpose: Any, header: Any, aad: bytes = b"") -> Any:
        return self if isinstance(purpose, str) else header

    def seal(self, number: int, data: bytes, aad: bytes = b"") -> bytes:
        return data


def test_error_for_an_unreadable_segment_names_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    wal = Wal(Folder(tmp_path), Keys())
    wal.load("me")
    wal.close()

    def read(folder: Folder, name: str) -> bytes:
        raise OSError(errno.EIO, os.strerror(errno.EIO))  # as read(2) says it: without a name

    monkeypatch.setattr(Folder, "read", read)
    with pytest.raises(Fatal, match=r"wal-0000000001\.seg cannot be read: Input/output error") as caught:
        Wal(Folder(tmp_path), Keys()).load("me")
    assert "delete this node's volume" in caught.value.hint


def test_last_record_that_cannot_be_synced_at_startup_is_not_counted_as_durable(tmp_path: Path) -> None:
    """The disk that failed has said so once; the page cache still has the record."""
    files = Failing(tmp_path)
    wal = Wal(files, Keys())
    log = wal.load("me")
    log.add(b"\0x", 1, 0)
    files.error = errno.EIO
    with pytest.raises(Fatal):
        wal.append(log.take_ops(0.0)[0])
    wal.close()
    with pytest.raises(Fatal, match="the disk that holds the WAL failed: Input/output error"):
        Wal(Unsettled(tmp_path), Keys()).load("me")


def test_failed_fsync_is_fatal(tmp_path: Path) -> None:
    files = Failing(tmp_path)
    wal = Wal(files, Keys())
    log = wal.load("me")
    log.add(b"\0x", 1, 0)
    files.error = errno.EIO
    with pytest.raises(Fatal, match="failed: Input/output error"):
        wal.append(log.take_ops(0.0)[0])
    wal.close()


def test_write_waits_while_the_disk_is_read_only(tmp_path: Path) -> None:
    """As a file system does after an error, or when its volume is mounted anew."""
    files = Failing(tmp_path)
    wal = Wal(files, Keys())
    log = wal.load("me")
    log.add(b"\0x", 1, 0)
    files.error = errno.EROFS
    writer = threading.Thread(target=wal.append, args=(log.take_ops(0.0)[0],), daemon=True)
    writer.start()
    while not wal.trouble:
        pass
    assert "read-only" in wal.trouble.problem
    files.error = 0
    writer.join(20)
    assert not writer.is_alive() and not wal.trouble
    wal.close()
    again = Wal(Folder(tmp_path), Keys())
    assert again.load("other").entries == log.entries
    again.close()


def test_blocked_record_is_written_once_space_is_free(tmp_path: Path) -> None:
    files = Failing(tmp_path)
    wal = Wal(files, Keys())
    log = wal.load("me")
    log.add(b"\0" + bytes(500), 1, 0)
    ops, _ = log.take_ops(0.0)
    files.torn = 37
    writer = threading.Thread(target=wal.append, args=(ops,))
    writer.start()
    while not wal.trouble:
        pass
    files.torn = -1
    writer.join(20)
    assert not writer.is_alive() and not wal.trouble
    wal.close()
    again = Wal(Folder(tmp_path), Keys())
    assert again.load("other").entries == log.entries and again.member == "me"
    again.close()


class Small(Folder):
    """Has room for three segments."""

    def check(self, most: int) -> None:
        if sum(name.startswith("wal-") for name in self.names()) > most:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def write(self, handle: int, data: bytes, offset: int) -> None:
        self.check(3)
        super().write(handle, data, offset)


class Xfs(Small):
    """Has none for a further name either."""

    def create(self, name: str) -> int:
        self.check(2)
        return super().create(name)


@pytest.mark.parametrize("kind", [Small, Xfs])
def test_full_disk_deletes_segments_that_a_snapshot_covers(kind: type[Small], tmp_path: Path) -> None:
    """The order to drop it stands behind the very write that waits for room."""
    wal = Wal(kind(tmp_path), Keys(), segment_bytes=1000)
    log = wal.load("me")

    def write() -> None:
        for index in range(1, 10):
            log.add(b"\0" + bytes(500), index, 0)
            wal.append(log.take_ops(0.0)[0])

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    while not wal.trouble:
        pass
    wal.covered = 9
    writer.join(20)
    stuck = writer.is_alive()
    wal.give_up()
    writer.join(20)
    wal.close()
    assert not stuck


async def test_leader_with_a_failed_disk_stops_without_losing_acknowledged_writes(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftsafe.node.raft.disk.Folder", Failing)
    await trio.start_all()
    leader = await trio.leader()
    done = [b"before %d" % number for number in range(20)]
    for command in done:
        await leader.propose(command, 10.0)
    name = leader.settings.name
    del trio.nodes[name]
    leader.disk.wal.files.error = errno.EIO
    asked = [asyncio.ensure_future(leader.propose(b"unsure %d" % number, 2.0)) for number in range(5)]
    with pytest.raises(Fatal, match="the disk that holds the WAL failed"):
        await asyncio.wait_for(asyncio.shield(leader.failed), 20)
    # The process ends here (raftsafe.node.app); the others go on without it.
    done += [b"unsure %d" % number for number, each in enumerate(asked) if each.done() and not each.exception()]
    for each in asked:
        each.cancel()
    await leader.stop(0.1)
    other = await trio.leader()
    await other.propose(b"after", 20.0)
    back = await trio.start(name)  # the kubelet starts it again, the disk is good now
    await back.read_barrier(20.0)
    assert {*done, b"after"} <= back.machine.seen.keys()


class Counting(Folder):
    syncs = 0
    threads: set[str] = set()

    def sync(self, handle: int) -> None:
        Counting.syncs += 1
        Counting.threads.add(threading.current_thread().name)
        super().sync(handle)


async def test_writes_that_arrive_during_a_sync_share_one_sync_off_the_event_loop(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftsafe.node.raft.disk.Folder", Counting)
    trio.peers = {"safe-0": trio.peers["safe-0"]}
    node = await trio.start("safe-0")
    await trio.leader()
    Counting.syncs = 0
    await asyncio.gather(*(node.propose(b"%d" % number, 20.0) for number in range(400)))
    assert len(node.machine.seen) == 400
    assert 0 < Counting.syncs < 100
    assert all(name.startswith("wal") for name in Counting.threads)
