"""Gathers the values from which login_risks.py decides. The result is only shown, and never stored."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from raftsafe.model.api.answers import LoginRisks
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.rotations import login_risks
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store

_REFRESH_SECONDS: Final = 300.0


class LoginWatch:
    """Finds the logins that rotations will break: for a request, and periodically for the leader's metric."""

    def __init__(self, store: Store, decryptor: Decryptor) -> None:
        self._store = store
        self._decryptor = decryptor
        self._examining = asyncio.Lock()
        """Lets other tasks run between any two secrets."""
        self.at_risk: set[str] = set()
        """On the leader, the secrets with a login at risk at the last refresh."""

    async def run(self, is_leader: Callable[[], bool]) -> None:
        """Keep `at_risk` current, until the task is cancelled."""
        while True:
            await asyncio.sleep(_REFRESH_SECONDS)
            if is_leader():
                await self.refresh()
            else:
                self.at_risk = set()

    async def refresh(self) -> None:
        """Update `at_risk`. A secret that cannot be checked keeps its last result."""
        found = await self.find(self._store.with_applier())
        self.at_risk = {
            name for name, risks in found.items() if risks.suspected_fields or (risks.error and name in self.at_risk)
        }

    async def find(self, records: Sequence[Record], *, compares: bool = False) -> dict[str, LoginRisks]:
        """Return the risks of each secret whose rotation ends logins. `compares` is for callers who may read values."""
        rotating = list(filter(login_risks.ends_logins, records))
        found = await asyncio.gather(*(self._find_one(record, compares) for record in rotating))
        return {record.name: risks for record, risks in zip(rotating, found, strict=True)}

    async def _find_one(self, record: Record, compares: bool) -> LoginRisks:
        async with self._examining:
            await asyncio.sleep(0)
            try:
                values = self._decryptor.open_value(record.name, record.generation, record.write_id, record.sealed)
            except NotAuthentic:
                return LoginRisks(error="its value cannot be decrypted")
            suspected = login_risks.suspected_fields(record, values)
            older = self._open_history(record) if suspected else ()
            fields = login_risks.embedding_fields(record, values, older) if compares else None
            return LoginRisks(fields=fields, suspected_fields=suspected)

    def _open_history(self, record: Record) -> Iterator[Mapping[str, bytes]]:
        """Yield the values of the older versions that can be decrypted."""
        for old in record.history:
            with contextlib.suppress(NotAuthentic):
                yield self._decryptor.open_value(record.name, old.generation, old.write_id, old.sealed)
