"""The root key: 32 bytes from the identity Secret that wrap (encrypt) every other key.

It encrypts no data itself, so rotating it only rewraps small keys. It never appears in a repr or a message. Its ID is
derived from it with a one-way function.
"""

import os
from collections.abc import Collection
from pathlib import Path

from raftsafe.model.errors import DOCS, Fatal
from raftsafe.node.crypto.primitives import KEY_BYTES, NONCE_BYTES, TAG_BYTES, Aead, NotAuthentic, derive

FILE = "root.key"
# A wrapped key starts with the ID of its root key, so that a wrong root key can be told from damage.
_ID_BYTES = 4
WRAPPED_KEY_BYTES = _ID_BYTES + NONCE_BYTES + KEY_BYTES + TAG_BYTES
_DAMAGED_HINT = "restore the file that contains it, or this volume"


def new_root_key() -> bytes:
    return os.urandom(KEY_BYTES)


def wrapped_by(wrapped: bytes) -> str:
    """Return the ID of the root key that wrapped a key."""
    return wrapped[:_ID_BYTES].hex()


class RootKey:
    """Wraps and unwraps 32-byte keys. During a rotation it also holds other root keys, which only unwrap."""

    __slots__ = ("_id_and_ciphers", "audit_key", "request_key")

    def __init__(self, key: bytes, *others: bytes) -> None:
        self.set_keys(key, *others)
        # Decrypts nothing, so anyone who verifies the audit log may have it (`safe-node audit-key`).
        self.audit_key = derive(key, b"audit")
        # The admin API uses this to recognize a repeated request (raftsafe.node.api.idempotency). It also decrypts
        # nothing.
        self.request_key = derive(key, b"requests")

    def set_keys(self, key: bytes, *others: bytes) -> None:
        """Wrap with `key` from now on, and unwrap with it or any of `others`. Raises Fatal for a key of the wrong
        size.
        """
        for root_key in (key, *others):
            if len(root_key) != KEY_BYTES:
                raise Fatal(
                    f"the root key has {len(root_key)} bytes, not {KEY_BYTES}",
                    hint="restore the Secret that contains it",
                )
        # The ID and the wrapping key are derived separately, so the ID reveals nothing about the wrapping key.
        ciphers = {
            derive(root_key, b"id")[:_ID_BYTES].hex(): Aead(derive(root_key, b"wrap")) for root_key in (key, *others)
        }
        # The current ID and all ciphers change in one assignment, because other threads wrap and unwrap concurrently.
        self._id_and_ciphers = next(iter(ciphers)), ciphers

    @property
    def id(self) -> str:
        """The ID of the current root key, which wraps new keys."""
        return self._id_and_ciphers[0]

    @property
    def ids(self) -> Collection[str]:
        """The IDs of all root keys that can unwrap."""
        return self._id_and_ciphers[1]

    @classmethod
    def load(cls, folder: Path) -> RootKey:
        """Read the key from `<folder>/root.key`. Raises Fatal if the file is missing or does not have 32 bytes."""
        try:
            return cls((folder / FILE).read_bytes())
        except OSError as error:
            raise Fatal(
                f"the root key {folder / FILE} cannot be read: {error.strerror}",
                hint="restore the Secret with the root key; a new key cannot decrypt the existing data",
            ) from None

    def wrap(self, key: bytes, aad: bytes) -> bytes:
        """Encrypt `key`, and return the root key's ID, a random nonce and the ciphertext.

        Random nonces are safe here: there are a few wraps for each file and rotation, far below the 2^32 that NIST SP
        800-38D allows for one key.
        """
        (current_id, ciphers) = self._id_and_ciphers
        nonce = os.urandom(NONCE_BYTES)
        return bytes.fromhex(current_id) + nonce + ciphers[current_id].seal(nonce, key, aad)

    def unwrap(self, wrapped: bytes, aad: bytes) -> bytes:
        """Decrypt a wrapped key. Raises Fatal if its root key is not loaded, or if it was modified."""
        if len(wrapped) != WRAPPED_KEY_BYTES:
            raise Fatal(f"a wrapped key has {len(wrapped)} bytes, not {WRAPPED_KEY_BYTES}", hint=_DAMAGED_HINT)
        needed_id = wrapped_by(wrapped)
        ciphers = self._id_and_ciphers[1]
        if needed_id not in ciphers:
            raise Fatal(
                f"the data was encrypted with root key {needed_id}, but the mounted key is {' and '.join(ciphers)}",
                hint="restore the Secret that contains the original root key; nothing was changed or deleted. "
                f"See {DOCS}/recovery.md#if-no-store-node-is-running",
            )
        try:
            return ciphers[needed_id].open(
                wrapped[_ID_BYTES : _ID_BYTES + NONCE_BYTES], wrapped[_ID_BYTES + NONCE_BYTES :], aad
            )
        except NotAuthentic:
            raise Fatal("a wrapped key is damaged", hint=_DAMAGED_HINT) from None

    def __repr__(self) -> str:
        return f"RootKey(id={self.id})"
