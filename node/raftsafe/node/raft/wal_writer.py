"""Write the write-ahead log (WAL): encrypted segment files, with one record and one fsync for each batch.

A write is acknowledged once a majority has fsynced it here. Records are only appended, and segments are deleted whole.
Every start begins a new segment, so that a key and nonce are never reused after a torn write. After a failed fsync,
whose effect is unknown, nothing more is written. The end mark (end_mark.py) records how far the log is durable.

A full disk is not fatal: space is freed (room.py) and the write is retried. If that fails, or the disk is read-only,
the write blocks. The core then sees a stalled disk, and gives up its leadership.

To seal a batch is to encrypt it as a record. Each segment begins with a START operation, which repeats the durable
state.
"""

import contextlib
import errno
import logging
import threading
import zlib
from collections.abc import Callable

from raftsafe.model.errors import Fatal
from raftsafe.node.raft import wal_format, wal_reader
from raftsafe.node.raft.end_mark import EndMark, LogEnd
from raftsafe.node.raft.files import DELETED_FILES_REMEDY, READ_ONLY_REMEDY, Files
from raftsafe.node.raft.interfaces import Cipher, DiskTrouble, FileKeys
from raftsafe.node.raft.log import Log, Op
from raftsafe.node.raft.room import DISK_FULL_ERRNOS
from raftsafe.node.raft.wal_reader import RecordExtent, SegmentFile, StoredLog, file_name

SEGMENT_BYTES = 16 << 20
"""The size at which a new segment starts: small enough for compaction to free space soon, and large enough that the two
extra fsyncs do not matter.
"""
FULL_DISK_PAUSE_SECONDS = 0.2
"""The pause between attempts to write to a full or read-only disk."""
PREALLOCATION_DIVISOR = 16
"""Zeros are written ahead of the records in steps of one segment divided by this number.

A record that extends its file also commits the file system's journal: 0.44 ms instead of 0.25 ms, with three nodes on
one disk.
"""
MISSING_DIRECTORY_ERRNOS = frozenset({errno.ENOENT, errno.ESTALE})
"""The errors from creating a file in a deleted directory, on a local or a network volume."""
REWRITE_FILE = "wal.part"
"""The name of a rewritten log until it is complete. A leftover is deleted at startup."""
VOLUME_FULL = "the volume is full"
VOLUME_FULL_REMEDY = "free some space, or expand it"
log = logging.getLogger("raft")


