"""Facts about the data keys, for callers that neither encrypt nor decrypt.

A *retired* data key has been erased, and only an ID that was derived from it remains.
"""

from raftsafe.node.crypto.keyring import Keyring, is_retired
from raftsafe.node.crypto.rootkey import wrapped_by


class KeyMetadata:
    """A read-only view of the keyring. Nothing that it returns can decrypt a value."""

    __slots__ = ("_keyring",)

    def __init__(self, keyring: Keyring) -> None:
        self._keyring = keyring

    @property
    def generation(self) -> int:
        return self._keyring.generation

    @property
    def store(self) -> str:
        """The store's ID, or "" until there is a data key."""
        return self._keyring.store

    @property
    def retired(self) -> int:
        """The number of data keys that were retired."""
        return self._keyring.retired

    def inherits(self, store: str) -> bool:
        return self._keyring.inherits(store)

    def live(self) -> dict[int, int]:
        return self._keyring.live()

    def outdated(self) -> list[int]:
        """Return the generations of the data keys that are still wrapped by an older root key."""
        return list(self._keyring.outdated())

    def stand_in_key(self) -> bytes:
        """Return the hash key for the pseudonyms that the admin API shows for pods that the caller may not see.

        It cannot decrypt anything.
        """
        return self._keyring.stand_in_key()


def wrapping_root_key_id(wrapped: bytes) -> str | None:
    """Return the ID of the root key that wraps a stored data key, or None if the data key is retired."""
    return None if is_retired(wrapped) else wrapped_by(wrapped)
