"""Decrypts *sealed values*, which `safe seal` encrypts with the store's public key so that they can be kept in Git.

The scheme is HPKE in base mode (RFC 9180: X25519, HKDF-SHA256, AES-256-GCM), from the cryptography package. A value
decrypts only for the secret and field that it was sealed for.

A sealed value is `safe1.` followed by the base64 of the key's ID (4 bytes), the sender's ephemeral key and the
ciphertext. cli/commands/seal.py is the sender, and tests/vectors/sealed.json fixes the format for both.
"""

import base64
import binascii
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.hpke import AEAD, KDF, KEM, Suite

from raftsafe.model.errors import Fatal
from raftsafe.node.crypto.primitives import KEY_BYTES, NotAuthentic, derive

FILE = "seal.key"
PREFIX = "safe1."
SUITE = Suite(KEM.X25519, KDF.HKDF_SHA256, AEAD.AES_256_GCM)
KEY_ID_BYTES = 4


def new_seal_key() -> bytes:
    """Return a new private sealing key of 32 random bytes."""
    return X25519PrivateKey.generate().private_bytes_raw()


def _hpke_context(name: str, field: str) -> bytes:
    """Return the HPKE context that binds a sealed value to one field of one secret. Neither name can contain NUL."""
    return f"raftsafe sealed 1\0{name}\0{field}".encode()


class SealKey:
    """The store's private sealing keys: the current one, older ones, and the next one during a rotation.

    `id` and `public` (32 bytes) belong to the current key, and are not secret.
    """

    __slots__ = ("_private_by_id", "id", "public")

    def __init__(self, private: bytes, *others: bytes) -> None:
        self.set_keys(private, *others)

    def set_keys(self, private: bytes, *others: bytes) -> None:
        """Make `private` the current key, and also decrypt with `others`. Raises Fatal for a key of the wrong size."""
        self._private_by_id: dict[bytes, X25519PrivateKey] = {}
        for raw_key in (private, *others):
            if len(raw_key) != KEY_BYTES:
                raise Fatal(
                    f"{FILE} has {len(raw_key)} bytes, not {KEY_BYTES}", hint="restore the Secret that contains it"
                )
            key = X25519PrivateKey.from_private_bytes(raw_key)
            self._private_by_id[derive(key.public_key().public_bytes_raw(), b"seal id")[:KEY_ID_BYTES]] = key
        self.id, current = next(iter(self._private_by_id.items()))
        self.public = current.public_key().public_bytes_raw()

    @classmethod
    def load(cls, folder: Path) -> SealKey:
        """Read the key from `<folder>/seal.key`. Raises Fatal if the file is missing or has the wrong size."""
        try:
            return cls((folder / FILE).read_bytes())
        except OSError as error:
            raise Fatal(
                f"the sealing key {folder / FILE} cannot be read: {error.strerror}",
                hint="restore the store's identity Secret; a new key cannot decrypt the values that are sealed in Git",
            ) from None

    def open(self, name: str, field: str, sealed: str) -> bytes:
        """Decrypt the sealed value of one field of a secret. Raises NotAuthentic, with a message that is safe to
        show.
        """
        raw = b""
        if sealed.startswith(PREFIX):
            try:
                raw = base64.b64decode(sealed.removeprefix(PREFIX), validate=True)
            except binascii.Error, ValueError:
                raw = b""
        if len(raw) <= KEY_ID_BYTES:
            raise NotAuthentic("this is not a sealed value")
        if (private := self._private_by_id.get(raw[:KEY_ID_BYTES])) is None:
            raise NotAuthentic("it was sealed with another store's key")
        try:
            return SUITE.decrypt(raw[KEY_ID_BYTES:], private, info=_hpke_context(name, field))
        except InvalidTag, ValueError:
            raise NotAuthentic("it was sealed for another secret or field, or was modified") from None

    def __repr__(self) -> str:
        return f"SealKey(id={self.id.hex()})"
