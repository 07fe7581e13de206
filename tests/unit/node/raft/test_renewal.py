"""A running member whose files were deleted acknowledges nothing until it has rewritten them, snapshot first."""

import os
import resource
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftsafe.model.errors import Fatal
from raftsafe.node.raft.files import Folder
from raftsafe.node.raft.interfaces import DiskTrouble, SnapshotMeta
from raftsafe.node.raft.log import ADD, COMMIT, HARD, RESET, Log
from raftsafe.node.raft.wal import Wal

from .mount_namespace import assert_nothing_is_lost
from .rig import append

LOST = DiskTrouble("gone", "", lost=True)


def follower(rig: Any) -> Any:
    """Of b, with two entries that are committed and durable."""
    rig.receive("b.1", **append(3, (1, 0), [(b"\0one", 2, 3), (b"\0two", 3, 3)], commit=3))
    rig.step(flush=True)
    assert rig.core.log.durable_index == rig.core.state.last_applied == 3
    return rig.core


def test_no_message_is_sent_until_lost_files_are_rewritten(rig: Any) -> None:
    core = follower(rig)
    rig.receive("b.1", **append(3, (3, 3), [(b"\0three", 4, 3)], commit=3))
    core.disk_checked(LOST)  # an acknowledgement waits for the disk, and answers are free to leave
    for seq in range(5):
        rig.receive("b.1", type="heartbeat", term=3, seq=seq, commit=3, committed=3)
        ready = core.take_ready(disk_free=True)
        assert not (ready.messages or ready.ops or ready.capture), "there is no disk yet"
        core.tick()
    core.disk_checked(None)
    core.tick()
    ready = core.take_ready(disk_free=True)
    assert ready.capture is not None and ready.capture.index == 3 and not ready.ops, "the snapshot comes first"
    core.snapshot_saved(SnapshotMeta(3, 3, ready.capture.config, 9, b""))
    ready = core.take_ready(disk_free=True)
    assert ready.rewrites_log and not ready.messages
    assert [op[0] for op in ready.ops][:2] == [HARD, RESET] and {op[0] for op in ready.ops} <= {
        HARD,
        RESET,
        ADD,
        COMMIT,
    }
    assert core.log.durable_index == 0 and not core.state.disk_ok
    core.durable(ready.lsn)
    sent = core.take_ready(disk_free=True).messages
    assert core.log.durable_index == 4 and core.state.disk_ok
    assert [message["type"] for _, message in sent] == ["heartbeat_response"]


def test_write_that_finishes_after_a_loss_releases_no_message(rig: Any) -> None:
    core = follower(rig)
    rig.receive("b.1", **append(3, (3, 3), [(b"\0three", 4, 3)], commit=3))
    rig.step()
    assert rig.at_disk, "it is being written"
    core.disk_checked(LOST)
    core.durable(rig.at_disk.pop())
    core.disk_checked(None)
    assert not core.take_ready(disk_free=True).messages and core.log.durable_index == 0


def test_leader_that_loses_its_files_steps_down(rig: Any) -> None:
    rig.lead()
    rig.core.propose(b"x", "token")
    rig.core.disk_checked(LOST)
    assert not rig.core.state.leading
    assert ("token", "refused", "not the leader") in rig.core.apply()
    assert not rig.idle(5.0), "nor does it stand again"


def test_unwritable_disk_is_not_treated_as_lost(rig: Any) -> None:
    core = follower(rig)
    core.disk_checked(DiskTrouble("read-only", ""))
    rig.receive("b.1", **append(3, (3, 3), [(b"\0three", 4, 3)], commit=3))
    rig.receive("b.1", type="heartbeat", term=3, seq=9, commit=3, committed=3)
    ready = core.take_ready(disk_free=True)
    assert [message["type"] for _, message in ready.messages] == ["heartbeat_response"] and not ready.ops
    core.disk_checked(None)
    assert core.take_ready(disk_free=True).ops


# -- real files ------------------------------------------------------------------------------------------------------


class Keys:
    def create(self, purpose: str) -> tuple[bytes, Any]:
        return b"k", self

    def open(self, purpose: Any, header: Any, aad: bytes = b"") -> Any:
        return self if isinstance(purpose, str) else header

    def seal(self, number: int, data: bytes, aad: bytes = b"") -> bytes:
        return data


def filled(folder: Path) -> tuple[Wal, Log]:
    """Three segments."""
    wal = Wal(Folder(folder), Keys(), segment_bytes=1000)
    log = wal.load("me")
    log.set_term(7, "other")
    for index in range(1, 6):
        log.add(b"\0" + bytes(500), index, 7)
        wal.append(log.take_ops(0.0)[0])
    assert len(wal.segments) == 3 and wal.check_files(lambda: None) is None
    return wal, log


def newest(folder: Path) -> Path:
    return max(folder.glob("wal-*.seg"))


def replaced(folder: Path) -> None:
    shutil.copy(newest(folder), folder / "copy")
    (folder / "copy").rename(newest(folder))


def folder_replaced(folder: Path) -> None:
    folder.rename(folder.with_name("former"))
    folder.mkdir()


DAMAGES: dict[str, Callable[[Path], Any]] = {
    "the newest segment": lambda folder: newest(folder).unlink(),
    "the oldest segment": lambda folder: min(folder.glob("wal-*.seg")).unlink(),
    "the newest replaced": replaced,
    "the folder": shutil.rmtree,
    "the folder moved": lambda folder: folder.rename(folder.with_name("former")),
    "the folder replaced": folder_replaced,
}


