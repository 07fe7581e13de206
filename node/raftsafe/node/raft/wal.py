"""Check the files of the write-ahead log (WAL), and replace them if they are lost, damaged or too large.

Writing to a deleted file succeeds, so `check_files` must be called regularly. After a loss, nothing is written until
the core passes the entire log to `rewrite`. The same applies to a damaged segment (`mark_damaged`), except that the old
files are kept until the new one is complete.

wal_writer.py appends to the log, and explains sealing.
"""

import contextlib
import errno
import os
import zlib
from collections.abc import Callable

from raftsafe.model.errors import Fatal
from raftsafe.node.raft import wal_format, wal_reader
from raftsafe.node.raft.end_mark import LogEnd
from raftsafe.node.raft.files import DELETED_FILES_REMEDY, in_removal_order
from raftsafe.node.raft.interfaces import DiskTrouble
from raftsafe.node.raft.log import Op
from raftsafe.node.raft.room import DISK_FULL_ERRNOS
from raftsafe.node.raft.wal_reader import RecordExtent, SegmentFile, file_name
from raftsafe.node.raft.wal_writer import (
    FULL_DISK_PAUSE_SECONDS,
    MISSING_DIRECTORY_ERRNOS,
    PREALLOCATION_DIVISOR,
    REWRITE_FILE,
    SEGMENT_BYTES,
    VOLUME_FULL,
    VOLUME_FULL_REMEDY,
    WalWriter,
    log,
)

__all__ = [
    "CHECK_DISK_REMEDY",
    "FULL_DISK_PAUSE_SECONDS",
    "MISSING_DIRECTORY_ERRNOS",
    "NO_DESCRIPTOR_ERRNOS",
    "PREALLOCATION_DIVISOR",
    "REWRITE_FILE",
    "SEGMENT_BYTES",
    "VOLUME_FULL",
    "Wal",
    "log",
]

NO_DESCRIPTOR_ERRNOS = frozenset({errno.EMFILE, errno.ENFILE})
"""The process or system has no free file descriptors, for example with thousands of connections. The disk may be
fine.
"""
CHECK_DISK_REMEDY = "check the disk of its Kubernetes node"


