"""Encrypts (seals) values for a store's public key, so that they can be committed to Git (see node/crypto/sealing.py).

It uses HPKE in base mode (RFC 9180: X25519, HKDF-SHA256, AES-256-GCM) from the cryptography package. Only the nodes of
that store can decrypt a value, and only as that field of that secret. Sealing a value twice gives different
ciphertexts, so nobody can see that it was reused.
"""

import base64
import binascii
from collections.abc import Mapping

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PublicKey
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.hpke import AEAD, KDF, KEM, Suite
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from raftsafe.client.errors import usage

PREFIX = "safe1."
SUITE = Suite(KEM.X25519, KDF.HKDF_SHA256, AEAD.AES_256_GCM)
KEY_BYTES = 32


def public_key(text: str) -> bytes:
    """Decode a public key as `safe seal --print-key` prints it. Raises ClientError (usage)."""
    try:
        raw = base64.b64decode(text.strip(), validate=True)
    except binascii.Error, ValueError:
        raw = b""
    if len(raw) != KEY_BYTES:
        raise usage("this is not a sealing key", "it is one line of 44 characters; `safe seal --print-key` writes it")
    return raw


def key_id(public: bytes, label: bytes) -> bytes:
    """Derive the four-byte ID of a public key, by which a ciphertext for a different key is recognized.

    `label` names the purpose of the key, so that sealing keys and recovery keys get unrelated IDs.
    """
    info = b"raftsafe 1\0" + len(label).to_bytes(2, "big") + label
    return HKDF(algorithm=SHA256(), length=KEY_BYTES, salt=None, info=info).derive(public)[:4]


def seal(public: bytes, name: str, fields: Mapping[str, bytes]) -> dict[str, str]:
    """Encrypt each field's value. A ciphertext is valid only for that field of the secret `name`."""
    recipient = X25519PublicKey.from_public_bytes(public)
    identifier = key_id(public, b"seal id")
    sealed = {}
    for field, value in fields.items():
        binding = f"raftsafe sealed 1\0{name}\0{field}".encode()
        sealed[field] = PREFIX + base64.b64encode(identifier + SUITE.encrypt(value, recipient, info=binding)).decode()
    return sealed
