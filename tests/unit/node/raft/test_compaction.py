"""When a snapshot is taken, and what the log keeps."""

import pytest

from raftsafe.node.raft.interfaces import SnapshotMeta

from .rig import Rig, append


def test_snapshot_waits_a_limited_time_for_a_member_that_is_catching_up(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftsafe.node.raft.compaction.TRAILING_ENTRIES", 5)
    rig.lead()
    core = rig.core
    core.compaction.snapshot_bytes = 1000

    def write(*answering: str) -> None:
        core.propose(bytes(100), None)
        rig.step(flush=True)
        for member in answering:
            rig.receive(
                member, type="append_response", term=1, seq=core.replication.seq, ok=True, index=core.log.last_index
            )
        rig.step(flush=True)

    while core.log.bytes < 3900:
        write("b.1")
        assert not core.compaction.running, "c.1 has to begin anew"
    write("b.1")
    write("b.1")
    assert core.compaction.running, "the log grows without bound"
    core.compaction.running = False
    core.snapshot_saved(SnapshotMeta(core.state.last_applied, 1, ((), (), 0), 1, b""))
    while core.log.bytes < 900:
        write("b.1", "c.1")
        assert not core.compaction.running
    write("b.1", "c.1")
    write("b.1", "c.1")
    assert core.compaction.running, "nobody needs what it would drop"


def test_snapshot_threshold_counts_bytes_and_grows_with_the_state(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    rig.lead()
    core = rig.core
    core.compaction.snapshot_bytes = 1000

    def write(count: int) -> None:
        for _ in range(count):
            core.propose(bytes(900), None)
            rig.step(flush=True)
            for member in ("b.1", "c.1"):
                rig.receive(
                    member, type="append_response", term=1, seq=core.replication.seq, ok=True, index=core.log.last_index
                )
            rig.step(flush=True)

    saved = SnapshotMeta(core.state.last_applied, 1, ((), (), 0), 10_000, b"")
    monkeypatch.setattr(core.state.snapshots, "latest", lambda: saved, raising=False)
    write(4)
    assert not core.compaction.running, "the one there is has 10 000 bytes"
    write(2)
    assert core.compaction.running


def test_large_entries_do_not_trigger_a_snapshot_on_every_write(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """What stays in the log for others was more than a snapshot is taken for: a member without a log was sent one file
    after the other, each replaced before it had arrived."""
    monkeypatch.setattr("raftsafe.node.raft.compaction.TRAILING_ENTRIES", 5)
    rig.lead()
    core = rig.core
    core.compaction.snapshot_bytes = 1000
    taken = 0
    for _ in range(30):
        core.propose(bytes(900), None)
        rig.step(flush=True)
        rig.receive("b.1", type="append_response", term=1, seq=core.replication.seq, ok=True, index=core.log.last_index)
        rig.step(flush=True)
        if core.compaction.running:
            taken += 1
            core.snapshot_saved(SnapshotMeta(core.state.last_applied, 1, ((), (), 0), 1, b""), 5)
    assert 3 <= taken <= 10


def test_unchanged_state_is_not_saved_again_while_entries_are_uncommitted(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The others' disks are full: the leader wrote the same snapshot again as soon as the last one was done."""
    rig.lead()
    core = rig.core
    core.compaction.snapshot_bytes = 1000
    for size in (100, 2000):
        core.propose(bytes(size), None)
        rig.step(flush=True)
        if size == 100:
            rig.receive(
                "b.1", type="append_response", term=1, seq=core.replication.seq, ok=True, index=core.log.last_index
            )
            rig.step(flush=True)
    assert core.compaction.running and core.state.last_applied < core.log.last_index
    saved = SnapshotMeta(core.state.last_applied, 1, ((), (), 0), 1, b"")
    monkeypatch.setattr(core.state.snapshots, "latest", lambda: saved, raising=False)
    core.snapshot_saved(saved)
    rig.step()
    assert not core.compaction.running


def test_snapshot_metadata_matches_the_captured_state(rig: Rig) -> None:
    """A peer that found the last one damaged may ask for it between the two halves of a step, before what is committed
    is applied."""
    rig.receive("b.1", **append(1, (1, 0), [(b"\1", 2, 1), (b"\0x", 3, 1)], commit=3))
    rig.core.tick()
    rig.core.take_ready(disk_free=False)
    rig.core.compaction.request()
    rig.core.apply()
    rig.core.tick()
    capture = rig.core.take_ready(disk_free=False).capture
    assert rig.machine.applied == [b"x"]
    assert capture is not None and (capture.index, capture.term) == (3, 1)


@pytest.mark.parametrize(("size", "is_taken"), [(900, False), (1100, True)])
def test_quiet_store_takes_a_snapshot_of_a_smaller_log(rig: Rig, size: int, is_taken: bool) -> None:
    rig.lead()
    core = rig.core
    core.compaction.snapshot_bytes = 16_000
    core.propose(bytes(size), None)
    rig.step(flush=True)
    for member in ("b.1", "c.1"):
        rig.receive(
            member, type="append_response", term=1, seq=core.replication.seq, ok=True, index=core.log.last_index
        )
    rig.step(flush=True)
    assert not core.compaction.running
    rig.clock.seconds += 600
    core.compaction.tick()
    assert core.compaction.running is is_taken
    core.compaction.failed()
    core.compaction.tick()
    assert not core.compaction.running, "the next one is due ten minutes later"
