"""Re-encrypts stored values with the newest data key. The leader does this through the log, in small batches.

No progress is stored: the remaining work is whatever is still encrypted with an older key. Clients notice nothing,
because versions and indexes do not change.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from typing import Final

from raftsafe.node.base.clock import Clock
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.crypto.encryptor import WRITE_ID_BYTES, Encryptor
from raftsafe.node.crypto.key_metadata import KeyMetadata
from raftsafe.node.store import commands
from raftsafe.node.store.records import Record, Version
from raftsafe.node.store.store import Store

MAX_BATCH_VALUES: Final = 64
"""The number of values that completes a batch."""
MAX_BATCH_BYTES: Final = 512 << 10
"""The size that completes a batch. Its last value can exceed it, and a command has room for 3 MiB."""
SLEEP_PER_WORK_SECOND: Final = 3.0
"""Seconds to sleep per second of work, so that writers and sidecars take priority."""
RECORDS_PER_YIELD: Final = 2048
"""Records to scan before yielding to the event loop, which takes a few milliseconds."""
RECORDS_PER_PAGE: Final = 512


ReencryptedValue = tuple[str, int, bytes, bytes, bytes]
"""One entry of commands.Reseal: name, version, old write ID, new write ID and new ciphertext."""
Propose = Callable[[commands.Command], Awaitable[object]]


class Resealer:
    """Finds and re-encrypts values that use an older data key. `origin` returns a new origin for each command."""

    def __init__(
        self,
        store: Store,
        data_keys: KeyMetadata,
        encryptor: Encryptor,
        decryptor: Decryptor,
        clock: Clock,
        propose: Propose,
        origin: Callable[[], commands.Origin],
    ) -> None:
        self._store = store
        self._clock = clock
        self._data_keys = data_keys
        self._encryptor = encryptor
        self._decryptor = decryptor
        self._propose = propose
        self._origin = origin

    async def count_remaining(self) -> int:
        """Count the values that are encrypted with an older data key."""
        count = 0
        for scanned, record in enumerate(self._records(), start=1):
            count += sum(1 for _ in self._outdated_versions(record))
            if scanned % RECORDS_PER_YIELD == 0:
                await asyncio.sleep(0)
        return count

    async def run(self, should_continue: Callable[[], bool]) -> bool:
        """Re-encrypt all values with the newest data key. Return True if this call sent batches and reached the end.

        It stops early if `should_continue` returns False, or if an even newer key appears. Raises Retry, and
        NotAuthentic for a value that cannot be decrypted; that value and its data key are kept.
        """
        has_sent_batch = False
        newest = self._data_keys.generation
        batch_started = self._clock.now()
        batch: list[ReencryptedValue] = []
        for scanned, record in enumerate(self._records(), start=1):
            for content in self._outdated_versions(record):
                generation, value = self._reencrypt(record.name, content)
                if generation != newest:
                    return False  # An even newer data key has appeared, so the next run starts over.
                batch.append(value)
                if len(batch) >= MAX_BATCH_VALUES or sum(len(sealed) for *_, sealed in batch) >= MAX_BATCH_BYTES:
                    await self._propose_batch(newest, batch)
                    await asyncio.sleep((self._clock.now() - batch_started) * SLEEP_PER_WORK_SECOND)
                    batch = []
                    batch_started = self._clock.now()
                    has_sent_batch = True
                    if not should_continue():
                        return False
            if scanned % RECORDS_PER_YIELD == 0:
                await asyncio.sleep(0)
        if batch:
            await self._propose_batch(newest, batch)
        return has_sent_batch or bool(batch)

    def _records(self) -> Iterator[Record]:
        """Yield all records. They are read in pages, so the store may change during the iteration."""
        after = ""
        while page := self._store.list(after=after, limit=RECORDS_PER_PAGE):
            yield from page
            after = page[-1].name

    def _outdated_versions(self, record: Record) -> Iterator[Version]:
        """Yield the versions of a secret that are encrypted with an older data key."""
        newest = self._data_keys.generation
        if record.generation != newest or any(old.generation != newest for old in record.history):
            yield from (version for version in (*record.history, record.content()) if version.generation != newest)

    def _reencrypt(self, name: str, content: Version) -> tuple[int, ReencryptedValue]:
        """Re-encrypt one version, and return the generation of the key used and the entry for the command."""
        fields = self._decryptor.open_value(name, content.generation, content.write_id, content.sealed)
        write_id = self._clock.token(WRITE_ID_BYTES)
        generation, sealed = self._encryptor.seal_value(name, write_id, fields)
        return generation, (name, content.version, content.write_id, write_id, sealed)

    async def _propose_batch(self, generation: int, values: list[ReencryptedValue]) -> None:
        await self._propose(commands.Reseal(generation=generation, values=tuple(values), **self._origin()))
