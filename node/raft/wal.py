"""The write-ahead log on disk: sealed segments, one fsync for a whole batch, no rewrite of a record.

An acknowledged write is one that a majority has fsynced here. Segments are appended to and dropped whole. A new one
begins at every start, so a key and nonce are never used twice after a torn end. After a failed fsync, whose effect is
unknown, nothing more is written.

A full disk is not a failure: the record is cut back to the last good byte and tried again until there is room, while
the core sees a disk that does not answer and gives its leadership away. So is one that can only be read.

Writing into deleted files succeeds, so somebody has to look whether they are still there (`look`). If not, nothing is
written until the core gives the whole log again (`write_anew`).
"""

from __future__ import annotations

import errno
import logging
import os
import re
import threading
from collections.abc import Callable

from node.errors import Fatal
from node.raft import wal_format
from node.raft.files import FIND_OUT, PEEK, READ_ONLY, Files
from node.raft.interfaces import Cipher, DiskTrouble, FileKeys
from node.raft.log import RESET, Log, Op, last_added

# A new segment after this many bytes: small enough that compaction frees space soon, large enough that the two
# extra fsyncs of a rotation do not matter.
SEGMENT_BYTES = 16 << 20
# Between two attempts on a full disk, seconds.
FULL_DISK_PAUSE = 0.2
# Zeros written ahead of the records, as a part of a segment. A record that makes its file longer costs a commit of the
# file system's own journal as well: 0.44 ms instead of 0.25 where three nodes shared a disk.
AHEAD = 16
FULL = frozenset({errno.ENOSPC, errno.EDQUOT})
# What creating a file in a folder that was deleted says, and what a network volume does.
GONE = frozenset({errno.ENOENT, errno.ESTALE})
# No file can be opened for want of descriptors, as when thousands connect. That says nothing of the disk.
CROWDED = frozenset({errno.EMFILE, errno.ENFILE})
NAME = re.compile(r"wal-(\d{10})\.seg")
# A log that is written anew, before it is complete. Leftovers of this kind are removed at a start.
PART = "wal.part"
log = logging.getLogger("raft")


