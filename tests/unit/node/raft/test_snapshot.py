import os
import stat
from pathlib import Path

import pytest

from raftsafe.model.errors import Damage, Fatal
from raftsafe.node.crypto.envelope import FileKeys
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.raft import snapshot, wal_format
from raftsafe.node.raft.snapshot import BrokenSnapshot, SnapshotFolder

from .snapshots import Machine, save, send

KEYS = FileKeys(RootKey(b"r" * 32), "test")


def test_saved_snapshot_is_encrypted_and_loads_again(tmp_path: Path) -> None:
    meta = save(SnapshotFolder(tmp_path, KEYS), 7)
    machine, folder = Machine(), SnapshotFolder(tmp_path, KEYS)
    folder.load(machine, log_base=0)
    assert machine.state == list(Machine().capture())
    assert folder.latest() == meta and (meta.index, meta.config) == (7, (("a",), ("b",), 3))
    assert all(b"canary" not in path.read_bytes() for path in tmp_path.iterdir())


@pytest.mark.extended
def test_every_changed_byte_and_truncation_is_detected(tmp_path: Path) -> None:
    save(SnapshotFolder(tmp_path, KEYS), 7)
    (path,) = tmp_path.iterdir()
    whole = path.read_bytes()
    for position in range(len(whole)):
        path.write_bytes(whole[:position] + bytes([whole[position] ^ 4]) + whole[position + 1 :])
        with pytest.raises(Damage):
            SnapshotFolder(tmp_path, KEYS).load(Machine(), log_base=7)
        path.write_bytes(whole[:position])
        with pytest.raises(Damage):
            SnapshotFolder(tmp_path, KEYS).load(Machine(), log_base=7)
    path.write_bytes(whole + b"x")
    with pytest.raises(Damage, match="end does not match"):
        SnapshotFolder(tmp_path, KEYS).load(Machine(), log_base=7)


def test_damaged_snapshot_falls_back_only_if_the_log_continues_the_older_one(tmp_path: Path) -> None:
    folder = SnapshotFolder(tmp_path, KEYS)
    save(folder, 7)
    save(folder, 9)
    newest = sorted(tmp_path.iterdir())[-1]
    newest.write_bytes(newest.read_bytes()[:-20])
    again = SnapshotFolder(tmp_path, KEYS)
    again.load(Machine(), log_base=7)
    latest = again.latest()
    assert latest is not None and latest.index == 7
    with pytest.raises(Fatal, match=r"damaged.*does not reach back") as caught:
        SnapshotFolder(tmp_path, KEYS).load(Machine(), log_base=8)
    assert "rejoins" in caught.value.hint


def test_two_generations_are_kept(tmp_path: Path) -> None:
    folder = SnapshotFolder(tmp_path, KEYS)
    metas = [save(folder, index) for index in (3, 5, 9)]
    assert len(list(tmp_path.iterdir())) == 2
    assert folder.read(metas[0], 0, 10) == b""
    assert len(folder.read(metas[2], 0, 10)) == 10


def test_received_snapshot_is_verified_before_it_is_stored(tmp_path: Path) -> None:
    source, target = SnapshotFolder(tmp_path / "a", KEYS), SnapshotFolder(tmp_path / "b", KEYS)
    meta = save(source, 7)
    send(source, target, meta, spoil=meta.size // 2)
    with pytest.raises(BrokenSnapshot):
        target.finish(meta, Machine())
    assert target.latest() is None and list((tmp_path / "b").iterdir()) == []
    send(source, target, meta)
    assert target.finish(meta, Machine()) == list(Machine().capture())
    assert target.latest() == meta


def test_snapshot_that_is_overwritten_before_its_installation_is_refused(tmp_path: Path) -> None:
    """Pieces of a newer snapshot may already wait for the thread when the last piece of this one is written."""
    source, target = SnapshotFolder(tmp_path / "a", KEYS), SnapshotFolder(tmp_path / "b", KEYS)
    older, newer = save(source, 7), save(source, 9)
    send(source, target, older)
    send(source, target, newer)
    with pytest.raises(BrokenSnapshot):
        target.finish(older, Machine())
    assert target.latest() is None
    send(source, target, newer)
    target.finish(newer, Machine())
    assert target.latest() == newer


def test_partial_files_from_a_crash_are_deleted(tmp_path: Path) -> None:
    (tmp_path / "saving.part").write_bytes(b"half")
    SnapshotFolder(tmp_path, KEYS).load(Machine(), log_base=0)
    assert list(tmp_path.iterdir()) == []


def test_snapshot_is_synced_before_its_rename_and_the_rename_before_its_use(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, target = SnapshotFolder(tmp_path / "a", KEYS), SnapshotFolder(tmp_path / "b", KEYS)
    meta = save(source, 7)
    send(source, target, meta)
    events: list[str] = []
    fsync, rename = os.fsync, Path.rename

    def noted_fsync(fd: int) -> None:
        events.append("sync folder" if stat.S_ISDIR(os.fstat(fd).st_mode) else "sync file")
        fsync(fd)

    def noted_rename(self: Path, to: Path) -> Path:
        events.append("rename")
        return rename(self, to)

    monkeypatch.setattr(os, "fsync", noted_fsync)
    monkeypatch.setattr(Path, "rename", noted_rename)
    save(source, 9)
    target.finish(meta, Machine())
    assert events == ["sync file", "rename", "sync folder"] * 2


@pytest.mark.parametrize("name", ["wal", "snapshot"])
def test_newer_format_is_not_reported_as_damage(tmp_path: Path, name: str) -> None:
    magic = wal_format.MAGIC if name == "wal" else snapshot.MAGIC
    data = magic[:-1] + bytes([magic[-1] + 1]) + bytes(600)
    with pytest.raises(Fatal) as caught:
        if name == "wal":
            wal_format.read(data, KEYS, "wal-0000000001.seg", last=True)
        else:
            (tmp_path / "a.rss").write_bytes(data)
            snapshot.read(tmp_path / "a.rss", KEYS, Machine())
    assert "run the version that wrote it" in caught.value.hint and "delete" not in caught.value.hint