class WalWriter:
    """Appends to the log segments in one directory. Its subclass `Wal` (wal.py) checks and replaces them.

    Methods that touch the disk block, and belong to the WAL thread. The event loop calls `seal`, but only while no
    sealed record is waiting to be written.
    """

    def __init__(self, files: Files, keys: FileKeys, segment_bytes: int = SEGMENT_BYTES) -> None:
        self.files = files
        self.keys = keys
        self.segment_bytes = segment_bytes
        self.member = ""
        """The ID of the member that owns the log; empty until `begin`."""
        self.segments: list[SegmentFile] = []
        """Oldest first. Invariant: the numbers are consecutive, and the last segment is the one being written."""
        self.written: dict[int, RecordExtent] = {}
        """The extent and checksum of each segment's records, by segment number. The scrub reads it from another
        thread.
        """
        self.make_room: Callable[[int], bool] = lambda size: False
        """Frees space for a write of the given size, and returns whether it freed any. The driver sets it."""
        self.marks_repaired = 0
        """How often the end mark was found damaged and rewritten."""
        self._mark = EndMark(files)
        self.tail = b""
        """The authentication tag of the last record. The next segment's START repeats it."""
        self.end = wal_format.EndState()
        """The term, vote and indexes after the last sealed record."""
        self.trouble: DiskTrouble | None = None
        """Why nothing can be written now, or None."""
        self.needs_rewrite = False
        """Whether files were lost or damaged. If so, `write` does nothing until `Wal.rewrite` succeeds."""
        self._only_damaged = False
        """Whether the files are damaged, not deleted. The next start would detect that too, so they may stay."""
        self.covered = 0
        """A durable snapshot covers the entries up to this index.

        The driver sets it directly, because a queued `drop_below` would wait behind a write that is blocked by a full
        disk.
        """
        self._first_open_segment = 0
        """The number of the segment after the last one that was closed on request."""
        self._closing = threading.Event()
        """Set by `give_up`, to end a write that is waiting for the disk."""
        self._discarding = threading.Event()
        """Set while the files are about to be deleted, so that no write waits for space in them."""
        self._loaded = False
        """Whether the log is open. During startup, a missing or read-only directory is fatal."""
        self._handle = -1
        """The file descriptor of the newest segment; -1 while none is open."""
        self._size = 0
        """The offset at which the records of the newest segment end."""
        self._allocated = 0
        """The size of that segment's file, with the zeros after the records. It is never below `_size`."""
        self._preallocate_bytes = 0
        """How many zeros to write ahead; 0 once the disk was full during this segment."""
        self._records = 0
        """The number of the next record in that segment, which is its nonce."""
        self._cipher: Cipher | None = None
        """Encrypts the records of the newest segment. Each segment has its own key."""

    # -- start ---------------------------------------------------------------------------------------------------
    def load(self, new_member: str) -> Log:
        """Read the log, open it for writing and return it. Raises Damage or Fatal, after releasing the directory."""
        try:
            return self.begin(wal_reader.read(self.files, self.keys), new_member)
        except BaseException:
            self._mark.close()
            self.files.release()
            raise

    def begin(self, stored: StoredLog, new_member: str) -> Log:
        """Open the log that was read for writing: remove obsolete files and a torn end, and start a new segment.

        `new_member` becomes the member ID if the disk has none. If an existing log has no space for the segment,
        `trouble` is set, and nothing may be written until `Wal.check_files` has created it. The node starts anyway,
        because only a running member learns of a purge.
        """
        log = stored.log
        self.member = stored.member or new_member
        self.segments = stored.segments
        self.written = stored.written
        self.tail = stored.tail
        if stored.mark_damaged:
            self.marks_repaired += 1
        self.files.sync_names()  # a process that was killed may have left the name of its last segment unsynced
        for name in (*stored.obsolete, REWRITE_FILE):
            self.files.unlink(name)
            self.files.sync_names()
        if self.segments:
            self._settle_tail(*stored.last, marked=stored.marked)
        self.end = wal_format.EndState(log.term, log.vote, log.last_index, log.last_term, log.commit_hint)
        try:
            self._open_segment(wait=not self.segments)
        except DiskTrouble:
            self._close_segment()
            self.files.unlink(file_name(self.segments[-1].number + 1))
        self._loaded = True
        return log

    def _settle_tail(self, offset: int, last_record: bytes, *, marked: bool) -> None:
        """Truncate the newest segment after `last_record`, which starts at `offset`, and sync that record.

        A killed process may have left the record only in the page cache, and it is about to be reported as durable. An
        existing end mark (`marked`) is lowered first, because the file shrinks. A new mark is written last, because a
        full volume may have no space for it until then.
        """
        number = self.segments[-1].number
        while True:
            try:
                if marked:
                    self._mark.set(LogEnd(self.member, number, offset, offset))
                self.files.settle(file_name(number), offset, last_record)
                return self._mark.set(LogEnd(self.member, number, offset + len(last_record), offset + len(last_record)))
            except OSError as error:
                self._wait_for_room(error, len(last_record))

    # -- writing -------------------------------------------------------------------------------------------------
    def append(self, ops: list[Op], closes: bool = False) -> None:
        """Encrypt one batch and make it durable."""
        self.write(self.seal(ops), ops, closes)

    def seal(self, ops: list[Op]) -> bytes:
        """Encrypt a batch as the next record, which the caller must pass to `write`.

        This runs on the event loop: a thread would first wait for the GIL, and then block the loop by holding it.
        """
        assert self._cipher is not None
        data = wal_format.record(self._cipher, self._records, ops, self._size)
        self._records += 1
        self.tail = data[-wal_format.TAG_BYTES :]
        self.end.note(ops)
        return data

    def write(self, data: bytes, ops: list[Op], closes: bool = False) -> None:
        """Append a sealed record and sync it. Then start a new segment if this one is full, or if `closes` is set.

        This blocks while the disk is full. Raises DiskTrouble if the files are gone, and Fatal for other disk errors.
        After a loss it does nothing, since the core no longer counts any write as durable until the rewrite.
        """
        if not self.needs_rewrite:
            self._write(data)
            self._record_written(data)
            wal_reader.update_highest_index(self.segments, ops)
            self._end_segment(closes)
            if closes:
                self._first_open_segment = self.segments[-1].number

    def _record_written(self, records: bytes) -> None:
        """Add durable records to the newest segment's extent and checksum, and advance the end mark."""
        number = self.segments[-1].number
        # A segment has no extent until its first record, which begins where `records` were written.
        begin, _, crc = self.written.get(number) or (self._size - len(records), 0, 0)
        self.written[number] = RecordExtent(begin, self._size, zlib.crc32(records, crc))
        self._set_mark()

    def _set_mark(self) -> None:
        """Move the end mark to the end of the newest segment, waiting for space if necessary."""
        while True:
            try:
                return self._mark.set(LogEnd(self.member, self.segments[-1].number, self._size, self._allocated))
            except OSError as error:
                self._wait_for_room(error)

    def _end_segment(self, force: bool = False) -> None:
        """Start the next segment if this one is full, or if `force` is set."""
        if force or self._size >= self.segment_bytes:
            # `Wal.check_files` reports the closed file as truncated if it ever becomes shorter than this.
            self.segments[-1].min_size = self._size
            self._release_zeros()
            self._close_segment()
            self._open_segment()

    def _release_zeros(self) -> None:
        """Cut off the zeros after the newest segment's records. They may be the only space for the next segment."""
        if self._allocated > self._size:
            self._allocated = self._size
            self._set_mark()  # first, or the shorter file would count as truncated after a crash
            with contextlib.suppress(OSError):  # creating the next segment reports a failing disk
                self.files.truncate(self._handle, self._size)

    def _close_segment(self) -> None:
        if self._handle >= 0:
            self.files.close(self._handle)
            self._handle = -1

    def _open_segment(self, *, wait: bool = True) -> None:
        """Create the next segment. Its first record repeats the durable state, so that earlier segments can be
        deleted.
        """
        number = self.segments[-1].number + 1 if self.segments else 1
        key_header, self._cipher = self.keys.create(wal_format.PURPOSE)
        while self._handle < 0:
            try:
                self._handle = self.files.create(file_name(number))
            except OSError as error:  # XFS and btrfs need free space even for a file name
                self._wait_for_room(error, wait=wait)
        # Record 0 is the START that is written below, so the first batch is record 1.
        self._size = 0
        self._allocated = 0
        self._records = 1
        self._preallocate_bytes = self.segment_bytes // PREALLOCATION_DIVISOR
        start = self.end.start_op(self.member, self.tail)
        header = wal_format.header(key_header)
        data = wal_format.record(self._cipher, 0, [start], len(header))
        self._write(header + data, wait=wait)
        self.files.sync_names()
        self.segments.append(SegmentFile(number))
        self._record_written(data)
        self.tail = data[-wal_format.TAG_BYTES :]

    def _write(self, data: bytes, *, wait: bool = True) -> None:
        """Append `data` to the newest segment and sync it, retrying while the disk is full.

        If the data extends the file, zeros are written after it so that the next records do not.
        """
        end = self._size + len(data)
        while True:
            zeros = (
                bytes(min(self._preallocate_bytes, self.segment_bytes - end))
                if self._allocated < end < self.segment_bytes
                else b""
            )
            try:
                self.files.write(self._handle, data + zeros, self._size)
                self.files.sync(self._handle)
            except OSError as error:
                if error.errno in DISK_FULL_ERRNOS:
                    # Remove whatever the failed write has added to the file.
                    self.files.truncate(self._handle, self._allocated)
                    if zeros:  # there may still be enough for the record alone
                        self._preallocate_bytes = 0
                        continue
                self._wait_for_room(error, len(data), wait=wait)
            else:
                self.trouble = None
                self._size = end
                self._allocated = max(self._allocated, end + len(zeros))
                return

    def _wait_for_room(self, error: OSError, size: int = 0, *, wait: bool = True) -> None:
        """Handle a failed write, and return when it should be retried: after freeing space, or after a pause.

        Only a full disk, or a read-only one after startup, is retried. Raises DiskTrouble if the directory disappeared
        after startup, if the files are being discarded, or instead of a pause unless `wait` is set. Raises Fatal for
        any other error or after `give_up`.
        """
        if self._discarding.is_set():
            raise self._stop_writing(VOLUME_FULL, VOLUME_FULL_REMEDY)
        if self._loaded and error.errno in MISSING_DIRECTORY_ERRNOS:
            raise self._stop_writing(f"the directory of {file_name(self.segments[-1].number)} is missing")
        if error.errno in DISK_FULL_ERRNOS:
            segment_count = len(self.segments)
            self.drop_below(self.covered)
            if len(self.segments) < segment_count or self.make_room(size):
                return
            self._report(full := DiskTrouble(VOLUME_FULL, VOLUME_FULL_REMEDY))
            if not wait:
                raise full
        elif self._loaded and error.errno == errno.EROFS:
            self._report(DiskTrouble("the volume is read-only", READ_ONLY_REMEDY))
        else:
            raise Fatal(
                f"the disk that holds the WAL failed: {error.strerror}",
                hint=f"this node restarts automatically; if it fails like this again, {wal_format.REMEDY}",
            ) from error
        if self._closing.wait(FULL_DISK_PAUSE_SECONDS):
            raise Fatal("stopped while the disk was not writable") from None

    def drop_below(self, index: int) -> None:
        """Delete the oldest segments that have no entry after `index`. A durable snapshot must cover `index`."""
        while len(self.segments) > 1 and self.segments[0].highest_index <= index:
            self._drop_oldest()

    def drop_closed(self) -> None:
        """Delete all segments up to the last one that was closed on request. A durable snapshot must cover them."""
        while self.segments[0].number < self._first_open_segment:
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        """Delete the oldest segment durably."""
        self.files.unlink(file_name(self.segments[0].number))
        # One by one, so that neither a crash nor an error leaves a hole in the numbers.
        self.files.sync_names()
        self.written.pop(self.segments.pop(0).number, None)

    # -- stopping ------------------------------------------------------------------------------------------------
    def _stop_writing(self, problem: str, remedy: str = DELETED_FILES_REMEDY) -> DiskTrouble:
        """Stop writing until the log is rewritten, and log and return the problem."""
        self.needs_rewrite = True
        trouble = DiskTrouble(problem, remedy, lost=True, damaged=self._only_damaged)
        self._report(trouble)
        return trouble

    def _report(self, trouble: DiskTrouble) -> None:
        """Record the current problem, and log it unless it is the same as the previous one."""
        if self.trouble is None or self.trouble.problem != trouble.problem:
            until = "all data is rewritten from memory" if trouble.lost else "that is fixed"
            log.error("%s: this node acknowledges no writes until %s; %s", trouble.problem, until, trouble.remedy)
        self.trouble = trouble

    def give_up(self) -> None:
        """Make a write that is waiting for the disk fail. Any thread may call this."""
        self._closing.set()

    def close(self) -> None:
        """Release the directory. Call this after the last write, or another process could read a file that still
        grows.
        """
        self.give_up()
        self._mark.close()
        self._close_segment()
        if self._loaded:
            self._loaded = False
            self.files.release()
