"""Holds the data keys, and encrypts and decrypts secret values with them.

Values are encrypted before they enter Raft, so the log, the snapshots and the in-memory map hold only ciphertext. The
replicated state stores each data key under a number, its *generation*, wrapped by the root key and optionally followed
by its creation time. A value decrypts only with the name, write ID and generation that it was encrypted with.

A *store ID* is derived from each data key, and the one of the lowest generation identifies the store. *Retiring* a key
replaces it with its store ID. Generation 0 encrypts no values: it is added to give the store a new ID.

Each write derives its own key from the data key and a random 128-bit write ID, and uses a random nonce. Two writes
share a key and a nonce only if 224 random bits match, so the number of writes never forces a key rotation.

Older storage levels have neither creation times nor retired keys.
"""

import os
from collections.abc import Callable, Iterator, Mapping
from typing import Final

import msgspec

from raftsafe.model.errors import Retry
from raftsafe.node.crypto.primitives import KEY_BYTES, NONCE_BYTES, Aead, Derivation, NotAuthentic, derive
from raftsafe.node.crypto.rootkey import WRAPPED_KEY_BYTES, RootKey, wrapped_by

STORE_ID_BYTES: Final = 16


def is_retired(wrapped: bytes) -> bool:
    """Return whether a stored data key has been replaced by its store ID."""
    return len(wrapped) == STORE_ID_BYTES


def _encode_date(made_ms: int) -> bytes:
    """Encode the creation time that follows a wrapped key. An unknown time (0) is left out."""
    return made_ms.to_bytes(8, "big") if made_ms else b""


