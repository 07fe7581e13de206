"""Encrypts WAL segments and snapshots. Each file has its own key, stored in its header and wrapped by the root key.

Because no two files share a key, the record number can be the nonce. A record that was moved, dropped or repeated
therefore fails to decrypt at its new position.
"""

import os

from raftsafe.node.crypto.primitives import KEY_BYTES, NONCE_BYTES, Aead
from raftsafe.node.crypto.rootkey import RootKey, wrapped_by


class SequenceCipher:
    """Encrypts the numbered records of one file. Numbers start at 0, and their 96 bits cannot be exhausted."""

    __slots__ = ("_aead",)

    def __init__(self, key: bytes) -> None:
        self._aead = Aead(key)

    def seal(self, number: int, data: bytes, aad: bytes = b"") -> bytes:
        """Encrypt a record with its number as the nonce. The caller must not use a number for other data."""
        return self._aead.seal(number.to_bytes(NONCE_BYTES, "big"), data, aad)

    def open(self, number: int, data: bytes, aad: bytes = b"") -> bytes:
        """Decrypt a record. Raises NotAuthentic (a ValueError) unless it is record `number` of this file."""
        return self._aead.open(number.to_bytes(NONCE_BYTES, "big"), data, aad)

    def __repr__(self) -> str:
        return "SequenceCipher(…)"


class FileKeys:
    """Creates and unwraps the file keys of one cluster. `purpose` names the kind of file that a key is bound to."""

    def __init__(self, root: RootKey, cluster: str) -> None:
        self._root = root
        self._cluster = cluster

    def _aad(self, purpose: str) -> bytes:
        """Return the authenticated data that binds a file key to this cluster and to one kind of file."""
        return f"file\0{self._cluster}\0{purpose}".encode()

    def create(self, purpose: str) -> tuple[bytes, SequenceCipher]:
        """Create a file key. Return the 64-byte header to store in the file, and the cipher for its records."""
        key = os.urandom(KEY_BYTES)
        return self._root.wrap(key, self._aad(purpose)), SequenceCipher(key)

    def open(self, purpose: str, header: bytes) -> SequenceCipher:
        """Return the cipher of an existing file. Raises Fatal if the root key is wrong or the header was modified."""
        return SequenceCipher(self._root.unwrap(header, self._aad(purpose)))

    def renew(self, purpose: str, header: bytes) -> bytes:
        """Return the header with its file key wrapped by the current root key. An up-to-date header is returned as
        is.
        """
        if wrapped_by(header) == self._root.id:
            return header
        return self._root.wrap(self._root.unwrap(header, self._aad(purpose)), self._aad(purpose))
