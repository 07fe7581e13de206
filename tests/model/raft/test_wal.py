"""Compares the WAL with a plain list. After a crash at any byte, it has exactly the complete batches before that byte.
If any byte before the end is changed, the node stops.
"""

import shutil
import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.model.errors import Fatal
from raftsafe.node.raft import end_mark, wal_format
from raftsafe.node.raft.files import Folder
from raftsafe.node.raft.log import ADD, Log
from raftsafe.node.raft.wal import Wal

# What a follower may do to its log: (action, size).
STEPS = st.lists(
    st.tuples(st.sampled_from(["add", "add", "add", "cut", "term", "commit"]), st.integers(0, 700)),
    min_size=1,
    max_size=25,
)


def act(log: Log, step: tuple[str, int]) -> None:
    kind, size = step
    if kind == "add":
        log.add(b"\0" + bytes(size), log.last_index + 1, log.term)
    elif kind == "cut" and log.last_index > log.commit_hint and log.last_index > log.base_index:
        log.cut_from(
            max(log.commit_hint, log.base_index) + 1 + size % (log.last_index - max(log.commit_hint, log.base_index))
        )
    elif kind == "term":
        log.set_term(log.term + 1, f"m{size}" if size % 2 else None)
    elif kind == "commit":
        log.commit_hint = log.commit_hint + size % (log.last_index - log.commit_hint + 1)


def state(log: Log) -> tuple[object, ...]:
    """What must be exact. The commit index on disk is a hint that may lag."""
    return (log.term, log.vote, list(log.entries))


def flush(log: Log, wal: Wal) -> None:
    ops, lsn = log.take_ops(0.0)
    wal.append(ops)
    log.made_durable(lsn)


def reopen(folder: Path, keys: object) -> tuple[Log, Wal]:
    wal = Wal(Folder(folder), keys, segment_bytes=1500)  # type: ignore[arg-type]
    return wal.load("new"), wal


@settings(max_examples=60, deadline=None)
@given(runs=st.lists(STEPS, min_size=1, max_size=3), cut=st.floats(0, 1))
def test_a_crash_at_any_byte_keeps_the_whole_batches_before_it(
    keys: object, runs: list[list[tuple[str, int]]], cut: float
) -> None:
    with tempfile.TemporaryDirectory() as place:
        folder = Path(place) / "wal"
        log, wal = reopen(folder, keys)
        for steps in runs:
            for step in steps[:-1]:
                act(log, step)
                if log.pending:
                    flush(log, wal)
            kept = state(log)
            act(log, steps[-1])
            newest = folder / sorted(p.name for p in folder.glob("wal-*"))[-1]
            before, old = wal._size, newest.read_bytes()
            mark = (folder / end_mark.NAME).read_bytes()
            written = kept
            if log.pending:
                flush(log, wal)
                written = state(log)
            wal.close()
            last = folder / sorted(p.name for p in folder.glob("wal-*"))[-1]
            size, floor = (wal._size, before) if last == newest else (0, 0)
            at = floor + int((size - floor) * cut)
            if at < size:
                # In room that was there, sectors are the old or the new ones. The mark is written after the record.
                at = at if at >= len(old) else max(floor, at - at % wal_format.SECTOR_BYTES)
                last.write_bytes(last.read_bytes()[:at] + old[at:])
                (folder / end_mark.NAME).write_bytes(mark)
            hint = log.commit_hint
            log, wal = reopen(folder, keys)
            assert wal.member == "new"
            assert log.commit_hint <= min(hint, log.last_index)
            # In a segment that has just been begun there is nothing of the batch, which ended the one before.
            assert state(log) == (written if at == size or last != newest else kept)
            assert log.durable_index == log.last_index
        wal.close()


@settings(max_examples=60, deadline=None)
@given(steps=STEPS, where=st.floats(0, 1), bit=st.integers(0, 7))
def test_a_changed_byte_stops_the_node_or_was_the_torn_end(
    keys: object, steps: list[tuple[str, int]], where: float, bit: int
) -> None:
    with tempfile.TemporaryDirectory() as place:
        folder = Path(place) / "wal"
        log, wal = reopen(folder, keys)
        for step in steps:
            act(log, step)
            if log.pending:
                flush(log, wal)
        wal.close()
        log, wal = reopen(folder, keys)  # the run before is now in closed segments
        kept = state(log)
        wal.close()
        segments = sorted(folder.glob("wal-*"))[:-1]
        victim = segments[int(where * (len(segments) - 1))]
        data = bytearray(victim.read_bytes())
        data[int(where * (len(data) - 1))] ^= 1 << bit
        victim.write_bytes(data)
        with pytest.raises(Fatal, match="wal-"):
            reopen(folder, keys)
        assert kept


