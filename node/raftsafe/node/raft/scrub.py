"""Re-read a running node's files a little at a time, to find damage while the data is still in memory."""

import errno
import os
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

from raftsafe.model.errors import Damage
from raftsafe.node.raft import wal_format
from raftsafe.node.raft.wal_reader import RecordExtent, file_name

READ_BYTES: Final = 256 << 10
STEP_BYTES: Final = 1 << 20
"""How much one step reads. A node runs one step a second."""

Read = Callable[[str, int, int], bytes]
"""Reads (file name, offset, size), and returns the bytes. Raises OSError."""
Check = Iterator[int]
"""Verifies one file incrementally, and yields the number of bytes of each read. Raises Damage or OSError."""


def read_uncached(folder: Path, name: str, offset: int, size: int) -> bytes:
    """Read from the disk itself, because the page cache would hide damage.

    The file is not kept open, so that deleting it frees its space.
    """
    handle = os.open(folder / name, os.O_RDONLY | os.O_CLOEXEC)
    try:
        # Drop the file's cached pages, and turn off read-ahead.
        os.posix_fadvise(handle, 0, 0, os.POSIX_FADV_DONTNEED)
        os.posix_fadvise(handle, 0, 0, os.POSIX_FADV_RANDOM)
        return os.pread(handle, size, offset)
    finally:
        os.close(handle)


def segment_checks(read: Read, written: Mapping[int, RecordExtent]) -> list[tuple[str, Check]]:
    """Return (file name, check) for each log segment in `written`. The newest may still be growing."""
    newest = max(written)
    return [
        (file_name(number), _segment(read, file_name(number), extent, closed=number < newest))
        for number, extent in written.items()
    ]


def _segment(read: Read, name: str, written: RecordExtent, *, closed: bool) -> Check:
    """Verify a segment's header and the checksum of its records; if it is `closed`, also the zeros after them."""
    if not wal_format.has_header(read(name, 0, written.begin)):
        raise Damage(f"the header of {name} is damaged")
    crc = 0
    for offset in range(written.begin, written.end, READ_BYTES):
        data = read(name, offset, min(READ_BYTES, written.end - offset))
        crc = zlib.crc32(data, crc)
        yield len(data)
    if crc != written.crc:
        raise Damage(f"a record in {name} is damaged")
    if closed:
        yield from check_zeros(read, name, written.end)


def check_zeros(read: Read, name: str, offset: int) -> Check:
    """Verify that a file has only zeros from `offset` on."""
    while data := read(name, offset, READ_BYTES):
        if data.count(0) != len(data):
            raise Damage(f"{name} is damaged after its last record")
        offset += len(data)
        yield len(data)


class ScrubPass:
    """One pass over a list of (file name, check)."""

    def __init__(self, checks: Iterable[tuple[str, Check]]) -> None:
        self._checks = list(checks)
        """The files that remain to be checked. The first one is in progress."""

    @property
    def done(self) -> bool:
        return not self._checks

    def step(self, budget: int = STEP_BYTES) -> list[tuple[str, str]]:
        """Read about `budget` bytes, and return (file name, problem) for each damaged file.

        A file that was removed or cannot be opened is skipped, because `Wal.check_files` reports that.
        """
        damaged = []
        while self._checks and budget > 0:
            name, check = self._checks[0]
            try:
                budget -= next(check)
                continue
            except Damage as damage:
                damaged.append((name, damage.message))
            except OSError as error:
                if error.errno == errno.EIO:
                    damaged.append((name, f"{name} cannot be read: {error.strerror}"))
            except StopIteration:
                pass
            # This file's check has ended, with or without damage.
            del self._checks[0]
        return damaged
