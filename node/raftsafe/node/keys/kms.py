"""Encrypts and decrypts the store's identity with a KMS plugin, and verifies every response of the plugin.

The identity's files are encrypted locally with a random key, and only that key is sent to the KMS.
"""

import hmac
import os
from collections.abc import Mapping
from typing import Final, Protocol

from raftsafe.model.errors import DOCS, Retry
from raftsafe.node.crypto import encrypted_identity
from raftsafe.node.crypto.encrypted_identity import EncryptedIdentity, Label, WrappedKey
from raftsafe.node.crypto.primitives import KEY_BYTES

MAX_QUOTED_CHARS: Final = 200
"""How much of a plugin's text is quoted in a message."""


class KmsError(Retry):
    """The KMS plugin failed or is not configured. The message gives the cause, and never contains a key."""

    def __init__(self, message: str) -> None:
        super().__init__(message, hint=f"check the log of the pod's container `kms`; see {DOCS}/kms.md", after=2.0)


class Plugin(Protocol):
    """A Kubernetes KMS v2 plugin. Every method may raise KmsError."""

    async def status(self) -> str:
        """Return the ID of the KMS key that the plugin encrypts with. Raises KmsError if the plugin is unhealthy."""
        ...

    async def encrypt(self, key: bytes) -> WrappedKey: ...
    async def decrypt(self, wrapped: WrappedKey) -> bytes: ...


def quoted(text: str) -> str:
    """Truncate and quote text from a plugin, so that it is safe to include in a one-line message."""
    return repr(text if len(text) <= MAX_QUOTED_CHARS else f"{text[:MAX_QUOTED_CHARS]}...")


async def new_key(plugin: Plugin) -> tuple[bytes, WrappedKey]:
    """Return a random key and its KMS ciphertext, after verifying that the plugin can decrypt it. Raises KmsError."""
    key = os.urandom(KEY_BYTES)
    wrapped = await plugin.encrypt(key)
    if any(key in part for part in (wrapped.ciphertext, *wrapped.annotations.values())):
        raise KmsError("the KMS plugin does not encrypt: its response contains the plaintext")
    try:
        if hmac.compare_digest(await plugin.decrypt(wrapped), key):
            return key, wrapped
        cause = "it returned different bytes"
    except KmsError as error:
        cause = error.message.replace("the KMS plugin", "it", 1)
    raise KmsError(f"the KMS plugin cannot decrypt what it encrypted: {cause}")


async def encrypt(plugin: Plugin, files: Mapping[str, bytes], label: Label) -> EncryptedIdentity:
    """Encrypt the identity's files with a new key that the KMS wraps. Raises KmsError."""
    return encrypted_identity.encrypt(files, label, *await new_key(plugin))


async def decrypt(plugin: Plugin, identity: EncryptedIdentity) -> dict[str, bytes]:
    """Have the KMS unwrap the identity's key, and return the decrypted files. Raises KmsError."""
    try:
        return identity.decrypt(await plugin.decrypt(identity.key))
    except KmsError as error:
        cause = error.message
    except ValueError:
        cause = "the KMS plugin returned a wrong key, or the Secret is damaged"
    raise KmsError(f"the identity cannot be decrypted with KMS key {quoted(identity.key.key_id)}: {cause}")
