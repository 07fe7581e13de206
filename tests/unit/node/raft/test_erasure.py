"""Data that the state machine has erased is removed from disk. tests/model/simulation adds crashes."""

import errno

import pytest

from raftsafe.node.raft.interfaces import SnapshotMeta
from raftsafe.node.raft.snapshot import SnapshotFolder

from .trio import Trio


def names(trio, name="safe-0"):
    return sorted(
        path.name
        for path in (trio.folder / name).iterdir()
        if path.name not in ("lock", "end-mark", "origin", "reserve")
    )


@pytest.fixture
async def single(tmp_path):
    made = Trio(tmp_path, 1, erase_every=3600.0, election_min=0.04, election_max=0.08, heartbeat=0.01)
    await made.start_all()
    await made.leader()
    yield made
    await made.stop("safe-0")


async def erase(trio, command):
    node = trio.nodes["safe-0"]
    await node.propose(command, 20.0)
    node.machine.erased = node.last_applied
    assert node.status().disk.erasing
    node.erase_now(node.last_applied)
    await trio.eventually(lambda: not node.status().disk.erasing)


async def test_erasure_leaves_one_snapshot_and_an_empty_log_that_the_node_starts_from(single):
    await erase(single, b"one")
    (single.folder / "safe-0" / "receiving.part").write_bytes(b"of a transfer that broke off")
    await erase(single, b"two")
    index = single.nodes["safe-0"].last_applied
    assert names(single) == [f"snapshot-{index:020d}-0000000001.rss", "wal-0000000003.seg"]
    await single.stop("safe-0")
    node = await single.start("safe-0")
    assert list(node.machine.seen) == [b"one", b"two"] and node.core.log.base_index == index


async def test_erasure_stays_pending_if_files_cannot_be_deleted(single, monkeypatch):
    original, tries = SnapshotFolder.keep_newest, []

    def fails_once(folder):
        tries.append(single.nodes["safe-0"].erased)
        if len(tries) == 1:
            raise OSError(errno.EIO, "input/output error")
        original(folder)

    monkeypatch.setattr("raftsafe.node.raft.disk.RETRY_PAUSE_SECONDS", 0.01)
    monkeypatch.setattr(SnapshotFolder, "keep_newest", fails_once)
    await erase(single, b"one")
    assert tries == [0, 0] and len(names(single)) == 2


def purge_for(rig, seconds, answering):
    """One purge after the other, with a disk that answers at once. When each round ended, in seconds."""
    core, began, ended = rig.core, rig.clock.seconds, []
    while rig.clock.seconds < began + seconds:
        rig.clock.seconds += 0.05
        core.propose(b"purge", None)
        for _ in range(2):
            core.tick()
            ready = core.take_ready(disk_free=True)
            core.durable(ready.lsn)
            if ready.capture is not None:
                core.state.snapshots.latest = lambda meta=ready.capture: meta
                core.snapshot_saved(SnapshotMeta(*ready.capture.packed()))
            if ready.erase:
                core.erasure.removed(completely=True)
                ended.append(int(rig.clock.seconds - began))
            end = core.log.last_index
            for member in answering:
                rig.receive(member, type="append_response", term=1, seq=core.replication.seq, ok=True, index=end)
            core.apply()
        rig.machine.erased = core.state.last_applied
    return ended


def test_thousands_of_purges_cause_one_snapshot_per_minute(rig):
    rig.lead()
    assert purge_for(rig, 150, ("b.1", "c.1")) == [59, 119]
    assert len(rig.machine.applied) > 2900


def test_erasure_waits_a_limited_time_for_a_member_that_is_catching_up(rig, monkeypatch):
    monkeypatch.setattr("raftsafe.node.raft.replication.WINDOW_ENTRIES", 5)
    rig.lead()
    rig.core.erasure.pause = 2.0
    assert purge_for(rig, 12, ("b.1",)) == [9]
