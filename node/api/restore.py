"""Puts back what a backup holds, by the ordinary commands of the log: so grants, limits and delivery go by their rules.

What the store has already is left alone, unless it is to be replaced. Each secret comes back by one command, so a
restore that broke off is finished by the next one. After a whole one comes the inheritance (node/crypto/keyring.py):
from then on pods lose what is in neither the backup nor the store.
"""

from __future__ import annotations

import asyncio
import dataclasses
import functools
from collections.abc import Callable
from typing import Any, Final

import msgpack
from aiohttp import web

from node.api import bodies, context, problems
from node.api.admin_api import AdminApi
from node.api.audit import AdminAudit
from node.api.backup import reading, received
from node.backup.header import RECOVERY_KEY, Header
from node.backup.reader import Proof, Reader
from node.crypto.primitives import NotAuthentic
from node.errors import Rejected, Retry
from node.store import commands
from node.store.command_bytes import encode
from node.store.commands import Origin
from node.store.records import Record
from sidecar.wire import names

AT_ONCE: Final = 64
"""Commands under way: enough to share the syncs of the disks, and a fraction of what the leader takes."""
PATIENCE: Final = 30.0
"""Seconds for one command. A new leader takes writes within one, a node that was restarted within some ten."""
NAMED: Final = 1000
"""Names in the answer."""
PLACE: Final = ("raftsafe/backup", "key")
"""What the key of a backup is sealed for when `safe` hands it over: `safe seal` makes no such secret by mistake, and a
node opens it here only."""


CHANGED: Final = ("conflict", "deleted", "not_found")
"""What the store says of a secret that was changed meanwhile."""
COMPARED: Final = ("grants", "fields", "not_before_ms", "expires_ms")
MAX_ONLY: Final = 4096
"""Characters of the names of a part. A request's first line may have 8190, and a comma takes three."""
OWN: Final = RECOVERY_KEY.partition("/")[0] + "/"
"""Namespace of the secrets about the store itself, such as the recovery key. They are put back if they are gone, and
never replaced or deleted: an older key may be one that was stolen."""


@dataclasses.dataclass(frozen=True, slots=True)
class Part:
    """Secrets and whole namespaces; everything if there are neither."""

    names: frozenset[str]
    namespaces: frozenset[str]

    @classmethod
    def parse(cls, text: str | None) -> Part:
        """From `shop/db,payments/*`. Raises Rejected invalid."""
        words = frozenset(text.split(",")) if text is not None else frozenset()
        spaces = frozenset(word.removesuffix("/*") for word in words if word.endswith("/*"))
        single = frozenset(word for word in words if not word.endswith("/*"))
        if not all(map(names.is_secret, single)) or not all(map(names.is_namespace, spaces)):
            raise Rejected("only has a name that is not well-formed", hint="write for example shop/db,payments/*")
        return cls(single, spaces)

    @property
    def everything(self) -> bool:
        return not (self.names or self.namespaces)

    def has(self, name: str) -> bool:
        return self.everything or name in self.names or name.partition("/")[0] in self.namespaces


async def restore(api: AdminApi, request: web.Request) -> web.Response:
    query = bodies.query(request, "key", "dry_run", "only", "replace", "as_of", longest=MAX_ONLY)
    dry, replace = bodies.query_flag(query, "dry_run"), bodies.query_flag(query, "replace")
    part, as_of = Part.parse(query.get("only")), bodies.query_integer(query, "as_of", 0, bodies.MAX_INT)
    async with reading(api, request):
        await api.consistent({})
        reader = Reader(lambda header: _key(api, header, query.get("key")))
        as_of = api.services.store.index if as_of is None else as_of
        proof, work = Proof(reader), Restore(api, reader, part, as_of if replace else -1)
        async for records in received(request, reader):
            proof.add(records)
            work.look(records)
            await work.put_back(dry=dry)
        found = proof.view()
        await work.look_for_others()
        await work.put_back(dry=dry)
        if part.everything and not dry:
            await work.inherit()
        return web.json_response({**found, "dry_run": dry, "as_of": as_of, **work.view()})


def _key(api: AdminApi, header: Header, handed: str | None) -> bytes:
    """The backup's key, by the root key, or as somebody with the recovery key has sealed it to this store."""
    if handed is None:
        return api.services.backup_keys.unwrap(header)
    try:
        return api.services.sealing.open(*PLACE, handed)
    except NotAuthentic:
        pass
    raise Rejected("the key of the backup was not sealed to this store", hint="begin again: `safe backup restore`")


