"""Encrypts and decrypts the body of a backup as a stream of *pieces* of equal size. This module does no I/O.

A piece's nonce encodes its position and whether it is the last, and the key is derived from the plaintext header. So
decryption fails if any byte was changed, if a piece was moved, repeated or dropped, or if the file was truncated or
extended.

A piece is 65536 bytes encrypted with AES-256-GCM, plus a 16-byte tag. The last has 0 to 65536 bytes. Their key is
derived from the backup's key and the SHA-256 of the header. Counting from 0, the nonce of piece n is 2n, or 2n+1 for
the last piece, as 12 big-endian bytes. The plaintext is a snapshot (node/store/snapshot.py) in chunks, each prefixed
with a 4-byte big-endian length. The snapshot's data keys are wrapped by the backup's key.
"""

import hashlib
from typing import Final

from raftsafe.model.errors import Rejected
from raftsafe.node.crypto.envelope import SequenceCipher
from raftsafe.node.crypto.primitives import TAG_BYTES, NotAuthentic, derive

PIECE_BYTES: Final = 64 << 10
"""The plaintext size of a full piece. A piece is buffered until the next byte shows that it is not the last."""
DAMAGED_HINT: Final = "take another backup; the rest of this one cannot be trusted"


def _cipher(key: bytes, header: bytes) -> SequenceCipher:
    """Return the cipher for the pieces. Its key depends on the header, which authenticates the header."""
    return SequenceCipher(derive(key, b"backup pieces", hashlib.sha256(header).digest()))


def _piece_nonce(position: int, last: bool) -> int:
    """Return the nonce of a piece: twice its position, plus 1 for the last piece."""
    return 2 * position + (1 if last else 0)


class Sealer:
    """Encrypts a backup's body. `key` must be random and used for this backup only, so that no nonce repeats.

    `header` is the exact bytes that the file starts with.
    """

    def __init__(self, key: bytes, header: bytes) -> None:
        self._cipher = _cipher(key, header)
        self._buffer = bytearray()
        self._pieces_done = 0

    def feed(self, data: bytes) -> bytes:
        """Add plaintext, and return the encrypted pieces that are complete."""
        self._buffer += data
        pieces = []
        while len(self._buffer) > PIECE_BYTES:
            pieces.append(
                self._cipher.seal(_piece_nonce(self._pieces_done, last=False), bytes(self._buffer[:PIECE_BYTES]))
            )
            del self._buffer[:PIECE_BYTES]
            self._pieces_done += 1
        return b"".join(pieces)

    def finish(self) -> bytes:
        """Return the last encrypted piece."""
        return self._cipher.seal(_piece_nonce(self._pieces_done, last=True), bytes(self._buffer))


class Opener:
    """Decrypts a backup's body. Raises Rejected, with the position in the file, if it is not as it was written."""

    def __init__(self, key: bytes, header: bytes) -> None:
        self._cipher = _cipher(key, header)
        self._buffer = bytearray()
        self._pieces_done = 0
        self._file_offset = len(header)
        """The position of the next piece in the file, for error messages."""

    def feed(self, data: bytes) -> bytes:
        """Add bytes of the file, and return the plaintext of the pieces that are complete and authenticated."""
        self._buffer += data
        pieces = []
        while len(self._buffer) > PIECE_BYTES + TAG_BYTES:
            pieces.append(self._open_piece(PIECE_BYTES + TAG_BYTES, last=False))
        return b"".join(pieces)

    def finish(self) -> bytes:
        """Return the plaintext of the last piece. Call it at the end of the file."""
        return self._open_piece(len(self._buffer), last=True)

    def _open_piece(self, size: int, *, last: bool) -> bytes:
        """Decrypt the next `size` buffered bytes as one piece, and remove them from the buffer."""
        try:
            plaintext = self._cipher.open(_piece_nonce(self._pieces_done, last), bytes(self._buffer[:size]))
        except NotAuthentic:
            plaintext = None
        if plaintext is None:
            where = f"between bytes {self._file_offset} and {self._file_offset + size}"
            what = f"it was modified {where}, or does not end there" if last else f"it was modified {where}"
            if self._pieces_done == 0:
                what += ", or in its header"
            raise Rejected(f"the backup is damaged: {what}", hint=DAMAGED_HINT)
        del self._buffer[:size]
        self._pieces_done += 1
        self._file_offset += size
        return plaintext
