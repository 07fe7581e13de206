"""Read the write-ahead log at startup, and verify that it is complete. This module changes no files.

Each segment starts with the tail of the previous one: the authentication tag of its last record (wal_format.py). The
end mark records how far the log was durable (end_mark.py).

A segment holds records, each with a batch of operations. Its first operation is a START, which has the member ID, the
durable state and that tail.
"""

import dataclasses
import errno
import re
import zlib
from typing import NamedTuple

from raftsafe.model.errors import Damage, Fatal
from raftsafe.node.raft import end_mark, wal_format
from raftsafe.node.raft.files import Files
from raftsafe.node.raft.interfaces import FileKeys
from raftsafe.node.raft.log import RESET, Log, Op, last_added
from raftsafe.node.raft.wal_format import REMEDY, Segment

NAME = re.compile(r"wal-(\d{10})\.seg")


class RecordExtent(NamedTuple):
    """The records of a segment: they span the offsets from `begin` to `end`, and have the CRC-32 `crc`."""

    begin: int
    end: int
    crc: int


@dataclasses.dataclass(slots=True)
class SegmentFile:
    number: int
    highest_index: int = 0
    """The highest index ever added in it. The file may be deleted once a snapshot covers that index."""
    min_size: int = 0
    """A shorter file was truncated. This is not maintained while the segment is being written."""


@dataclasses.dataclass
class StoredLog:
    """The log that was read, with what `Wal.begin` needs to continue it."""

    log: Log = dataclasses.field(default_factory=Log)
    member: str = ""
    """The ID of the member that owns the log; empty if there is no log."""
    segments: list[SegmentFile] = dataclasses.field(default_factory=list)
    written: dict[int, RecordExtent] = dataclasses.field(default_factory=dict)
    """The extent and checksum of each segment's records, by segment number."""
    tail: bytes = b""
    """The authentication tag of the last record."""
    last: tuple[int, bytes] = (0, b"")
    """The offset and the bytes of the last record."""
    obsolete: list[str] = dataclasses.field(default_factory=list)
    """The files that are not part of the log and must be deleted, oldest first."""
    marked: bool = False
    """Whether there is an intact end mark."""
    mark_damaged: bool = False
    """Whether the end mark is damaged, although the log is evidently complete."""


def file_name(number: int) -> str:
    return f"wal-{number:010d}.seg"


def update_highest_index(segments: list[SegmentFile], ops: list[Op]) -> None:
    """Raise the newest segment's highest index to the last entry in `ops`.

    A RESET replaces the entire log with a snapshot, so it resets the highest index of every segment.
    """
    newest = segments[-1]
    for op in ops:
        newest.highest_index = max(newest.highest_index, last_added(op))
        if op[0] == RESET:
            for segment in segments:
                segment.highest_index = 0


def read(files: Files, keys: FileKeys) -> StoredLog:
    """Read all segments. Raises Damage if a part of the log is unreadable or missing, and Fatal for other errors."""
    names = files.names()
    numbers = sorted(int(match.group(1)) for match in map(NAME.fullmatch, names) if match)
    if not numbers:
        # There is no log, so an end mark can only be a leftover.
        return StoredLog(obsolete=[end_mark.NAME])
    reader = _Reader(files, keys)
    for number in numbers:
        try:
            reader.read_segment(number, last=number == numbers[-1])
        except Damage as error:  # read on: a later segment may replace this one, or identify the owner
            reader.damage = reader.damage or error
            reader.member = reader.member or error.member
    mark = _read_mark(files) if end_mark.NAME in names else None
    try:
        if reader.damage is not None:
            raise reader.damage
        if end_mark.NAME in names:
            reader.check_end(mark)
    except Damage as error:
        # Tell the caller which member the damaged volume belongs to, if anything still shows that.
        error.member = reader.member or (mark.member if mark else "")
        raise
    reader.stored.log.replayed()
    reader.stored.marked = mark is not None
    return reader.stored


def _read_mark(files: Files) -> end_mark.LogEnd | None:
    """Return the end mark, or None if it is damaged or cannot be read."""
    try:
        return end_mark.parse(files.read(end_mark.NAME))
    except OSError:
        return None