class Restore:
    """look() at records and put_back() those that are due. Once the backup has been read to its end look_for_others(),
    which it has not; and once all is as it should be, inherit(). `as_of`: what the store has changed since that index
    stays as it is; -1 if nothing is to be replaced."""

    def __init__(self, api: AdminApi, reader: Reader, part: Part, as_of: int) -> None:
        self._api, self._reader = api, reader
        self._part, self._as_of = part, as_of
        self._due: list[Callable[[], commands.Command]] = []  # a value is sealed when its turn comes
        self._in_backup: set[str] = set()
        self._names: dict[str, list[str]] = {"restored": [], "replaced": [], "removed": [], "kept": []}
        self._same = 0

    def look(self, records: list[Record]) -> None:
        """What was deleted when the backup was taken counts as not in it."""
        for record in records:
            if record.deleted or not self._part.has(record.name):
                continue
            self._in_backup.add(record.name)
            there = self._api.services.store.get(record.name)
            # Of a secret of which a version was being tried, what everybody had.
            back = record if record.trying is None else record.former()
            if there is not None and (
                self._is_same(back, there) or (back is not record and self._is_same(record, there))
            ):
                self._same += 1
            elif there is None or self._may_go(there) or (there.deleted and record.name in self._part.names):
                version = 0 if there is None or there.deleted else there.version
                self._names["replaced" if version else "restored"].append(record.name)
                self._due.append(functools.partial(self._put, back, version))
            else:
                self._names["kept"].append(record.name)

    async def look_for_others(self) -> None:
        """What the store has and the backup has not. Raises Rejected for a name that was asked for and is nowhere."""
        after, store, known = "", self._api.services.store, set(self._in_backup)
        while self._as_of >= 0 and (page := store.list(after=after, limit=bodies.MAX_PAGE)):
            for record in page:
                known.add(record.name)
                asked = self._part.has(record.name) and record.name not in self._in_backup
                if asked and not record.deleted and self._may_go(record):
                    self._names["removed"].append(record.name)
                    self._due.append(functools.partial(self._delete, record))
            after = page[-1].name
            await asyncio.sleep(0)
        self._refuse_unknown(known)

    def _refuse_unknown(self, known: set[str]) -> None:
        spaces = {name.partition("/")[0] for name in known}
        missing = [f"secret {name}" for name in sorted(self._part.names - known)]
        missing += [f"secret in the namespace {space}" for space in sorted(self._part.namespaces - spaces)]
        if missing:
            hint = "`safe backup verify FILE` shows which namespaces it has"
            raise Rejected(f"the backup has no {missing[0]}", code="not_found", hint=hint)

    def _may_go(self, there: Record) -> bool:
        return there.index <= self._as_of and not there.name.startswith(OWN)

    def view(self) -> dict[str, Any]:
        counts = {what: len(each) for what, each in self._names.items()}
        return {"same": self._same, **counts, **{f"{what}_names": each[:NAMED] for what, each in self._names.items()}}

    async def put_back(self, *, dry: bool) -> None:
        """Raises Retry, and Rejected if the store refuses one: those before it are done."""
        while self._due:
            some, self._due = self._due[:AT_ONCE], self._due[AT_ONCE:]
            if dry:
                continue
            began = self._api.services.clock.now()
            results = await asyncio.gather(*(self._propose(command()) for command in some))
            self._noted(results, began)
            for result in results:
                if result.get("code") not in CHANGED:  # somebody was faster, and what is there stays
                    _accepted(result)

    def _noted(self, results: list[dict[str, Any]], began: float) -> None:
        """A line in the audit log for each; those of a whole store at once would hold up the loop."""
        done = tuple((result["name"], result["version"]) for result in results if result["ok"])
        if done:
            at, clock = context.current(), self._api.services.clock
            at.several = done
            AdminAudit(self._api.services.settings.name, clock).write(at, int((clock.now() - began) * 1000), 200, "ok")
            at.several = ()

    async def inherit(self) -> None:
        """Makes this the heir of the store that the backup is of, if it is not that one, nor its heir already."""
        for generation, wrapped in self._api.services.keyring.inheritance(self._reader.keyring).items():
            _accepted(await self._propose(commands.AddKey(**self._origin(), generation=generation, wrapped=wrapped)))

    def _is_same(self, record: Record, there: Record) -> bool:
        if there.deleted or any(getattr(there, each) != getattr(record, each) for each in COMPARED):
            return False
        opened = self._api.services.keyring.open_value(there.name, there.generation, there.write_id, there.sealed)
        return opened == self._reader.open(record.name, record.content())

    def _delete(self, record: Record) -> commands.Delete:
        return commands.Delete(**self._origin(), name=record.name, if_version=record.version)

    def _put(self, record: Record, version: int) -> commands.Put:
        """With the time at which the value was written, for whoever asks how old it is."""
        return self._api.sealed_put(
            {**self._origin(), "t": record.written_ms},
            record.name,
            self._reader.open(record.name, record.content()),
            grants=record.grants,
            if_version=version,
            not_before_ms=record.not_before_ms,
            expires_ms=record.expires_ms,
            canary=False,
        )

    def _origin(self) -> Origin:
        clock, subject = self._api.services.clock, context.current().subject
        assert subject is not None
        return commands.new_origin(clock, subject)

    async def _propose(self, command: commands.Command) -> dict[str, Any]:
        """The store's answer. A repeat has the same id, so it is applied once. Raises Retry after a while."""
        services, at = self._api.services, context.current()
        at.proposed = True
        data = encode(command, services.store.level)
        until = services.clock.now() + PATIENCE
        while True:
            try:
                result: dict[str, Any] = msgpack.unpackb(await services.raft.propose(data, services.deadline))
                return result
            except Retry as error:
                if services.clock.now() > until:
                    raise error.unsure() from None  # whatever this try did: others came before it
                await asyncio.sleep(min(error.after, 1.0))


def _accepted(result: dict[str, Any]) -> None:
    """Raises what the store has refused."""
    if not result["ok"]:
        raise problems.from_result(result["code"], result["message"], result["hint"])