@pytest.mark.parametrize("damage", DAMAGES.values(), ids=DAMAGES)
def test_missing_files_are_detected_and_rewritten(damage: Callable[[Path], Any], tmp_path: Path) -> None:
    folder = tmp_path / "data"
    wal, log = filled(folder)
    damage(folder)
    trouble = wal.check_files(lambda: None)
    assert trouble is not None and trouble.lost
    log.mark_disk_lost()
    wal.append([(HARD, 8, None)])  # one that was on its way
    assert wal.check_files(lambda: None) is None
    assert not list(tmp_path.rglob("*.seg")), "what is left could be taken for the whole"
    log.add(b"\0last", 6, 7)
    ops, lsn = log.take_all(0.0)
    wal.rewrite(ops)
    log.made_durable(lsn)
    assert wal.check_files(lambda: None) is None and not log.needs_rewrite and log.durable_index == 6
    with pytest.raises(Fatal, match="in use"):
        Folder(folder)
    log.add(b"\0after", 7, 7)
    wal.append(log.take_ops(0.0)[0])
    wal.close()
    again = Wal(Folder(folder), Keys())
    found = again.load("new")
    assert (again.member, found.term, found.vote, found.entries) == ("me", 7, "other", log.entries)
    again.close()


def test_lack_of_file_descriptors_is_not_disk_trouble(tmp_path: Path) -> None:
    wal, _ = filled(tmp_path)
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, hard))
    try:
        with pytest.raises(OSError, match="Too many open files"):
            os.open(tmp_path, os.O_RDONLY)
        assert wal.check_files(lambda: None) is None
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    wal.close()


def test_missing_directory_is_detected_when_a_segment_is_created(tmp_path: Path) -> None:
    folder = tmp_path / "data"
    wal, log = filled(folder)
    shutil.rmtree(folder)
    with pytest.raises(DiskTrouble) as caught:
        for index in range(6, 10):
            log.add(b"\0" + bytes(500), index, 7)
            wal.append(log.take_ops(0.0)[0])
    assert caught.value.lost and wal.check_files(lambda: None) is None
    log.mark_disk_lost()
    wal.rewrite(log.take_all(0.0)[0])
    assert wal.check_files(lambda: None) is None and list(folder.glob("*.seg"))
    wal.close()


def test_deleted_lock_file_is_recreated_without_a_rewrite(tmp_path: Path) -> None:
    wal, _ = filled(tmp_path)
    (tmp_path / "lock").unlink()
    assert wal.check_files(lambda: None) is None and len(list(tmp_path.glob("*.seg"))) == 3
    with pytest.raises(Fatal, match="in use"):
        Folder(tmp_path)
    (tmp_path / "lock").unlink()
    other = Folder(tmp_path)
    trouble = wal.check_files(lambda: None)
    assert trouble is not None and "in use by another" in trouble.problem and not trouble.lost
    other.release()
    assert wal.check_files(lambda: None) is None
    wal.close()


def test_directory_with_another_log_is_not_modified(tmp_path: Path) -> None:
    wal, _ = filled(tmp_path / "data")
    other, _ = filled(tmp_path / "other")
    other.close()
    (tmp_path / "data").rename(tmp_path / "former")
    (tmp_path / "other").rename(tmp_path / "data")
    found = [wal.check_files(lambda: None) for _ in range(3)]
    assert found[0] is not None and found[0].lost
    assert found[2] is not None and "another log" in found[2].problem
    assert len(list((tmp_path / "data").glob("*.seg"))) == len(list((tmp_path / "former").glob("*.seg"))) == 3
    wal.close()


VOLUMES = """
async def scenario(trio, volume):
    mount("-t", "tmpfs", "none", str(volume))
    await trio.start_all()
    await trio.leader()
    first, other = trio.nodes["safe-0"], trio.nodes["safe-1"]
    await trio.eventually(lambda: first.status().ready)
    done = []

    async def write(word):
        done.append(word)
        await other.propose(word, 20.0)

    async def while_ill(words):
        await trio.eventually(lambda: words in first.status().disk.trouble)
        assert not first.status().ready and first.status().disk.remedy
        await trio.eventually(lambda: not first.core.state.leading)
        await write(words.encode())
        durable = first.core.log.durable_index
        await write(words.encode() + b" again")
        assert first.core.log.durable_index == durable

    async def well():
        await trio.eventually(lambda: first.status().ready and not first.status().disk.trouble)
        await first.read_barrier(20.0)
        assert set(done) <= first.machine.seen.keys() and first.status().disk.losses == 0

    await write(b"before")
    mount("--bind", str(volume), str(volume))  # as a whole it cannot be, with files that are being written
    mount("-o", "remount,bind,ro", str(volume))
    await while_ill("read-only")
    subprocess.run(["umount", str(volume)], check=True)
    await well()
    mount("-t", "tmpfs", "none", str(volume))
    await while_ill("no longer mounted")
    assert not list(volume.iterdir()), "it would be gone with the next start, and the former log be back"
    subprocess.run(["umount", str(volume)], check=True)
    await well()
    return done
"""


@pytest.mark.slow
def test_node_waits_for_a_read_only_or_unmounted_volume() -> None:
    """On real mounts, in a mount namespace of its own."""
    assert_nothing_is_lost(VOLUMES)