class Wal:
    """One folder of segments. `write` and `drop_below` block and belong to one worker thread; `seal` is for its owner,
    while nothing that is sealed waits to be written."""

    def __init__(self, files: Files, keys: FileKeys, segment_bytes: int = SEGMENT_BYTES) -> None:
        self.files, self.keys, self.segment_bytes = files, keys, segment_bytes
        self.member = ""
        # [number, highest index ever added in it, bytes it has at least unless it is the newest], oldest first.
        self.segments: list[list[int]] = []
        self.tail = b""
        self.end = wal_format.End()
        # Why nothing is written now, and whether that is because files are gone: then what is left is no log any more.
        self.trouble: DiskTrouble | None = None
        self.gone = False
        # What a durable snapshot covers. Set by the driver at once, since `drop_below` waits behind a full disk.
        self.covered = 0
        # Number of the segment that followed the last one that was closed on request.
        self._after_closed = 0
        self._closing = threading.Event()
        self._loaded = False
        self._handle = -1
        # End of the records in the newest segment, and of the zeros behind them.
        self._size = 0
        self._room = 0
        self._ahead = 0
        self._records = 0
        self._cipher: Cipher | None = None

    # -- start ---------------------------------------------------------------------------------------------------
    def load(self, new_member: str) -> Log:
        """Read everything back, cut a torn end, open a new segment. `new_member` becomes the identity of a disk
        that has none. Raises Fatal when the content is damaged; the folder is then let go."""
        try:
            return self._load(new_member)
        except BaseException:
            self.files.release()
            raise

    def _load(self, new_member: str) -> Log:
        log, numbers = Log(), self._numbers()
        for number in numbers:
            last = number == numbers[-1]
            name = self._name(number)
            try:
                data = self.files.read(name)
            except OSError as error:
                raise Fatal(f"WAL segment {name} cannot be read: {error.strerror}", hint=wal_format.REMEDY) from None
            segment = wal_format.read(data, self.keys, name, last=last)
            if segment is None:
                self.files.unlink(name)
                self.files.sync_names()
                continue
            self._replay(log, segment, number)
            if last:
                self._settle(name, segment.newest, data[segment.newest : segment.good])
        log.replayed()
        self.files.unlink(PART)  # durable with the name of the next segment
        self.member = self.member or new_member
        self.end = wal_format.End(log.term, log.vote, log.last_index, log.last_term, log.commit_hint)
        self._open_segment()
        self._loaded = True
        return log

    def _settle(self, name: str, offset: int, newest: bytes) -> None:
        """Cut a torn end, and sync the last whole record. A process that was killed may have left it to the page cache
        alone; from now on it counts as durable, and others are told so."""
        while True:
            try:
                return self.files.settle(name, offset, newest)
            except OSError as error:
                self._wait_for_room(error)

    def _numbers(self) -> list[int]:
        found = sorted(int(m.group(1)) for m in map(NAME.fullmatch, self.files.names()) if m)
        if found and found != list(range(found[0], found[-1] + 1)):
            raise Fatal(
                f"a WAL segment is missing: {len(found)} files from {self._name(found[0])} to {self._name(found[-1])}",
                hint=wal_format.REMEDY,
            )
        return found

    def _replay(self, log: Log, segment: wal_format.Segment, number: int) -> None:
        start, *rest = segment.batches[0]
        _, member, term, vote, index, at_term, commit, tail = start
        if not self.segments:
            log.entries = [(b"", index, at_term)]
            log.term, log.vote, log.commit_hint = term, vote, commit
            self.member = member
        elif (member, index, at_term, tail) != (self.member, log.last_index, log.last_term, self.tail):
            raise Fatal(
                f"WAL segment {self._name(number)} does not continue the one before it",
                hint=f"files of two nodes or two times are mixed in one volume; {wal_format.REMEDY}",
            )
        self.segments.append([number, 0, segment.good])
        for batch in [rest, *segment.batches[1:]]:
            self._note(batch)
            for op in batch:
                log.replay(op)
        self.tail = segment.tail

    def _note(self, ops: list[Op]) -> None:
        """Remember how far a segment reaches, so that compaction knows when all of it is covered."""
        newest = self.segments[-1]
        for op in ops:
            newest[1] = max(newest[1], last_added(op))
            if op[0] == RESET:
                for segment in self.segments:
                    segment[1] = 0

    # -- writing -------------------------------------------------------------------------------------------------
    def append(self, ops: list[Op], closes: bool = False) -> None:
        """Make one batch durable."""
        self.write(self.seal(ops), ops, closes)

    def seal(self, ops: list[Op]) -> bytes:
        """The record of one batch, to be written next. A thread that did this would keep the loop from the interpreter
        meanwhile, and wait for it first."""
        assert self._cipher is not None
        data = wal_format.record(self._cipher, self._records, ops)
        self._records += 1
        self.tail = data[-16:]
        self.end.note(ops)
        return data

    def write(self, data: bytes, ops: list[Op], closes: bool = False) -> None:
        """Make a sealed batch durable: returns after fdatasync, at the end of a segment after the next one is begun.
        `closes`: the segment ends here, however short it is.

        Waits while the disk is full. Raises Fatal when the disk fails otherwise, and DiskTrouble when its files are
        gone. From then on it does nothing: what the core was told to be durable before does not count any more.
        """
        if not self.gone:
            self._write(data)
            self._note(ops)
            self._end_segment(closes)
            if closes:
                self._after_closed = self.segments[-1][0]

    def _end_segment(self, now: bool = False) -> None:
        """Begin the next one if this is long enough, or `now`."""
        if now or self._size >= self.segment_bytes:
            self.segments[-1][2] = self._size
            self.files.close(self._handle)
            self._handle = -1
            self._open_segment()

    def _open_segment(self) -> None:
        """Begin the next segment; it repeats the durable state so that the ones before can be dropped."""
        number = self.segments[-1][0] + 1 if self.segments else 1
        key_header, self._cipher = self.keys.create(wal_format.PURPOSE)
        while self._handle < 0:
            try:
                self._handle = self.files.create(self._name(number))
            except OSError as error:  # XFS and btrfs need room for a name too
                self._wait_for_room(error)
        self._size, self._room, self._records = 0, 0, 1
        self._ahead = self.segment_bytes // AHEAD
        start = self.end.start_op(self.member, self.tail)
        data = wal_format.header(key_header) + wal_format.record(self._cipher, 0, [start])
        self._write(data)
        self.files.sync_names()
        self.segments.append([number, 0, 0])
        self.tail = data[-16:]

    def _write(self, data: bytes) -> None:
        end = self._size + len(data)
        while True:
            room = bytes(min(self._ahead, self.segment_bytes - end)) if self._room < end < self.segment_bytes else b""
            try:
                self.files.write(self._handle, data + room, self._size)
                self.files.sync(self._handle)
            except OSError as error:
                if error.errno in FULL:
                    self.files.truncate(self._handle, self._size)
                    self._room = self._size
                    if room:  # there may still be enough for the record alone
                        self._ahead = 0
                        continue
                self._wait_for_room(error)
            else:
                self.trouble = None
                self._size, self._room = end, max(self._room, end + len(room))
                return

    def _wait_for_room(self, error: OSError) -> None:
        """Until it is worth another try. Raises Fatal when told to stop, and for any error but that of a disk that is
        full, or is read-only or lacks its files since this node runs."""
        if self._loaded and error.errno in GONE:
            raise self._lost(f"the folder of {self._name(self.segments[-1][0])} is gone")
        if error.errno in FULL:
            self._report(DiskTrouble("the volume is full", "make room, or enlarge it"))
            self.drop_below(self.covered)
        elif self._loaded and error.errno == errno.EROFS:
            self._report(DiskTrouble("the volume is read-only", READ_ONLY))
        else:
            raise Fatal(
                f"the disk under the WAL failed: {error.strerror}",
                hint=f"this node starts again by itself; if it ends like this again, {wal_format.REMEDY}",
            ) from error
        if self._closing.wait(FULL_DISK_PAUSE):
            raise Fatal("stopped while the disk could not be written") from None

    def drop_below(self, index: int) -> None:
        """Delete the oldest segments all of whose entries are at or below index (covered by a durable snapshot)."""
        while len(self.segments) > 1 and self.segments[0][1] <= index:
            self._drop_oldest()

    def drop_closed(self) -> None:
        """Delete the last segment that was closed on request and all before it (covered by a durable snapshot)."""
        while self.segments[0][0] < self._after_closed:
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        self.files.unlink(self._name(self.segments[0][0]))
        # One by one, so that neither a crash nor an error leaves a hole in the numbers.
        self.files.sync_names()
        self.segments.pop(0)

    # -- files that are gone -------------------------------------------------------------------------------------
    def look(self, at_snapshot: Callable[[], None]) -> DiskTrouble | None:
        """What keeps this disk from being relied on, or None: all that counts as durable stands where the next start
        looks for it, and more can be written. After a loss: a log can be written anew. `at_snapshot` raises
        FileNotFoundError if the newest one is gone."""
        try:
            if self.gone:
                self.files.take_again()
            self.files.examine()
            if not self.gone:
                self._look_at_segments()
                at_snapshot()
                self.trouble = None
            return None
        except DiskTrouble as trouble:
            found = trouble
        except FileNotFoundError as error:
            found = DiskTrouble(f"{os.path.basename(error.filename)} is gone from the volume", FIND_OUT, lost=True)
        except OSError as error:
            if error.errno in CROWDED:
                return self.trouble
            found = DiskTrouble(f"the disk cannot be used: {error.strerror}", "look at the volume and its machine")
        self.gone = self.gone or found.lost
        self._report(found)
        return found.with_traceback(None)

    def _look_at_segments(self) -> None:
        for number, _, size in self.segments:
            name, newest = self._name(number), number == self.segments[-1][0]
            identity, found, head = self.files.peek(name)
            replaced = newest and identity != self.files.identity(self._handle)
            if replaced or found < (self._size if newest else size) or not wal_format.MAGIC.startswith(head[:PEEK]):
                raise DiskTrouble(f"{name} was replaced or cut", FIND_OUT, lost=True)

    def write_anew(self, ops: list[Op]) -> None:
        """Make the whole log durable in one segment. It gets its name when it is complete, so that the identity is
        there with all that was promised in it, or not at all. Raises DiskTrouble."""
        handle = -1
        try:
            self.files.unlink(PART)
            handle = self.files.create(PART)
            self._fill(handle, ops)
            self.files.sync(handle)
            self.files.rename(PART, self._name(self.segments[-1][0] + 1))
            self.files.sync_names()
        except OSError as error:
            if handle >= 0:
                self.files.close(handle)
            raise self._lost(f"files are gone, and cannot be written anew: {error.strerror}") from None
        if self._handle >= 0:
            self.files.close(self._handle)
        self._handle, self.gone, self.trouble = handle, False, None
        self.segments = [[self.segments[-1][0] + 1, 0, 0]]
        self._note(ops)
        self._end_segment()

    def _fill(self, handle: int, ops: list[Op]) -> None:
        """A segment like one that begins a log. One record for each operation, as together they may be large."""
        key_header, self._cipher = self.keys.create(wal_format.PURPOSE)
        self.end, self._records, self._size = wal_format.End(), 0, 0
        data = wal_format.header(key_header)
        for op in (self.end.start_op(self.member, b""), *ops):
            data += self.seal([op])
            self.files.write(handle, data, self._size)
            self._size += len(data)
            data = b""
        self._room, self._ahead = self._size, self.segment_bytes // AHEAD

    def _lost(self, what: str) -> DiskTrouble:
        self.gone = True
        trouble = DiskTrouble(what, FIND_OUT, lost=True)
        self._report(trouble)
        return trouble

    def _report(self, trouble: DiskTrouble) -> None:
        """Once for each, however often it is found."""
        if self.trouble is None or self.trouble.what != trouble.what:
            until = "all is written anew from memory" if trouble.lost else "that is mended"
            log.error("%s: no write is acknowledged here until %s; %s", trouble.what, until, trouble.remedy)
        self.trouble = trouble

    def give_up(self) -> None:
        """Stop waiting for a full disk. From any thread."""
        self._closing.set()

    def close(self) -> None:
        """Let the folder go: after the last write, or another process would read a file that still grows."""
        self.give_up()
        if self._handle >= 0:
            self.files.close(self._handle)
            self._handle = -1
            self.files.release()

    @staticmethod
    def _name(number: int) -> str:
        return f"wal-{number:010d}.seg"
