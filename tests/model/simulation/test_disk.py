"""The WAL on a disk that distinguishes a process crash from a power loss, and the snapshots on it."""

import contextlib
import random
from unittest import mock

import pytest

from raftsafe.node.raft.interfaces import SnapshotMeta
from raftsafe.node.raft.snapshot import BrokenSnapshot
from raftsafe.node.raft.wal import Wal

from .disk import Died, MemoryFiles, MemorySnapshots, PlainKeys


def test_unsynced_data_of_a_killed_process_is_synced_before_it_counts() -> None:
    """The next start reads it from the page cache, and tells others that it has it."""
    rng = random.Random(1)
    files, keys = MemoryFiles(rng), PlainKeys(rng)
    wal = Wal(files, keys)
    log = wal.load("me")
    log.set_term(1, "me")
    log.add(b"\0written", 1, 1)
    with mock.patch.object(files, "sync"):  # killed in the middle of it
        wal.append(log.take_ops(0.0)[0])
    files.killed()
    log = Wal(files, keys).load("me")
    assert (log.durable_index, log.term) == (1, 1)
    for _ in range(20):
        files.crash()
        log = Wal(files, keys).load("me")
        assert (log.durable_index, log.term) == (1, 1)


@pytest.mark.parametrize("power", [False, True])
def test_rewriting_the_log_is_atomic(power: bool) -> None:
    """Whichever operation on the files is the last before the process dies."""
    rng, members = random.Random(1), set()
    for left in range(14):
        files, keys = MemoryFiles(rng), PlainKeys(rng)
        wal = Wal(files, keys)
        log = wal.load("me")
        log.set_term(3, "other")
        log.extend([(b"\0%d" % index, index, 3) for index in range(1, 51)])
        wal.append(log.take_ops(0.0)[0])
        files.vanish(files.names())
        trouble = wal.check_files(lambda: None)
        assert trouble is not None and trouble.lost and wal.check_files(lambda: None) is None
        files.left = left
        with contextlib.suppress(Died):
            wal.rewrite(log.take_all(0.0)[0])
        if power:
            files.crash()
        else:
            files.killed()
        again = Wal(files, keys)
        found = again.load("new")
        members.add(again.member)
        whole = ("me", 3, "other", log.entries)
        assert again.member == "new" or (again.member, found.term, found.vote, found.entries) == whole
    assert members == {"me", "new"}


def test_snapshot_that_is_overwritten_before_its_installation_is_refused_as_on_a_real_disk() -> None:
    source, target = MemorySnapshots(), MemorySnapshots()
    older, newer = (source.save(SnapshotMeta(index, 1, (), 0, b""), [bytes(index)]) for index in (7, 9))
    for meta in (older, newer):
        target.receive(meta, 0, source.read(meta, 0, meta.size))
    with pytest.raises(BrokenSnapshot):
        target.finish(older, machine=None)
    assert target.latest() is None
