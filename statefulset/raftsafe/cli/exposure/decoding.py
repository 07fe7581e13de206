"""Turns the bytes of a log file into text: decompresses it, decodes it as UTF-8 and normalizes its line ends."""

import codecs
import io
import itertools
import re
import zlib
from collections.abc import Iterator
from typing import Final

from raftsafe.sidecar.settings import saved_text
from raftsafe.terminal import reader

_GZIP: Final = b"\x1f\x8b"
_GZIP_LAYERS: Final = 2
"""Amazon Data Firehose can compress CloudWatch's gzip records a second time."""
_HEAD_BYTES: Final = 16
"""How many bytes are enough to recognize a format or an encoding."""
_UNSUPPORTED: Final = {
    "zstd": rb"\x28\xb5\x2f\xfd",
    "xz": rb"\xfd7zXZ\0",
    "bzip2": rb"BZh[1-9]",
    "zip or Excel": rb"PK\x03\x04",
    "7z": rb"7z\xbc\xaf",
    "LZ4": rb"\x04\x22\x4d\x18",
    "Snappy": rb"\xff\x06\0\0sNaPpY",
    "Parquet": rb"PAR1",
    "Avro": rb"Obj\x01",
}
"""The first bytes of formats that the user must unpack or export again."""
_WIDE_TEXT: Final = re.compile(rb"\xff\xfe|(\0\0)?\xfe\xff|([^\0]\0){4}|(\0[^\0]){4}")
"""The first bytes of UTF-16 or UTF-32. Such a log would otherwise seem to have no audit lines."""


class LogText:
    """Iterates over the text of a log in pieces of bounded size. Iteration raises ReadError."""

    def __init__(self, pieces: Iterator[bytes], description: str) -> None:
        self._pieces = pieces
        self._description = description
        """Names the log in error messages."""
        self.damaged = False
        """The text ended early, because the gzip data is truncated or corrupt."""

    def __iter__(self) -> Iterator[str]:
        head, pieces = _peek(self._pieces)
        for _ in range(_GZIP_LAYERS):
            if head.startswith(_GZIP):
                head, pieces = _peek(self._decompress(pieces))
        for kind, pattern in _UNSUPPORTED.items():
            if re.match(pattern, head):
                raise reader.ReadError(f"{self._description} is a {kind} file; unpack it, or export it as JSON or CSV")
        if _WIDE_TEXT.match(head):
            raise reader.ReadError(f"{self._description} is not UTF-8 text; {saved_text.SAVE_HINT}")
        # One damaged line must not hide the rest of a log.
        characters = codecs.getincrementaldecoder("utf-8-sig")("replace")
        decoder = io.IncrementalNewlineDecoder(characters, translate=True)
        for piece in pieces:
            yield decoder.decode(piece)
        yield decoder.decode(b"", final=True)

    def _decompress(self, pieces: Iterator[bytes]) -> Iterator[bytes]:
        """Decompress concatenated gzip files, and set `damaged` if they are truncated or corrupt.

        The gzip module is not used because it drops its last output when it reaches the damage.
        """
        # The decompressor of the current member, which is one of the concatenated files. None between members.
        member = None
        try:
            for piece in pieces:
                data = piece
                while data := data if member else data.lstrip(b"\0"):  # padding may follow a member
                    # wbits=31 selects the gzip format.
                    member = member or zlib.decompressobj(wbits=31)
                    yield member.decompress(data, reader.CHUNK_BYTES)
                    # Continue with the bytes after this member if it has ended, and otherwise with its unread input.
                    data, member = (member.unused_data, None) if member.eof else (member.unconsumed_tail, member)
            if member:
                yield member.flush()
                self.damaged |= not member.eof
        except zlib.error:
            self.damaged = True


def _peek(pieces: Iterator[bytes]) -> tuple[bytes, Iterator[bytes]]:
    """Return the first bytes of a stream, and an iterator that still includes them."""
    head = b""
    for piece in pieces:
        head += piece
        if len(head) >= _HEAD_BYTES:
            break
    return head, itertools.chain((head,), pieces)
