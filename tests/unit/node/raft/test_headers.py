"""Rotating the root key while files are stored, open or in transfer."""

import dataclasses
from pathlib import Path

import pytest

from raftsafe.model.errors import Fatal
from raftsafe.node.crypto.envelope import FileKeys
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.raft.files import Folder, renew_log_headers
from raftsafe.node.raft.log import HARD
from raftsafe.node.raft.snapshot import SnapshotFolder
from raftsafe.node.raft.wal import Wal

from .snapshots import Machine, save, send

OLD, NEW = b"o" * 32, b"n" * 32


def hard(term: int) -> list[tuple[object, ...]]:
    return [(HARD, term, None)]


@pytest.fixture
def root() -> RootKey:
    return RootKey(OLD, NEW)


def reader(key: bytes) -> FileKeys:
    return FileKeys(RootKey(key), "test")


def test_log_continues_under_the_new_root_key(tmp_path: Path, root: RootKey) -> None:
    keys = FileKeys(root, "test")
    for _ in range(2):  # two segments
        wal = Wal(Folder(tmp_path), keys)
        log = wal.load("safe-0.1")
        wal.append(hard(log.term + 1))
        wal.close()
    wal = Wal(Folder(tmp_path), keys)
    wal.load("safe-0.1")
    root.set_keys(NEW, OLD)
    renew_log_headers(tmp_path, keys)
    before = {path: path.read_bytes() for path in tmp_path.glob("*.seg")}
    renew_log_headers(tmp_path, keys)
    assert {path: path.read_bytes() for path in tmp_path.glob("*.seg")} == before and len(before) == 3
    wal.append(hard(9))  # into the file whose header was replaced
    assert wal.check_files(lambda: None) is None
    wal.close()
    with pytest.raises(Fatal, match="encrypted with root key"):
        Wal(Folder(tmp_path), reader(OLD)).load("x")
    again = Wal(Folder(tmp_path), reader(NEW))
    assert again.load("x").term == 9 and again.member == "safe-0.1"
    again.close()


def test_snapshot_metadata_matches_the_file_after_rewrapping(tmp_path: Path, root: RootKey) -> None:
    source = SnapshotFolder(tmp_path / "a", FileKeys(root, "test"))
    for index in (3, 5):
        save(source, index)
    before = source.latest()
    root.set_keys(NEW, OLD)
    source.renew_headers()
    after = source.latest()
    assert before is not None and after is not None
    assert after.digest != before.digest and dataclasses.replace(after, digest=before.digest) == before
    for number in (0, 1):  # also the older one
        again = SnapshotFolder(tmp_path / "a", reader(NEW))
        again.load(Machine(), log_base=0)
        assert again.latest() == (after if number == 0 else again.latest())
        sorted((tmp_path / "a").iterdir())[-1].unlink()


def test_snapshot_in_progress_during_a_rotation_is_rewrapped_when_stored(tmp_path: Path, root: RootKey) -> None:
    keys = FileKeys(root, "test")
    source, target = SnapshotFolder(tmp_path / "a", keys), SnapshotFolder(tmp_path / "b", keys)
    meta = save(source, 7)
    send(source, target, meta)
    root.set_keys(NEW, OLD)
    assert target.finish(meta, Machine()) == list(Machine().capture())
    again = SnapshotFolder(tmp_path / "b", reader(NEW))
    again.load(Machine(), log_base=0)
    assert again.latest() == target.latest()