class Keyring:
    """All data keys of one store. Most callers get only KeyMetadata, Encryptor, Decryptor or KeyTransfer."""

    def __init__(self, root: RootKey, cluster: str, key_date_ms: Callable[[], int] = lambda: 0) -> None:
        self._root = root
        self._cluster = cluster
        self._key_date_ms = key_date_ms
        """Returns the creation time for a new key in ms, or 0 if the storage level has no dates and no retired keys."""
        self._wrapped: dict[int, bytes] = {}
        """Every data key in its stored form, including retired ones, by generation."""
        self._keys: dict[int, bytes] = {}
        """The unwrapped keys that are not retired, by generation."""
        self._derivations: dict[int, Derivation] = {}
        """Derives the key of each write, for the same generations as `_keys`."""
        self._generation_by_store_id: dict[str, int] = {}
        self._store = ""
        """The store ID of the lowest generation, or "" until there is a data key."""

    @property
    def generation(self) -> int:
        """The generation of the newest data key, or 0 if there is none yet."""
        return max(self._keys, default=0)

    @property
    def generations(self) -> int:
        """The number of data keys, including retired ones."""
        return len(self._wrapped)

    @property
    def retired(self) -> int:
        """The number of retired data keys."""
        return len(self._wrapped) - len(self._keys)

    @property
    def store(self) -> str:
        """The store's ID as 32 hexadecimal digits, or "" until there is a data key.

        It is derived from the data key with the lowest generation, which is created once and replicated. So it lasts
        exactly as long as the history that versions and log indexes refer to. It reveals nothing about the key, and
        survives its retirement. The first key has generation 1. A restore adds generation 0, which starts a new
        history.
        """
        return self._store

    def inherits(self, store: str) -> bool:
        """Return whether `store` is the ID of this store, or of one that it was restored from.

        A restore copies the other store's data keys, so that store's ID is among those of this keyring.
        """
        return store in self._generation_by_store_id

    def keys_to_inherit(self, other: Keyring) -> dict[int, bytes]:
        """Return the wrapped data keys to add, in order, after all secrets of another store have been restored.

        First come the other store's keys, with their creation times. Then comes a new key for future values, which the
        backup does not contain, and last generation 0, which gives this store a new ID. The result is empty for a
        backup of this store, and when the keys have been added before.
        """
        if self.store == other.store:
            return {}
        added: dict[int, bytes] = {}
        # The other store's keys get the next free generations of this one.
        first_free = max(self._wrapped, default=0) + 1
        for generation, (key, made_ms) in enumerate(self._keys_only_in(other), first_free):
            added[generation] = self._wrap(self._root, generation, key) + _encode_date(made_ms)
        if added:
            newest = max(added) + 1
            added[newest] = self.new_key(newest)
        if 0 not in self._wrapped:
            added[0] = self.new_key(0)
        return added

    def _keys_only_in(self, other: Keyring) -> Iterator[tuple[bytes, int]]:
        """Yield each data key of `other` that this keyring lacks, oldest first, with its creation time in ms.

        A retired key is yielded as its store ID. The time is 0 if it is unknown, or if this store cannot record it.
        """
        level_has_dates = self._key_date_ms() != 0
        made_ms_by_generation = other.live() if level_has_dates else {}
        generations = other._generation_by_store_id
        for store_id in sorted(generations, key=generations.__getitem__):
            if self.inherits(store_id):  # each data key has its own store ID, so this keyring has that key
                continue
            generation = generations[store_id]
            key_or_store_id = other._keys.get(generation, bytes.fromhex(store_id))
            yield key_or_store_id, made_ms_by_generation.get(generation, 0)

    def keys_after_recovery(self) -> dict[int, bytes]:
        """Return all wrapped data keys for a store that is recovered from an older state of this one.

        A new generation 0 gives that store a new ID. An existing generation 0 moves to the end, so that sidecars that
        know its ID still recognize the store. It can move because it encrypts no values. It is also retired if the
        storage level allows that, since the highest generation would otherwise become the key in use.
        """
        keys = dict(self._wrapped)
        if not keys:
            return {}
        if 0 in keys:
            new_generation = max(keys) + 1
            key = self._keys.get(0, keys[0])
            keys[new_generation] = (
                self._store_id_of(key)
                # Retire the key if it is still live and the storage level has retired keys.
                if 0 in self._keys and self._key_date_ms()
                else self._wrap(self._root, new_generation, key)
            )
        return keys | {0: self.new_key(0)}

    def _wrap_aad(self, generation: int) -> bytes:
        """Return the authenticated data that binds a wrapped data key to its cluster and generation."""
        return f"data key\0{self._cluster}\0{generation}".encode()

    def has_loaded(self, keys: Mapping[int, bytes]) -> bool:
        """Return whether this keyring has loaded exactly these stored keys."""
        return self._wrapped == keys

    def absorb(self, keys: Mapping[int, bytes]) -> None:
        """Load the data keys from the replicated state. Raises Fatal if the root key cannot unwrap one."""
        for generation, wrapped in keys.items():
            if self._wrapped.get(generation) != wrapped:
                self._load_key(generation, wrapped)
        self._store = min(self._generation_by_store_id, key=self._generation_by_store_id.__getitem__, default="")

    def try_absorb(self, keys: Mapping[int, bytes]) -> bool:
        """Load the data keys if their root keys are all available, and return whether they were loaded.

        While the log is replayed, a data key may still be wrapped by a root key that has since been retired. A later
        entry rewraps it with the current root key.
        """
        if any(not is_retired(wrapped) and wrapped_by(wrapped) not in self._root.ids for wrapped in keys.values()):
            return False
        self.absorb(keys)
        return True

    def _load_key(self, generation: int, wrapped: bytes) -> None:
        """Load one stored data key, or forget the key if it is retired."""
        if is_retired(wrapped):
            self._keys.pop(generation, None)
            self._derivations.pop(generation, None)
            self._generation_by_store_id[wrapped.hex()] = generation
        else:
            key = self._root.unwrap(wrapped[:WRAPPED_KEY_BYTES], self._wrap_aad(generation))
            if self._keys.setdefault(generation, key) != key:
                return  # Keep the loaded key: the values that it encrypted would become unreadable.
            self._derivations[generation] = Derivation(key, b"value")
            self._generation_by_store_id[self._store_id_of(key).hex()] = generation
        self._wrapped[generation] = wrapped

    def _store_id_of(self, key: bytes) -> bytes:
        return derive(key, b"store identity", self._cluster.encode())[:STORE_ID_BYTES]

    def new_key(self, generation: int) -> bytes:
        """Return a new random data key in its stored form. It is not used until it is replicated and passed to
        `absorb`.
        """
        return self._wrap(self._root, generation, os.urandom(KEY_BYTES)) + _encode_date(self._key_date_ms())

    def _wrap(self, root: RootKey, generation: int, key: bytes) -> bytes:
        """Wrap a data key. If `key` is the store ID of a retired key, return it unchanged."""
        return root.wrap(key, self._wrap_aad(generation)) if len(key) == KEY_BYTES else key

    def wrapped_by(self, root: RootKey) -> dict[int, bytes]:
        """Return all data keys wrapped by another root key, such as the key of a backup."""
        return {generation: self._rewrapped(root, generation) for generation in self._wrapped}

    def _rewrapped(self, root: RootKey, generation: int) -> bytes:
        """Return the stored form of a data key, wrapped by `root` and with its creation time kept."""
        wrapped = self._wrapped[generation]
        if is_retired(wrapped):
            return wrapped
        return self._wrap(root, generation, self._keys[generation]) + wrapped[WRAPPED_KEY_BYTES:]

    # Key rotation.
    def outdated(self) -> dict[int, tuple[bytes, bytes]]:
        """Return the present and the rewrapped form of each data key that an older root key wraps, by generation."""
        return {
            generation: (wrapped, self._rewrapped(self._root, generation))
            for generation, wrapped in self._wrapped.items()
            if not is_retired(wrapped) and wrapped_by(wrapped) != self._root.id
        }

    def retirement(self, generation: int) -> tuple[bytes, bytes]:
        """Return the stored form of a data key, and the store ID that replaces it when it is retired."""
        return self._wrapped[generation], self._store_id_of(self._keys[generation])

    def live(self) -> dict[int, int]:
        """Return the creation time in ms (0 if unknown) of each data key that is not retired, oldest generation
        first.
        """
        return {
            generation: int.from_bytes(self._wrapped[generation][WRAPPED_KEY_BYTES:], "big")
            for generation in sorted(self._keys)
        }

    def stand_in_key(self) -> bytes:
        """Return the hash key for the pseudonyms that the admin API shows for pods that the caller may not see.

        It is the same on every up-to-date node, and decrypts nothing. Until there is a data key, it is derived from
        `request_key`, which all nodes share too.
        """
        return derive(self._keys.get(self.generation) or self._root.request_key, b"stand-ins")

    def _write_cipher(self, generation: int, write_id: bytes) -> Aead:
        """Return the cipher of one write, with a key derived from the data key and the write ID."""
        return Aead(self._derivations[generation].derive(write_id))

    def _value_aad(self, name: str, generation: int, write_id: bytes) -> bytes:
        """Return the authenticated data that binds a value to its cluster, secret, generation and write."""
        return f"value\0{self._cluster}\0{name}\0{generation}\0".encode() + write_id

    def seal_value(self, name: str, write_id: bytes, fields: Mapping[str, bytes]) -> tuple[int, bytes]:
        """Encrypt all fields of a secret together, and return the data key's generation and the ciphertext.

        Raises Retry while this node has no data key.
        """
        generation = self.generation
        if not generation:
            raise Retry(
                "this node has no data key yet", code="unavailable", hint="the first leader creates one; try again"
            )
        nonce = os.urandom(NONCE_BYTES)
        plain = msgspec.msgpack.encode(dict(sorted(fields.items())))
        sealed = self._write_cipher(generation, write_id).seal(
            nonce, plain, self._value_aad(name, generation, write_id)
        )
        return generation, nonce + sealed

    def open_value(self, name: str, generation: int, write_id: bytes, sealed: bytes) -> dict[str, bytes]:
        """Decrypt the fields of a secret.

        Raises NotAuthentic if this node lacks the data key, or if any argument differs from what was encrypted.
        """
        if generation not in self._keys:
            raise NotAuthentic(f"data key generation {generation} is unknown on this node")
        aead = self._write_cipher(generation, write_id)
        plain = aead.open(sealed[:NONCE_BYTES], sealed[NONCE_BYTES:], self._value_aad(name, generation, write_id))
        fields: dict[str, bytes] = msgspec.msgpack.decode(plain)
        return fields

    def __repr__(self) -> str:
        return f"Keyring(generations={sorted(self._keys)})"
