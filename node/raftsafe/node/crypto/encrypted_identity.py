"""The format of the store's identity (its keys and CAs) when a KMS protects it.

The identity's files are encrypted together with a random key that only the KMS can unwrap. Every write uses a new key.
If the key were derived from the identity or reused, a copy of an old identity could decrypt every later one, and
rotating keys would protect nothing.
"""

import os
from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec import Struct

from raftsafe.model.errors import NEWER, Fatal
from raftsafe.node.crypto.primitives import NONCE_BYTES, Aead, NotAuthentic, derive
from raftsafe.node.crypto.rings import ROOT, Rings

FILE: Final = "kms.json"
FORMAT: Final = 1
_RESTORE_HINT: Final = "restore the store's identity Secret"


class WrappedKey(Struct, frozen=True):
    """A KMS plugin's response to Encrypt. The plugin needs all three fields to decrypt."""

    key_id: str
    ciphertext: bytes
    annotations: dict[str, bytes]


class Label(Struct, frozen=True):
    """The part of an encrypted identity that can be read without the KMS."""

    store: str
    """Identifies the store. It does not change when keys are rotated."""
    revision: int
    root_key: str
    """The ID of the current root key."""

    @classmethod
    def of(cls, rings: Rings) -> Label:
        """Return the label for a plaintext identity."""
        # The audit key is kept across all rotations, so the ID that is derived from it never changes.
        return cls(derive(rings.audit_key, b"identity label")[:8].hex(), rings.revision, rings[ROOT].current.id)

    def precedes(self, rings: Rings) -> bool:
        """Return whether `rings` is a later revision of the same store's identity."""
        return self.store == self.of(rings).store and self.revision < rings.revision


class _Versioned(Struct, frozen=True):
    """The one field that every format of kms.json has. It is decoded first, to detect a newer format."""

    format: int


class EncryptedIdentity(_Versioned, frozen=True):
    """The content of kms.json."""

    label: Label
    key: WrappedKey
    """The random key that encrypts the files, wrapped by the KMS."""
    ciphertext: bytes
    """The nonce, followed by the encrypted files."""

    def file(self) -> bytes:
        """Return the content of kms.json."""
        return msgspec.json.encode(self)

    def decrypt(self, key: bytes) -> dict[str, bytes]:
        """Return the identity's files. Raises NotAuthentic if the key is wrong, or the label or ciphertext was
        modified.
        """
        plain = Aead(key).open(self.ciphertext[:NONCE_BYTES], self.ciphertext[NONCE_BYTES:], _label_aad(self.label))
        try:
            return msgspec.json.decode(plain, type=dict[str, bytes])
        except msgspec.DecodeError:
            raise NotAuthentic("it contains no files") from None


def encrypt(files: Mapping[str, bytes], label: Label, key: bytes, wrapped: WrappedKey) -> EncryptedIdentity:
    """Encrypt the identity's files with `key`, which must be random and used once. `wrapped` is its KMS ciphertext."""
    nonce = os.urandom(NONCE_BYTES)
    ciphertext = Aead(key).seal(nonce, msgspec.json.encode(dict(files)), _label_aad(label))
    return EncryptedIdentity(FORMAT, label, wrapped, nonce + ciphertext)


def read(data: bytes) -> EncryptedIdentity:
    """Parse kms.json. Raises Fatal if it is damaged or has an unknown format."""
    try:
        if msgspec.json.decode(data, type=_Versioned).format != FORMAT:
            raise Fatal(f"{FILE} of the identity has a format that this version does not support", hint=NEWER)
        return msgspec.json.decode(data, type=EncryptedIdentity)
    except ValueError, RecursionError:
        raise Fatal(f"{FILE} of the identity is damaged", hint=_RESTORE_HINT) from None


def _label_aad(label: Label) -> bytes:
    """Return the authenticated data that binds the ciphertext to its label."""
    return b"raftsafe identity 1\0" + msgspec.json.encode(label)
