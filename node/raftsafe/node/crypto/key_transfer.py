"""The operations that copy data keys into a backup, and from a backup into the store."""

from raftsafe.node.crypto.keyring import Keyring
from raftsafe.node.crypto.rootkey import RootKey


class KeyTransfer:
    """Exports and imports wrapped data keys. Whoever chooses the backup key can decrypt every value with an export."""

    __slots__ = ("_keyring",)

    def __init__(self, keyring: Keyring) -> None:
        self._keyring = keyring

    def export_keys(self, backup_key: bytes) -> dict[int, bytes]:
        """Return all data keys by generation, wrapped by the key of one backup."""
        return self._keyring.wrapped_by(RootKey(backup_key))

    def keys_to_import(self, backup: Keyring) -> dict[int, bytes]:
        """Return the wrapped data keys to add, in order, after all secrets of a backup have been restored."""
        return self._keyring.keys_to_inherit(backup)
