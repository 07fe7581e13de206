"""Tracks when the certificates and validity windows of all secrets end.

The dates come from the stored values, so they also cover what an earlier release stored and what a restore brings back.
They are kept in memory only. Each version is decrypted once after the node starts, and never on the path of a write.

A *write ID* identifies one encrypted version. The *released* version is the one outside a canary.

A chain expires with its first certificate, or with an issuer on its longest-lasting path to a root, through any field.
A trust store expires with its last certificate. The dates are shown to anyone who may get or list secrets.

model/api/expiry.py decides when an end is near. The lifetime of a window begins at its not-before time, or else when
the current version was written.
"""

import asyncio
from collections.abc import Iterator
from typing import Final

from raftsafe.model.api import expiry
from raftsafe.model.api.answers import Expiry
from raftsafe.node.certificates import contents, pairs
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store

REFRESH_SECONDS: Final = 30.0
MIN_CERTIFICATE_BYTES: Final = 256
"""A secret whose encrypted fields are smaller holds no certificate, and is not decrypted."""
RECORDS_PER_TURN: Final = 256
"""Secrets that a refresh visits before other tasks get the event loop."""


class ExpiryIndex:
    """Caches when the certificates and the validity window of each secret end."""

    def __init__(self, store: Store, decryptor: Decryptor) -> None:
        self._store = store
        self._decryptor = decryptor
        self._certificates: dict[bytes, tuple[Expiry, ...]] = {}  # by write ID
        self._by_secret: dict[str, tuple[Expiry, ...]] = {}  # only secrets that have something that ends
        self._refreshed_index = 0
        """The store's log index at the last complete refresh."""
        self._refreshing = asyncio.Lock()

    async def run(self) -> None:
        """Keep the metrics current, until the task is cancelled."""
        while True:
            await asyncio.sleep(REFRESH_SECONDS)
            await self.refresh()

    async def refresh(self) -> None:
        """Catch up with the store. If this is cancelled, the next call does not decrypt the same versions again."""
        async with self._refreshing:
            index = self._store.index
            if index == self._refreshed_index:
                return
            by_secret = {}
            certificates_to_keep = {}
            after = ""
            while page := self._store.list(after=after, limit=RECORDS_PER_TURN):
                for record in filter(_may_end, page):
                    released = record.released()
                    if released.version and not released.deleted and (expiries := await self._expiries(released)):
                        by_secret[record.name] = expiries
                    # Keep only the newest and the released version in the cache.
                    for write_id in {record.write_id, released.write_id} & self._certificates.keys():
                        certificates_to_keep[write_id] = self._certificates[write_id]
                after = page[-1].name
                await asyncio.sleep(0)
            self._by_secret = by_secret
            self._certificates = certificates_to_keep
            self._refreshed_index = index

    def due(self, now_ms: int) -> Iterator[tuple[str, tuple[Expiry, ...]]]:
        """Yield each secret of which something has ended or ends soon, as of the last refresh.

        This goes by the version that applications have: a renewal counts once it has passed its canary."""
        for name, expiries in self._by_secret.items():
            if due := tuple(entry for entry in expiries if expiry.state(entry, now_ms) != "valid"):
                yield name, due

    async def certificates(self, record: Record) -> tuple[Expiry, ...]:
        """Return when each field with certificates ends, in the newest version of `record`."""
        if len(record.sealed) < MIN_CERTIFICATE_BYTES:
            return ()
        if (known := self._certificates.get(record.write_id)) is not None:
            return known
        try:
            fields = self._decryptor.open_value(record.name, record.generation, record.write_id, record.sealed)
        except NotAuthentic:  # this node does not have the data key yet
            return ()
        expiries = self._certificates[record.write_id] = tuple(
            Expiry(field=field, starts_ms=certificate.not_before_ms, ends_ms=certificate.not_after_ms)
            for field, certificate in pairs.limiting_certificates(await contents.read(fields)).items()
        )
        await asyncio.sleep(0)
        return expiries

    async def _expiries(self, record: Record) -> tuple[Expiry, ...]:
        """Return the ends of the certificates in a version, and that of its validity window, which has no field
        name.
        """
        start_ms, end_ms = record.attributes.window
        window = () if end_ms is None else (Expiry(field="", starts_ms=start_ms or record.written_ms, ends_ms=end_ms),)
        return (*await self.certificates(record), *window)


def _may_end(record: Record) -> bool:
    """Return False for a secret that certainly has nothing that expires, without decrypting it.

    Only the newest version is examined. So a secret of which some pods get an older version (`differs_by_pod`) always
    counts.
    """
    is_large = len(record.sealed) >= MIN_CERTIFICATE_BYTES
    return not record.deleted and (is_large or record.differs_by_pod or record.attributes.end_ms is not None)
