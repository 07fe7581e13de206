"""The operation that decrypts secret values.

An import contract in pyproject.toml lists the modules that may use it, and docs/internals/auditing.md says why.
"""

from raftsafe.node.crypto.keyring import Keyring


class Decryptor:
    """Decrypts stored values. It does not check permissions: the caller must do that before it discloses a value."""

    __slots__ = ("_keyring",)

    def __init__(self, keyring: Keyring) -> None:
        self._keyring = keyring

    def open_value(self, name: str, generation: int, write_id: bytes, sealed: bytes) -> dict[str, bytes]:
        """Return the plaintext fields of one version of a secret.

        Raises NotAuthentic if this node lacks the data key, or if any argument differs from what was encrypted.
        """
        return self._keyring.open_value(name, generation, write_id, sealed)
