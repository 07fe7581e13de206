"""Creates and uses recovery keys. This is the user's side of node/backup/header.py.

Each backup has its own key, which its header holds encrypted for the recovery key. The private recovery key is a text
file that is never sent to a node.
"""

import base64
import binascii
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from raftsafe.cli.input import files
from raftsafe.cli.sealing import KEY_BYTES, SUITE, key_id, public_key, seal
from raftsafe.client.errors import conflict, usage

KEY_LINE_PREFIX: Final = "raftsafe-recovery-key-1:"
HPKE_INFO: Final = b"raftsafe backup 1"


def generate_key() -> tuple[str, bytes, str]:
    """Generate a recovery key. Return the text of the private key's file, the public key, and the key's ID."""
    private = X25519PrivateKey.generate()
    public = private.public_key().public_bytes_raw()
    identifier = key_id(public, b"recovery id").hex()
    text = (
        f"# Recovery key {identifier} of a raftsafe store. Anyone who has it and a backup can read every secret in "
        "that backup.\n# Keep it in two places, separate from the cluster and from the "
        f"backups.\n{KEY_LINE_PREFIX}{base64.b64encode(private.private_bytes_raw()).decode()}\n"
    )
    return text, public, identifier


def decrypt_backup_key(header: Mapping[str, Any], key_file: Path) -> bytes:
    """Decrypt the key of a backup from its header, with the recovery key in `key_file`. Raises ClientError."""
    private = _read_private_key(key_file)
    identifier = key_id(private.public_key().public_bytes_raw(), b"recovery id").hex()
    encrypted_keys = header.get("key_for_recovery")
    try:
        return SUITE.decrypt(base64.b64decode(encrypted_keys[identifier]), private, info=HPKE_INFO)  # type: ignore[index]
    except KeyError, TypeError, ValueError, binascii.Error, InvalidTag:
        pass
    accepted_ids = ", ".join(map(str, encrypted_keys)) if isinstance(encrypted_keys, dict) else ""
    message = f"recovery key {identifier} does not decrypt this backup, or its header was modified"
    raise conflict(message, f"it was encrypted for recovery key {accepted_ids or '-'}")


def seal_for_store(key: bytes, public: str) -> str:
    """Encrypt the key of a backup for the store that will restore it. `public` is that store's sealing key.

    The sealing key is the public key with which clients encrypt values that only that store can decrypt.
    """
    return seal(public_key(public), "raftsafe/backup", {"key": key})["key"]


def _read_private_key(path: Path) -> X25519PrivateKey:
    """Read the private recovery key from its file. Raises ClientError."""
    text = files.read_key_text(path, "the file with the recovery key", "--recovery-key")
    lines = [line.strip() for line in text.splitlines() if line.strip().startswith(KEY_LINE_PREFIX)]
    try:
        raw = base64.b64decode(lines[0].removeprefix(KEY_LINE_PREFIX), validate=True) if len(lines) == 1 else b""
    except binascii.Error, ValueError:
        raw = b""
    if len(raw) != KEY_BYTES:
        raise usage(
            "the --recovery-key file does not contain a recovery key",
            f"`safe backup keygen` wrote it, with a line {KEY_LINE_PREFIX}...",
        )
    return X25519PrivateKey.from_private_bytes(raw)
