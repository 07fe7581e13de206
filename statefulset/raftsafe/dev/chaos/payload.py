"""Generate file contents from which a reader can verify the file's name, the write number and completeness. Pure."""

import hashlib
import zlib
from typing import Final

MAX_FILLER_BYTES: Final = 1500
"""Sizes vary between writes, so that the remains of a longer file would be detected."""


class NotWholeError(Exception):
    """The bytes are not a complete write of the expected file."""


def content(file: str, number: int) -> bytes:
    """Return the bytes of `file` (namespace/name/field) for a write number, which starts at 1. They are three lines:
    the file, the number and the filler's size; a filler that is derived from the file and the number; and a CRC-32 of
    both lines.
    """
    seed = hashlib.sha256(f"{file} {number}".encode()).digest()
    size = int.from_bytes(seed[:4], "big") % MAX_FILLER_BYTES
    # The seed has 64 hexadecimal digits, which are repeated to fill the size.
    filler = (seed.hex().encode() * (size // 64 + 1))[:size]
    body = b"%s %d %d\n%s\n" % (file.encode(), number, size, filler)
    return body + b"%08x\n" % zlib.crc32(body)


def number_of(file: str, data: bytes) -> int:
    """Return the write number of a file's contents. Raise NotWholeError if they are not exactly that write."""
    head, _, _ = data.partition(b"\n")
    words = head.split(b" ")
    # The first line has the file's name, the write number and the filler's size.
    if len(words) != 3 or words[0] != file.encode() or not words[1].isdigit():
        raise NotWholeError(f"not the start of {file}" if data else "empty")
    number = int(words[1])
    if data != content(file, number):
        raise NotWholeError(f"starts as write {number} but is incomplete ({len(data)} bytes)")
    return number
