"""The header of a backup: two readable lines that describe it and contain its encrypted key.

Each backup has its own random key, which is encrypted in two ways. The root key of the store wraps it for that store's
nodes. It is also encrypted for each *recovery key*, whose private half operators keep outside the cluster (HPKE in base
mode, as for `safe seal`).

Line 1 is `raftsafe backup 1`. Line 2 is JSON with `made`, `made_ms`, `cluster`, `store` (the store's identity), `index`
(the position in the Raft log), `secrets` (a count), `release`, `key_for_store` and `key_for_recovery`. The backup's key
is 32 random bytes. `key_for_recovery` maps each recovery key's ID to that key, encrypted with the info
`raftsafe backup 1`.
"""

import base64
import binascii
import dataclasses
import json
import time
from collections.abc import Mapping
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PublicKey

from raftsafe.model.errors import Fatal, Rejected
from raftsafe.node.crypto.primitives import KEY_BYTES, derive
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.crypto.sealing import SUITE

MAGIC: Final = b"raftsafe backup 1\n"
MAX_HEADER_BYTES: Final = 16 << 10
"""The size limit of both lines. They need about 500 bytes, and 150 more for each recovery key."""
RECOVERY_KEY: Final = "raftsafe/recovery-key"
"""The secret that holds the public recovery keys. As a secret, they are replicated, backed up and visible in
listings.
"""
BINDING: Final = b"raftsafe backup 1"
"""The HPKE context for encrypting a backup's key."""
FORMAT_HINT: Final = "a backup starts with the line `raftsafe backup 1`; `safe backup save` writes one"


@dataclasses.dataclass(frozen=True, slots=True)
class Header:
    """The plaintext description of a backup."""

    made_ms: int
    cluster: str
    store: str
    """The ID of the store that created the backup."""
    index: int
    """The log index whose state the backup contains."""
    secrets: int
    """The number of secrets, not counting deleted ones."""
    release: str
    wrapped: bytes = dataclasses.field(repr=False)
    """The backup's key, wrapped by the store's root key."""
    recovery: Mapping[str, bytes] = dataclasses.field(repr=False)
    """The backup's key, encrypted for each recovery key, by that key's ID."""

    def encode(self) -> bytes:
        """Return the two lines that the file starts with."""
        made = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(self.made_ms / 1000))
        body = {
            "made": made,
            "made_ms": self.made_ms,
            "cluster": self.cluster,
            "store": self.store,
            "index": self.index,
            "secrets": self.secrets,
            "release": self.release,
            "key_for_store": base64.b64encode(self.wrapped).decode(),
            "key_for_recovery": {name: base64.b64encode(key).decode() for name, key in self.recovery.items()},
        }
        return MAGIC + json.dumps(body).encode() + b"\n"


def header_length(data: bytes) -> int:
    """Return the length of the header at the start of `data`, or 0 if it is incomplete. Raises Rejected if it is
    invalid.
    """
    if not MAGIC.startswith(data[: len(MAGIC)]):
        raise Rejected("this is not a raftsafe backup, or it is from a newer version", hint=FORMAT_HINT)
    end = data.find(b"\n", len(MAGIC), MAX_HEADER_BYTES) + 1
    if not end and len(data) >= MAX_HEADER_BYTES:
        raise _damaged()
    return end


def decode(data: bytes) -> Header:
    """Parse a complete header. Unknown fields, which newer versions may add, are ignored. Raises Rejected."""
    try:
        body: Any = json.loads(data.removeprefix(MAGIC))
        return Header(
            made_ms=_require_count(body["made_ms"]),
            cluster=_require_text(body["cluster"]),
            store=_require_text(body["store"]),
            index=_require_count(body["index"]),
            secrets=_require_count(body["secrets"]),
            release=_require_text(body["release"]),
            wrapped=base64.b64decode(body["key_for_store"], validate=True),
            recovery={name: base64.b64decode(key, validate=True) for name, key in body["key_for_recovery"].items()},
        )
    except ValueError, KeyError, TypeError, AttributeError, RecursionError, binascii.Error:
        pass
    raise _damaged()


def _damaged() -> Rejected:
    return Rejected(
        "the backup is damaged: its header is not readable", hint="take another backup, or use an older one"
    )


def _require_count(value: object) -> int:
    """Return `value` if it is a non-negative integer and not a bool. Raises ValueError otherwise."""
    if type(value) is not int or value < 0:
        raise ValueError
    return value


def _require_text(value: object) -> str:
    if type(value) is not str:
        raise ValueError
    return value


# The backup's key.


def recovery_id(public: bytes) -> str:
    """Return the ID of a public recovery key, as eight hexadecimal digits."""
    return derive(public, b"recovery id")[:4].hex()


def encrypt_for_recovery(key: bytes, public: bytes) -> bytes:
    """Encrypt a backup's key for a public recovery key."""
    return SUITE.encrypt(key, X25519PublicKey.from_public_bytes(public), info=BINDING)


def public_key(text: bytes) -> bytes:
    """Decode a public recovery key from a field of the secret RECOVERY_KEY (32 bytes in base64). Raises Rejected."""
    try:
        raw = base64.b64decode(text.strip(), validate=True)
    except binascii.Error, ValueError:
        raw = b""
    if len(raw) != KEY_BYTES:
        raise Rejected(
            f"the secret {RECOVERY_KEY} does not contain a recovery key",
            code="conflict",
            hint="`safe backup keygen FILE --replace` creates a new one",
        )
    return raw


class StoreKeys:
    """Wraps and unwraps the keys of this store's own backups with its root key."""

    def __init__(self, root: RootKey, cluster: str) -> None:
        self._root = root
        self._binding = f"backup\0{cluster}".encode()
        """The context to which a wrapped key is bound, so that it unwraps only as a backup key of this cluster."""

    def wrap(self, key: bytes) -> bytes:
        return self._root.wrap(key, self._binding)

    def unwrap(self, header: Header) -> bytes:
        """Return the key of a backup. Raises Rejected if none of this store's root keys can unwrap it."""
        try:
            return self._root.unwrap(header.wrapped, self._binding)
        except Fatal:
            pass
        raise Rejected(
            "this store cannot decrypt the backup: its root key was retired, another store created it, or it was "
            "modified",
            code="conflict",
            hint="specify the recovery key file: --recovery-key FILE",
        )
