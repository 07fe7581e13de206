"""When a member that is out of space deletes its files, and what a crash leaves of them."""

import contextlib
import itertools
import random

import pytest

from raftsafe.node.raft import wal_reader
from raftsafe.node.raft.interfaces import DiskTrouble, Timing
from raftsafe.node.raft.reclaim import Shortage
from raftsafe.node.raft.wal import VOLUME_FULL, Wal

from ....model.simulation.disk import Died, MemoryFiles, PlainKeys
from .rig import Rig, append

FITS = Shortage(cannot_save=True, snapshot_bytes=10, largest_snapshot=10)


def beat(rig: Rig, committed: int = 2) -> list[dict]:
    rig.clock.seconds += 0.05
    rig.receive("b.1", type="heartbeat", term=1, seq=1, commit=2, committed=committed)
    return [message for _, message in rig.step(flush=True)]


def pauses(rig: Rig, shortage: Shortage, committed: int = 2) -> bool:
    rig.receive("b.1", **append(1, (1, 0), [(b"\1", 2, 1)], commit=2))
    rig.core.reclaim.shortage = shortage
    return any(message.get("mark") for _ in range(400) for message in beat(rig, committed))


def test_files_are_deleted_only_after_a_new_commit_without_this_member(rig: Rig) -> None:
    assert pauses(rig, FITS, committed=7)
    beat(rig, 7)
    assert not rig.core.reclaim.deleting, "the others may have lost a disk since that commit"
    beat(rig, 8)
    assert rig.core.reclaim.deleting


def test_commit_that_a_stalled_member_reads_after_the_pause_proves_nothing(rig: Rig) -> None:
    assert pauses(rig, FITS)
    rig.clock.seconds += 600
    beat(rig, 3)
    assert not rig.core.reclaim.deleting


def test_commit_that_a_member_missed_while_it_was_cut_off_proves_nothing() -> None:
    for seconds in range(5, 11):
        rig = Rig()
        rig.receive("b.1", **append(1, (1, 0), [(b"\1", 2, 1)], commit=2))
        rig.core.disk_checked(DiskTrouble(VOLUME_FULL, ""))
        rig.core.reclaim.shortage = FITS
        rig.idle(seconds + 0.25)
        beat(rig, 7)
        assert not rig.core.reclaim.deleting, seconds


def test_leader_learns_of_a_pause_at_once_whatever_the_election_timeout(rig: Rig) -> None:
    rig.core.state.timing = Timing(election_min=30, election_max=60)
    assert pauses(rig, FITS)


def test_pause_outlasts_a_slow_heartbeat_that_reports_the_commit(rig: Rig) -> None:
    rig.core.state.timing = Timing(heartbeat=1, election_min=4, election_max=8)
    assert pauses(rig, FITS)
    rig.idle(1.5)
    beat(rig, 3)
    assert rig.core.reclaim.deleting


def test_member_that_the_majority_needs_acknowledges_after_the_pause_and_keeps_its_files(rig: Rig) -> None:
    assert pauses(rig, FITS)
    rig.receive("b.1", **append(1, (2, 1), [(b"\0x", 3, 1)]))
    assert not any(message.get("ok") for message in beat(rig))
    assert any(message.get("ok") for _ in range(21) for message in beat(rig))
    beat(rig, 3)
    assert not rig.core.reclaim.deleting


@pytest.mark.parametrize(("members", "shortage"), [(2, FITS), (3, FITS._replace(snapshot_bytes=11)), (3, Shortage())])
def test_no_pause_where_it_cannot_help(members: int, shortage: Shortage) -> None:
    assert not pauses(Rig(members), shortage)


@pytest.mark.parametrize(("sender", "entries"), [("c.1", 1), ("b.1", 0)])
def test_leader_appends_one_entry_if_the_others_can_commit_it(rig: Rig, sender: str, entries: int) -> None:
    rig.lead("b.1")
    end = rig.core.log.last_index
    for _ in range(3):
        rig.receive(sender, type="out_of_space", commit=end, mark=end)
    assert rig.core.log.last_index == end + entries


def test_member_that_cannot_store_the_term_does_not_count_as_having_room(rig: Rig) -> None:
    """Ordinary writes would use up the reserve of the second full member."""
    rig.lead("b.1")
    rig.core.state.room_measurement = 0, 0
    rig.receive("c.1", type="out_of_space", commit=0, mark=0)
    rig.core.propose(b"put", "token")
    rig.step()
    assert rig.completions == [("token", "crowded", "no room on a, c")]


@pytest.mark.parametrize("crash", [MemoryFiles.crash, MemoryFiles.killed])
@pytest.mark.parametrize("discards", [True, False], ids=["discard", "close a segment"])
def test_no_crash_leaves_a_member_without_its_vote_or_last_entry(crash, discards: bool) -> None:
    for steps in itertools.count():
        rng = random.Random(steps)
        files, keys = MemoryFiles(rng), PlainKeys(rng)
        wal = Wal(files, keys, segment_bytes=1 << 16)
        log = wal.load("a.1")
        log.set_term(1, "b.1")
        for index in range(1, 5):
            log.add(b"\0x", index, 1)
            wal.append(log.take_ops(0.0)[0], closes=index < 4)
        log.touch()
        files.left = steps
        with contextlib.suppress(Died):
            if discards:
                wal.discard()
                wal.rewrite(log.take_all(0.0)[0])
            else:
                wal.append(log.take_ops(0.0)[0], closes=True)
        has_finished = files.left >= 0
        crash(files)
        stored = wal_reader.read(files, keys)
        if stored.member or has_finished or not discards:
            assert (stored.member, stored.log.vote, stored.log.last_index) == ("a.1", "b.1", 4), steps
        if has_finished:
            break
