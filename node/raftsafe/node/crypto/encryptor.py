"""The operation that encrypts secret values, for callers that write them."""

from collections.abc import Mapping
from typing import Final

from raftsafe.node.crypto.keyring import Keyring

WRITE_ID_BYTES: Final = 16
"""Size of the random ID of one write. It is large enough that an ID never repeats."""


class Encryptor:
    """Encrypts values with the newest data key. It cannot decrypt them or reveal a key."""

    __slots__ = ("_keyring",)

    def __init__(self, keyring: Keyring) -> None:
        self._keyring = keyring

    def seal_value(self, name: str, write_id: bytes, fields: Mapping[str, bytes]) -> tuple[int, bytes]:
        """Encrypt a secret's fields, and return the data key's generation and the ciphertext.

        Raises Retry while this node has no data key.
        """
        return self._keyring.seal_value(name, write_id, fields)