class _Reader:
    """Replays the segments in order into `stored`."""

    def __init__(self, files: Files, keys: FileKeys) -> None:
        self._files = files
        self._keys = keys
        self.stored = StoredLog()
        self.damage: Damage | None = None
        """The first damage found, unless a later segment replaces the damaged ones."""
        self.member = ""
        """The ID of the member that owns the log; empty until a segment has shown it."""
        self._seen: list[str] = []
        """The names of the segments that have been visited, oldest first."""
        # The size of the last segment that has records, and whether preallocated zeros follow them.
        self._size = 0
        self._ends_in_zeros = False
        self._unfinished = False
        """Whether there is a last segment whose creation was interrupted."""

    def read_segment(self, number: int, *, last: bool) -> None:
        """Read and replay one segment. After damage, only check whether it replaces all earlier segments."""
        name = file_name(number)
        earlier_names = list(self._seen)
        self._seen.append(name)
        try:
            data = self._files.read(name)
        except OSError as error:
            kind = Damage if error.errno == errno.EIO else Fatal
            raise kind(f"WAL segment {name} cannot be read: {error.strerror}", hint=REMEDY) from None
        segment = wal_format.read(data, self._keys, name, last=last)
        if segment is None:
            self.stored.obsolete.append(name)
            self._unfinished = True
            return
        # The first operation of the first record is the segment's START.
        _, member, *_, tail = segment.batches[0][0]
        if self.member not in ("", member):
            hint = f"the volume contains files from two nodes; {REMEDY}"
            raise Fatal(f"WAL segment {name} does not continue the previous one", hint=hint)
        self.member = member
        if not tail:  # an empty tail starts a rewritten log; a crash may have left the old files
            self.stored = StoredLog(obsolete=earlier_names)
            self.damage = None
        if self.damage is not None:
            return
        self._replay(segment, number)
        records = memoryview(data)[segment.records_start : segment.records_end]
        self.stored.written[number] = RecordExtent(segment.records_start, segment.records_end, zlib.crc32(records))
        self.stored.last = segment.last_record_start, data[segment.last_record_start : segment.records_end]
        self._size = len(data)
        self._ends_in_zeros = wal_format.ends_in_zeros(data, segment.records_end)

    def _replay(self, segment: Segment, number: int) -> None:
        """Verify that a segment continues the previous one, and apply its operations to the log."""
        stored = self.stored
        log = self.stored.log
        start, *rest = segment.batches[0]
        _, member, term, vote, index, last_term, commit, tail = start
        if not stored.segments:
            # Earlier segments may have been deleted, so the log starts from the state in this START.
            log.entries = [(b"", index, last_term)]
            log.term = term
            log.vote = vote
            log.commit_hint = commit
            stored.member = member
        elif number != stored.segments[-1].number + 1:
            raise Damage(f"WAL segment {file_name(number - 1)} is missing", hint=REMEDY)
        elif (index, last_term, tail) != (log.last_index, log.last_term, stored.tail):
            raise Damage(f"WAL segment {file_name(number)} does not continue the previous one", hint=REMEDY)
        stored.segments.append(SegmentFile(number, min_size=segment.records_end))
        for batch in [rest, *segment.batches[1:]]:
            update_highest_index(stored.segments, batch)
            for op in batch:
                log.replay(op)
        stored.tail = segment.tail

    def check_end(self, mark: end_mark.LogEnd | None) -> None:
        """Raise Damage if the log ends before its end mark.

        If the mark is damaged (None), zeros after the last record must show that the log was not truncated.
        """
        stored = self.stored
        newest = stored.segments[-1] if stored.segments else SegmentFile(0)
        number = newest.number
        records_end = newest.min_size
        if mark is None:
            if self._unfinished or not self._ends_in_zeros:
                raise Damage(f"{end_mark.NAME} is damaged, and the log may be truncated", hint=REMEDY)
            stored.mark_damaged = True
        elif stored.member not in ("", mark.member) or mark.segment < number:
            return  # the mark is from an earlier log, or a release that does not update it has run since
        elif mark.segment > number:
            raise Damage(f"WAL segment {file_name(mark.segment)} is missing or truncated", hint=REMEDY)
        elif records_end < mark.records or (self._size < mark.size and not self._ends_in_zeros):
            # Records are missing, or the file has shrunk and no zeros show that its last record is still there.
            raise Damage(f"WAL segment {file_name(number)} is truncated or damaged at byte {records_end}", hint=REMEDY)
