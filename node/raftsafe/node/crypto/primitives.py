"""The primitives that protect all data at rest: AES-256-GCM, HKDF-SHA256 and HMAC-SHA256.

The algorithms are not configurable. To *seal* is to encrypt and authenticate, and to *open* is to verify and decrypt.
"""

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.hmac import HMAC
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

# 256-bit keys leave a margin against quantum search, and cost nothing on a CPU with AES instructions.
KEY_BYTES = 32
# GCM uses a nonce of this length without hashing it first (NIST SP 800-38D, 8.2).
NONCE_BYTES = 12
TAG_BYTES = 16


class NotAuthentic(ValueError):
    """Decryption failed, because the key or the context is wrong, or the ciphertext was modified.

    It is a ValueError so that raftsafe.node.raft can catch it without importing this package.
    """


class Aead:
    """AES-256-GCM with one key. Each caller must ensure that its nonces are unique, and document why they are."""

    __slots__ = ("_aead",)

    def __init__(self, key: bytes) -> None:
        if len(key) != KEY_BYTES:
            raise ValueError("an AES-256 key is 32 bytes")
        self._aead = AESGCM(key)

    def seal(self, nonce: bytes, data: bytes, aad: bytes) -> bytes:
        """Encrypt `data`, and return the ciphertext with its tag. Never use a nonce twice with one key."""
        if len(nonce) != NONCE_BYTES:
            raise ValueError("a GCM nonce is 12 bytes")
        return self._aead.encrypt(nonce, data, aad)

    def open(self, nonce: bytes, data: bytes, aad: bytes) -> bytes:
        """Verify and decrypt `data`. Raises NotAuthentic, with a message that reveals nothing about the data."""
        if len(nonce) != NONCE_BYTES or len(data) < TAG_BYTES:
            raise NotAuthentic("the ciphertext is truncated")
        try:
            return self._aead.decrypt(nonce, data, aad)
        except InvalidTag:
            raise NotAuthentic("it cannot be decrypted with this key in this context") from None

    def __repr__(self) -> str:
        return "Aead(…)"


def derive(key: bytes, label: bytes, context: bytes = b"") -> bytes:
    """Derive a 32-byte key for the purpose that `label` names, with HKDF (RFC 5869).

    `key` must be uniformly random, which is why no salt is needed.
    """
    return HKDF(algorithm=SHA256(), length=KEY_BYTES, salt=None, info=_hkdf_info(label) + context).derive(key)


def _hkdf_info(label: bytes) -> bytes:
    """Return the start of HKDF's `info`. It has the label's length, so that label and context cannot be confused."""
    return b"raftsafe 1\0" + len(label).to_bytes(2, "big") + label


class Mac:
    """HMAC-SHA256 with one key, which is set up once and reused for many messages."""

    __slots__ = ("_keyed",)

    def __init__(self, key: bytes) -> None:
        self._keyed = HMAC(key, SHA256())

    def of(self, *parts: bytes) -> bytes:
        """Return the MAC of the concatenated parts."""
        mac = self._keyed.copy()
        for part in parts:
            mac.update(part)
        return mac.finalize()

    def __repr__(self) -> str:
        return "Mac(…)"


class Derivation:
    """Computes `derive` for one key and label and many contexts.

    Every write derives its own key, so the work that does not depend on the context is done only once.
    """

    __slots__ = ("_info", "_mac")

    def __init__(self, key: bytes, label: bytes) -> None:
        # HKDF-Extract without a salt. `derive` then computes the single block of HKDF-Expand (RFC 5869).
        self._mac = Mac(Mac(bytes(KEY_BYTES)).of(key))
        self._info = _hkdf_info(label)

    def derive(self, context: bytes) -> bytes:
        """Return the same key as `derive(key, label, context)`."""
        return self._mac.of(self._info + context + b"\1")

    def __repr__(self) -> str:
        return "Derivation(…)"
