"""Every flipped bit and every truncation of a small log, and a crash at each step of a repair."""

import contextlib
import errno
import itertools
import random
from unittest import mock

import pytest

from raftsafe.model.errors import Damage
from raftsafe.node.raft import end_mark, scrub, wal_format, wal_reader
from raftsafe.node.raft.files import set_aside
from raftsafe.node.raft.wal import Wal

from .disk import Died, MemoryFiles, PlainKeys

SEGMENTS = ("wal-0000000001.seg", "wal-0000000002.seg")


def written(size=40):
    """Two segments. The last record holds a vote and an entry, and the mark was not synced after it."""
    rng = random.Random(size)
    files, keys = MemoryFiles(rng), PlainKeys(rng)
    for term in (1, 2):
        wal = Wal(files, keys, segment_bytes=16 * 700)
        log = wal.load("me")
        log.set_term(term, "other")
        log.add(b"\0" + b"x" * size, term, term)
        wal.append(log.take_ops(0.0)[0])
    assert files.cache[end_mark.NAME] != files.durable[end_mark.NAME]
    return wal, log


def state(log):
    return log.term, log.vote, log.entries


def outcome(wal, log, name, data):
    """Of a start with other bytes in one file. It never goes on with less than was written."""
    before, wal.files.cache[name] = wal.files.cache[name], bytearray(data)
    try:
        assert state(wal_reader.read(wal.files, wal.keys).log) == state(log), f"{name}: {data.hex()}"
    except Damage as damage:
        assert damage.member == "me"
        return "damage"
    finally:
        wal.files.cache[name] = before
    return "complete"


def flipped(data, at, bit):
    return data[:at] + bytes([data[at] ^ 1 << bit]) + data[at + 1 :]


@pytest.mark.parametrize("name", [*SEGMENTS, end_mark.NAME])
def test_bit_flips_and_truncations_after_a_power_loss_never_lose_data_silently(name):
    wal, log = written()
    wal.files.cache[end_mark.NAME] = bytearray(wal.files.durable[end_mark.NAME])
    data = bytes(wal.files.cache[name])
    used = len(data.rstrip(b"\0"))
    found = {outcome(wal, log, name, flipped(data, at, bit)) for at in range(used) for bit in range(8)}
    assert found == {"complete" if name == end_mark.NAME else "damage"}
    found = {outcome(wal, log, name, data[:size]) for size in range(used)}
    assert found == {"complete" if name == end_mark.NAME else "damage"}
    assert outcome(wal, log, name, data[: used + 50]) == "complete", "only unused zeros are cut"


def test_records_end_outside_the_margin_around_a_sector_boundary():
    cipher, offsets = PlainKeys(random.Random(1)).create("")[1], range(wal_format.SECTOR_BYTES)
    ends = {(at + len(wal_format.record(cipher, 1, [(3, 1, None)], at))) % wal_format.SECTOR_BYTES for at in offsets}
    assert (min(ends), max(ends)) == (16, 495)


def test_flipped_record_head_before_a_torn_write_is_damage():
    wal, log = written()
    begin = wal_reader.read(wal.files, wal.keys).last[0]
    wal.files.cache[end_mark.NAME] = bytearray(wal.files.durable[end_mark.NAME])
    torn = bytes(wal.files.cache[SEGMENTS[1]]).ljust(1024, b"\0") + b"the third sector of the next record"
    assert outcome(wal, log, SEGMENTS[1], torn) == "complete"
    assert outcome(wal, log, SEGMENTS[1], flipped(torn, begin + 3, 0)) == "damage"


def test_a_zeroed_last_record_and_a_missing_last_segment_are_damage():
    wal, log = written()
    begin, data = wal_reader.read(wal.files, wal.keys).last[0], bytes(wal.files.cache[SEGMENTS[1]])
    assert outcome(wal, log, SEGMENTS[1], data[:begin].ljust(len(data), b"\0")) == "damage"
    wal.files.cache[end_mark.NAME].clear()
    assert outcome(wal, log, SEGMENTS[1], data[:begin]) == "damage", "truncated together with the mark"
    wal, _ = written()
    wal.files.unlink(SEGMENTS[1])
    with pytest.raises(Damage, match="missing"):
        wal_reader.read(wal.files, wal.keys)


def test_read_error_is_damage_and_an_unreadable_mark_is_rewritten():
    def unreadable(*_):
        raise OSError(errno.EIO, "Input/output error")

    wal, _ = written()
    assert [name for name, _ in scrub.ScrubPass(scrub.segment_checks(unreadable, wal.written)).step()] == list(SEGMENTS)
    with mock.patch.object(wal.files, "read", unreadable):
        assert wal.check_files(lambda: None) is None and wal.marks_repaired == 1
        with pytest.raises(Damage, match="cannot be read"):
            wal_reader.read(wal.files, wal.keys)
    assert end_mark.parse(wal.files.durable[end_mark.NAME]).segment == 2


def test_log_without_a_mark_opens_on_a_full_volume_by_freeing_its_unused_end():
    """As a release before 0.3.0 leaves it."""
    wal, log = written()
    files, write = wal.files, wal.files.write
    files.unlink(end_mark.NAME)
    size = sum(map(len, files.cache.values()))

    def limited(handle, data, offset):
        if sum(map(len, files.cache.values())) + offset + len(data) - len(files._open_file(handle)) > size:
            raise OSError(errno.ENOSPC, "No space left on device")
        write(handle, data, offset)

    again = Wal(files, wal.keys)
    again.give_up()  # or it would wait for room
    with mock.patch.object(files, "write", limited):
        assert state(again.load("new")) == state(log)


def after_each_step(prepare, work, power):
    """What the next start finds, wherever the process dies."""
    found = []
    for left in itertools.count():
        wal, log = prepare()
        wal.files.left = left
        with contextlib.suppress(Died):
            work(wal, log)
        done = wal.files.left >= 0
        wal.files.crash() if power else wal.files.killed()
        again = Wal(wal.files, wal.keys)
        try:
            complete = state(again.load("new")) == state(log)
            found.append("new member" if again.member == "new" else "complete" if complete else "forgetful")
        except Damage:
            found.append("damage")
        if done:
            return [kind for kind, _ in itertools.groupby(found)]


@pytest.mark.parametrize("power", [False, True])
@pytest.mark.parametrize("name", SEGMENTS)
def test_a_crash_during_a_repair_leaves_the_old_files_or_the_new_log(name, power):
    def damaged():
        wal, log = written()
        wal.files.flip(name, 70, 0)
        return wal, log

    def repair(wal, log):
        assert wal.mark_damaged(name, "flipped").damaged and wal.check_files(lambda: None) is None
        wal.rewrite(log.take_all(0.0)[0])

    assert after_each_step(damaged, repair, power) == ["damage", "complete"]
    kinds = after_each_step(damaged, lambda wal, _: set_aside(wal.files), power)
    assert kinds[0] == "damage" and kinds[-1] == "new member"


def test_a_crash_while_the_mark_is_created_leaves_no_empty_one():
    """Together with a torn record, an empty mark would pass for damage."""
    files = MemoryFiles(random.Random(1))
    with mock.patch.object(files, "write", side_effect=Died), pytest.raises(Died):
        end_mark.EndMark(files).set(end_mark.LogEnd("me", 1, 0, 0))
    assert end_mark.NAME not in files.names()
    end_mark.EndMark(files).set(end_mark.LogEnd("me", 1, 0, 0))
    assert files.names() == [end_mark.NAME] and end_mark.parse(files.durable[end_mark.NAME])