class Wal(WalWriter):
    """The log segments in one directory. These methods block, and belong to the WAL thread."""

    def check_files(self, check_snapshot: Callable[[], None]) -> DiskTrouble | None:
        """Check that the next start would find all durable data, and that the disk is writable.

        Return the problem, or None. After a loss, None means that the log can be rewritten now. `check_snapshot` must
        raise FileNotFoundError if the newest snapshot is missing. This blocks while there is no space for a segment
        that `begin` could not create.
        """
        if self._discarding.is_set():
            return self.trouble
        try:
            # After files were deleted, lock the directory again and remove the remains of the old log. Files that are
            # going to be rewritten are not checked.
            if self.needs_rewrite and not self._only_damaged:
                self.files.reacquire()
            self.files.check_directory()
            if not self.needs_rewrite or self._only_damaged:
                check_snapshot()
            if not self.needs_rewrite:
                if self._handle < 0:
                    self._open_segment()
                self._sync_mark()
                self._check_segments()
                self.trouble = None
            return None
        except DiskTrouble as trouble:
            detected = trouble
        except FileNotFoundError as error:
            detected = DiskTrouble(
                f"{os.path.basename(error.filename)} is missing from the volume", DELETED_FILES_REMEDY, lost=True
            )
        except OSError as error:
            if error.errno in NO_DESCRIPTOR_ERRNOS:
                # This error says nothing about the disk, so keep the previous result.
                return self.trouble
            detected = DiskTrouble(
                f"the disk cannot be used: {error.strerror}", "check the volume and its Kubernetes node"
            )
        if detected.lost:
            self.needs_rewrite = True
            self._only_damaged = detected.damaged
        self._report(detected)
        return detected.with_traceback(None)

    def _sync_mark(self) -> None:
        """Sync or repair the end mark. On a full disk, free space for the next attempt."""
        try:
            if self._mark.sync_or_repair():
                self.marks_repaired += 1
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS or not self.make_room(0):
                raise

    def _check_segments(self) -> None:
        """Raise DiskTrouble if a segment was replaced or truncated, and FileNotFoundError if one is missing."""
        truncated = ""
        for segment in self.segments:
            name = file_name(segment.number)
            newest = segment is self.segments[-1]
            identity, actual_size = self.files.inode_and_size(name)
            if newest and identity != self.files.identity(self._handle):
                raise DiskTrouble(f"{name} was replaced", DELETED_FILES_REMEDY, lost=True)
            if actual_size < (self._allocated if newest else segment.min_size):
                truncated = name
        if truncated:
            raise DiskTrouble(f"{truncated} is truncated", CHECK_DISK_REMEDY, lost=True, damaged=True)

    def mark_damaged(self, name: str, problem: str) -> DiskTrouble | None:
        """Stop writing until the log is rewritten, because the segment `name` is damaged, and return that problem.

        Return None if a rewrite is already needed, or if the segment is no longer part of the log.
        """
        if self.needs_rewrite or name not in map(file_name, self.written):
            return None
        self._only_damaged = True
        return self._stop_writing(problem, CHECK_DISK_REMEDY)

    def prepare_discard(self) -> None:
        """Make a write that is waiting for space fail, so that `discard` can run. Any thread may call this."""
        self._discarding.set()

    def discard(self) -> DiskTrouble:
        """Delete the log and the snapshots beside it, and return that loss. Raises Fatal."""
        self._close_segment()  # an open file keeps its space
        try:
            for name in in_removal_order(self.files):
                self.files.unlink(name)
                self.files.sync_names()
        except OSError as error:
            message = f"the files on the full volume cannot be deleted: {error.strerror}"
            raise Fatal(message, hint=CHECK_DISK_REMEDY) from error
        self._only_damaged = False
        self._discarding.clear()
        return self._stop_writing("the files on the full volume are being replaced", "no action is needed")

    def rewrite(self, ops: list[Op]) -> None:
        """Replace all segments with one that contains the entire log. Raises DiskTrouble.

        The file gets its name only when it is complete, so the member ID is never on disk without all of its votes and
        acknowledged entries.
        """
        handle = -1
        number = self.segments[-1].number + 1
        try:
            self.files.unlink(REWRITE_FILE)
            handle = self.files.create(REWRITE_FILE)
            written = self._write_first_segment(handle, ops)
            self.files.sync(handle)
            self.files.rename(REWRITE_FILE, file_name(number))
            self.files.sync_names()
            self._mark.close()  # its file may have been lost too
            self._mark.set(LogEnd(self.member, number, written.end, written.end))
            for old in self.segments:
                self.files.unlink(file_name(old.number))
            self.files.sync_names()
        except OSError as error:
            if handle >= 0:
                self.files.close(handle)
            with contextlib.suppress(OSError):
                self.files.unlink(REWRITE_FILE)
            if error.errno in DISK_FULL_ERRNOS:
                self.make_room(0)
                raise self._stop_writing(VOLUME_FULL, VOLUME_FULL_REMEDY) from None
            raise self._stop_writing(f"the log cannot be rewritten: {error.strerror}", "check the volume") from None
        self._close_segment()
        self._handle = handle
        self.needs_rewrite = False
        self._only_damaged = False
        self.trouble = None
        self.segments = [SegmentFile(number)]
        self.written = {number: written}
        wal_reader.update_highest_index(self.segments, ops)
        self._end_segment()

    def _write_first_segment(self, handle: int, ops: list[Op]) -> RecordExtent:
        """Write a complete first segment to `handle`, with one record for each operation to keep the records small."""
        key_header, self._cipher = self.keys.create(wal_format.PURPOSE)
        self.end = wal_format.EndState()
        self._records = 0
        self._size = 0
        self._write_unsynced(handle, wal_format.header(key_header))
        begin = self._size
        crc = 0
        # A START without the tag of a previous record tells the reader that this segment replaces all earlier ones.
        for op in (self.end.start_op(self.member, b""), *ops):
            data = self.seal([op])
            self._write_unsynced(handle, data)
            crc = zlib.crc32(data, crc)
        self._allocated = self._size
        self._preallocate_bytes = self.segment_bytes // PREALLOCATION_DIVISOR
        return RecordExtent(begin, self._size, crc)

    def _write_unsynced(self, handle: int, data: bytes) -> None:
        """Append `data` without syncing. On a full disk, retry only for as long as space can be freed."""
        while True:
            try:
                self.files.write(handle, data, self._size)
            except OSError as error:
                if error.errno not in DISK_FULL_ERRNOS or not self.make_room(len(data)):
                    raise
            else:
                self._size += len(data)
                return