def test_a_missing_and_a_foreign_segment_are_seen(keys: object, tmp_path: Path) -> None:
    folders = [tmp_path / "a", tmp_path / "b"]
    for folder in folders:
        for _ in range(3):
            log, wal = reopen(folder, keys)
            log.set_term(log.term + 1, None)
            flush(log, wal)
            wal.close()
    second = sorted(folders[0].glob("wal-*"))[1]
    shutil.copy(sorted(folders[1].glob("wal-*"))[1], second)
    with pytest.raises(Fatal, match="does not continue"):
        reopen(folders[0], keys)
    second.unlink()
    with pytest.raises(Fatal, match="missing"):
        reopen(folders[0], keys)


@pytest.fixture
def unpadded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Records end anywhere in a sector, as those of versions before 0.3.0 do."""
    monkeypatch.setattr(wal_format, "SECTOR_MARGIN_BYTES", 0)


def filled(folder: Path, keys: object, place: int) -> tuple[Log, Wal]:
    """A WAL with one entry, whose next record begins `place` bytes before the end of a sector."""
    wal = Wal(Folder(folder), keys)  # type: ignore[arg-type]
    log = wal.load("new")
    assert wal._cipher is not None
    empty = len(wal_format.record(wal._cipher, 1, [(ADD, 1, 0, [bytes(300)])], 0)) - 300
    log.add(bytes(300 + (-wal._size - empty - 300 - place) % wal_format.SECTOR_BYTES), 1, 0)
    flush(log, wal)
    assert (wal._size + place) % wal_format.SECTOR_BYTES == 0
    return log, wal


@pytest.mark.usefixtures("unpadded")
@pytest.mark.parametrize("place", [0, 1, 3, 4, 6, 11, 12, 13, 200])
def test_whichever_sectors_of_the_last_write_a_crash_kept_the_records_before_it_are_there(
    keys: object, tmp_path: Path, place: int
) -> None:
    """`place`: where in a sector the last record begins, from its end: the head of a record has 12 bytes."""
    log, wal = filled(tmp_path, keys, place)
    begin, kept = wal._size, state(log)
    path = tmp_path / "wal-0000000001.seg"
    before, mark = path.read_bytes(), (tmp_path / end_mark.NAME).read_bytes()
    log.add(b"\0" + bytes(1500), 2, 0)
    flush(log, wal)
    wal.close()
    after, end = path.read_bytes(), wal._size
    assert len(before) == len(after) > end, "both fitted into the room"
    sectors = range(begin // wal_format.SECTOR_BYTES, (end - 1) // wal_format.SECTOR_BYTES + 1)
    assert len(sectors) >= 4
    for missing in range(1 << len(sectors)):
        data = bytearray(after)
        for number, sector in enumerate(sectors):
            if missing >> number & 1:
                where = slice(sector * wal_format.SECTOR_BYTES, (sector + 1) * wal_format.SECTOR_BYTES)
                data[where] = before[where]
        path.write_bytes(data)
        (tmp_path / end_mark.NAME).write_bytes(mark)
        for later in tmp_path.glob("wal-*"):
            if later != path:
                later.unlink()
        again, wal = reopen(tmp_path, keys)
        assert state(again) == (state(log) if data == after else kept), f"without {missing:b}"
        wal.close()


@pytest.mark.parametrize("room", [0, 5000])
def test_the_damaged_last_record_of_a_whole_file_is_no_torn_end(keys: object, tmp_path: Path, room: int) -> None:
    log, wal = reopen(tmp_path, keys)
    mark = (tmp_path / end_mark.NAME).read_bytes()
    log.add(b"\0" + b"x" * 900, 1, 0)
    flush(log, wal)
    wal.close()
    last = sorted(tmp_path.glob("wal-*"))[-1]
    data = bytearray(last.read_bytes()[: wal._size])  # not by stripping zeros: a tag may end in one
    data[-40] ^= 1
    last.write_bytes(data + bytes(room))
    with pytest.raises(Fatal, match=r"damaged at byte \d+.*nothing was changed"):
        reopen(tmp_path, keys)
    # The same end with a page that never arrived is what a power loss leaves: cut away, not damage.
    data[512:1024] = bytes(len(data[512:1024]))
    last.write_bytes(data + bytes(room))
    with pytest.raises(Fatal, match="truncated or damaged"):  # unless the mark says that the record was synced
        reopen(tmp_path, keys)
    (tmp_path / end_mark.NAME).write_bytes(mark)
    reopened, wal = reopen(tmp_path, keys)
    assert reopened.last_index == 0
    wal.close()


@pytest.mark.usefixtures("unpadded")
@pytest.mark.parametrize("place", [1, 2, 3, 12, 200])
def test_a_damaged_last_record_is_no_torn_end_wherever_in_a_sector_it_begins(
    keys: object, tmp_path: Path, place: int
) -> None:
    """The first bytes of a record, those of its length, are zeros by themselves: no sign of a sector that was lost."""
    log, wal = filled(tmp_path, keys, place)
    log.add(b"\0" + bytes(100), 2, 0)
    flush(log, wal)
    wal.close()
    path = tmp_path / "wal-0000000001.seg"
    data = bytearray(path.read_bytes())
    data[wal._size - 40] ^= 1
    path.write_bytes(data)
    with pytest.raises(Fatal, match=r"damaged at byte \d+"):
        reopen(tmp_path, keys)


def test_a_damaged_header_does_not_take_a_vote_with_it(keys: object, tmp_path: Path) -> None:
    """A segment this short may also be one whose creation a crash cut off; what follows its first record tells."""
    log, wal = reopen(tmp_path, keys)
    log.set_term(1, "me")
    flush(log, wal)
    wal.close()
    log, wal = reopen(tmp_path, keys)
    log.set_term(2, "other")
    flush(log, wal)
    wal.close()
    last = sorted(tmp_path.glob("wal-*"))[-1]
    data = bytearray(last.read_bytes())
    assert len(data.rstrip(b"\0")) < wal_format.SECTOR_BYTES
    data[20] ^= 1
    last.write_bytes(data)
    with pytest.raises(Fatal, match="damaged at byte 0"):
        reopen(tmp_path, keys)


def test_two_processes_never_share_a_folder(keys: object, tmp_path: Path) -> None:
    _, wal = reopen(tmp_path, keys)
    with pytest.raises(Fatal, match="in use"):
        Folder(tmp_path)
    wal.close()


def test_compaction_drops_whole_segments_and_the_rest_still_opens(keys: object, tmp_path: Path) -> None:
    log, wal = reopen(tmp_path, keys)
    log.set_term(3, "me")
    for index in range(1, 60):
        log.add(b"\0" + bytes(300), index, 3)
        flush(log, wal)
    before = len(wal.segments)
    wal.drop_below(40)
    assert len(wal.segments) < before
    wal.close()
    log, wal = reopen(tmp_path, keys)
    assert log.base_index <= 40 and log.last_index == 59 and (log.term, log.vote) == (3, "me")
    wal.close()


def records(folder: Path) -> tuple[Path, list[tuple[int, int]]]:
    """The newest segment and where each of its records begins and ends."""
    path = sorted(folder.glob("wal-*"))[-1]
    data = path.read_bytes()
    parsed = wal_format._parse_header(data)
    assert parsed is not None
    offset, found = parsed[1], []
    while offset < len(data.rstrip(b"\0")):
        length = int.from_bytes(data[offset : offset + 4], "big")
        end = offset + wal_format._RECORD.size + length
        found.append((offset, end))
        offset = end
    return path, found


def six(folder: Path, keys: object) -> tuple[Path, list[tuple[int, int]]]:
    wal = Wal(Folder(folder), keys)  # type: ignore[arg-type]
    log = wal.load("new")
    for index in range(1, 7):
        log.add(b"\0" + bytes([index]) * 150, index, 0)
        flush(log, wal)
    wal.close()
    path, found = records(folder)
    assert len(found) == 7, "START and six"
    return path, found


@pytest.mark.parametrize("what", ["swapped", "dropped", "replayed", "overwritten"])
def test_a_record_out_of_its_place_is_seen(keys: object, tmp_path: Path, what: str) -> None:
    """Each is a good record of this very file; only its place is wrong. The message says where and what to do."""
    path, at = six(tmp_path, keys)
    data = path.read_bytes()
    pieces = [data[begin:end] for begin, end in at]
    where = {
        "swapped": [*pieces[:2], pieces[3], pieces[2], *pieces[4:]],
        "dropped": [*pieces[:2], *pieces[3:]],
        "replayed": [*pieces[:2], pieces[1], *pieces[2:]],
        "overwritten": [*pieces[:2], pieces[1], *pieces[3:]],
    }[what]
    path.write_bytes(data[: at[0][0]] + b"".join(where))
    with pytest.raises(Fatal, match=f"{path.name} is damaged at byte {at[2][0]}") as caught:
        reopen(tmp_path, keys)
    assert "delete this node's volume" in caught.value.hint


@pytest.mark.parametrize("first", [1, 2, 3])
@pytest.mark.parametrize("count", [1, 2, 3])
def test_a_hole_before_whole_records_is_damage_and_no_torn_end(
    keys: object, tmp_path: Path, first: int, count: int
) -> None:
    """Each record was durable before the next was written, so one that is whole behind the hole proves a loss."""
    path, at = six(tmp_path, keys)
    data = bytearray(path.read_bytes())
    data[at[first][0] : at[first + count - 1][1]] = bytes(at[first + count - 1][1] - at[first][0])
    path.write_bytes(data)
    with pytest.raises(Fatal, match=f"{path.name} is damaged at byte {at[first][0]}"):
        reopen(tmp_path, keys)
    assert path.read_bytes() == data, "nothing was changed"


def test_no_limit_below_the_disks(keys: object, tmp_path: Path) -> None:
    """A record larger than a segment, and many segments."""
    log, wal = reopen(tmp_path, keys)
    for index, size in enumerate((3 << 20, 10, 2000, 2000, 2000, 1 << 20), start=1):
        log.add(b"\0" + bytes(size), index, 0)
        flush(log, wal)
    wal.close()
    again, wal = reopen(tmp_path, keys)
    assert again.entries == log.entries and len(wal.segments) > 5
    wal.close()
