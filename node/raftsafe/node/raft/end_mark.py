"""Maintain the file `end-mark`: a lower bound for the end of the log, which tells truncation from a torn write.

A crash may tear the record that was being written. It cannot shorten or remove a synced file, or change a synced
record. The mark records how much was synced. It is written after that data is durable, so it never claims too much. It
fits into one sector, which a disk writes atomically.

    mark = length (1) | msgpack (member, segment, end of the records, file size), padded with zeros | crc32 (4)

The segment and size are synced before anything that depends on them is acknowledged. The end of the records is written
after each batch, and synced once a second. The file may describe an older segment, because releases before 0.3.0 wrote
the volume without updating it.
"""

import errno
import zlib
from typing import Final, NamedTuple

from raftsafe.node.raft import codec
from raftsafe.node.raft.files import Files

NAME: Final = "end-mark"
_TEMPORARY_NAME: Final = "end-mark.new"
"""The mark's name until it is complete. An empty mark that a crash left behind would look like damage."""
_BODY_BYTES: Final = 252
"""The size of a mark without its checksum."""


class LogEnd(NamedTuple):
    """How far the log is known to be durable."""

    member: str
    """The ID of the member that owns the log."""
    segment: int
    """The number of the newest segment."""
    records: int
    """The offset at which that segment's records end."""
    size: int
    """The size of that segment's file, including the zeros after the records."""

    def packed(self) -> bytes:
        """Encode the mark in the format that the module docstring shows."""
        data = codec.pack(tuple(self))
        body = bytes([len(data)]) + data.ljust(_BODY_BYTES - 1, b"\0")
        return body + zlib.crc32(body).to_bytes(4, "big")


def parse(data: bytes) -> LogEnd | None:
    """Decode the content of the mark file. Return None if it is damaged."""
    body = data[:_BODY_BYTES]
    if len(body) < _BODY_BYTES or data[_BODY_BYTES:] != zlib.crc32(body).to_bytes(4, "big"):
        return None
    # The first byte is the length of the msgpack data that follows it.
    return LogEnd(*codec.unpack(body[1 : 1 + body[0]]))


class EndMark:
    """Writes the mark file, in the WAL thread. Every method may raise OSError."""

    def __init__(self, files: Files) -> None:
        self._files = files
        self._handle = -1
        """The file descriptor of the mark file; -1 while it is not open."""
        self._written: LogEnd | None = None
        self._synced: LogEnd | None = None

    def set(self, mark: LogEnd) -> None:
        """Write the mark. Sync it now if the segment or the file size has changed, and otherwise leave that to
        `sync_or_repair`.
        """
        if self._handle < 0:
            self._open(mark)
            return
        self._files.write(self._handle, mark.packed(), 0)
        self._written = mark
        synced = self._synced
        if synced is None or (synced.segment, synced.size) != (mark.segment, mark.size):
            self._sync()

    def _open(self, mark: LogEnd) -> None:
        """Open or create the mark file, and write `mark` to it durably."""
        self.close()
        name = NAME if NAME in self._files.names() else _TEMPORARY_NAME
        self._handle = self._files.reopen(name)
        self._written = mark
        self._synced = None
        try:
            data = mark.packed()
            self._files.write(self._handle, data, 0)
            self._files.truncate(self._handle, len(data))
            self._sync()
            if name != NAME:
                self._files.rename(name, NAME)
            self._files.sync_names()
        except OSError:
            self.close()
            raise

    def _sync(self) -> None:
        self._files.sync(self._handle)
        self._synced = self._written

    def sync_or_repair(self) -> bool:
        """Sync the mark, or rewrite it if its file is missing or has changed. Return whether it was damaged."""
        if self._written is None:
            return False
        try:
            # Compare the inodes, to find out whether the name still refers to the file that is open.
            same_file = self._handle >= 0 and self._files.inode_and_size(NAME)[0] == self._files.identity(self._handle)
            damaged = same_file and self._files.read(NAME) != self._written.packed()
        except FileNotFoundError:
            same_file = damaged = False
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            self._files.unlink(NAME)  # a write to a bad sector would have to read it first
            same_file = False
            damaged = True
        if damaged or not same_file:
            self._open(self._written)
        elif self._synced != self._written:
            self._sync()
        return damaged

    def close(self) -> None:
        if self._handle >= 0:
            self._files.close(self._handle)
            self._handle = -1
