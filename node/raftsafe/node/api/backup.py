"""Streams a backup to the caller, or receives one and verifies it.

These requests have no overall deadline. They fail only if the transfer stalls.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Iterator
from typing import Final

from aiohttp import web
from msgspec.structs import asdict

from raftsafe.model.api.answers_cluster import DIVERGED, Backup
from raftsafe.model.api.queries import ReadQuery
from raftsafe.model.api.requests import Nothing
from raftsafe.model.api.routes import BACKUP_TYPE, STALE
from raftsafe.model.errors import Rejected, Retry, SafeError
from raftsafe.node.api import context, verified_backup
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.api.cluster import VERSION
from raftsafe.node.api.values import decrypt_version
from raftsafe.node.backup import header as head
from raftsafe.node.backup.header import Header
from raftsafe.node.backup.reader import BackupReader, BackupVerifier, encrypt_backup
from raftsafe.node.crypto.primitives import KEY_BYTES
from raftsafe.node.store.records import Record

STALL_TIMEOUT_SECONDS: Final = 30.0
"""A transfer that makes no progress for this long is aborted, because it keeps a snapshot of the store in memory."""
READ_CHUNK_BYTES: Final = 32 << 10
"""Holds about 170 small secrets."""
RECORDS_PER_YIELD: Final = 64
"""The records handled before yielding to the event loop. Decrypting one takes up to 0.1 ms."""


async def save(api: AdminApi, call: Call[Nothing, ReadQuery]) -> web.StreamResponse:
    """Stream a consistent snapshot that has every write acknowledged before the request.

    With consistency=local, it is this node's local copy, which needs no quorum.
    """
    request = call.request
    ctx = context.current()
    with api.limits.backup_slot():
        await api.prepare_read(call.query)
        if ctx.stale == "true" and not len(api.services.store):  # a new disk; another node may have the data
            hint = "start a node whose volume survived; `safe recover --dry-run` shows what each node has"
            raise Retry("this node is stale and has no data to back up", code="no_quorum", hint=hint)
        pieces = _capture_backup(api)
        headers = {"Content-Type": BACKUP_TYPE, "X-Request-Id": ctx.request_id, "Cache-Control": "no-store"}
        response = web.StreamResponse(headers=headers | ({STALE: ctx.stale} if ctx.stale else {}))
        response.force_close()
        await _with_stall_timeout(response.prepare(request))
        try:
            for data in pieces:
                await _with_stall_timeout(response.write(data))
                await asyncio.sleep(0)  # writing to a fast reader never yields to the event loop
            await _with_stall_timeout(response.write_eof())
        except Retry:
            if request.transport is not None:
                request.transport.abort()  # otherwise the error response would look like part of the backup
            raise
        return response


def _capture_backup(api: AdminApi) -> Iterator[bytes]:
    """Capture the store's current state, and return it as an encrypted backup in pieces.

    Raises Rejected if the store has no recovery key.
    """
    services = api.services
    clock = services.clock
    store = services.store
    key = clock.token(KEY_BYTES)
    header = Header(
        made_ms=clock.wall_ms(),
        cluster=services.settings.cluster,
        store=services.key_metadata.store,
        index=store.index,
        secrets=len(store),
        release=VERSION,
        wrapped=services.backup_keys.wrap(key),
        recovery={head.recovery_id(public): head.encrypt_for_recovery(key, public) for public in _recovery_keys(api)},
    ).encode()
    context.current().index = store.index
    return encrypt_backup(key, header, store.capture(services.key_transfer.export_keys(key)))


def _recovery_keys(api: AdminApi) -> list[bytes]:
    """Return the public recovery keys, one per field of their secret.

    Raises Rejected if there is none, because the backup could not be decrypted after losing the store. A diverged
    node cannot get a key, and its backup is for the running store, which needs none.
    """
    record = api.services.store.get(head.RECOVERY_KEY)
    if record is None or record.deleted:
        status = api.services.raft.status()
        if any((fault.node, fault.cause) == (status.name, DIVERGED) for fault in status.volume_faults):
            return []
        raise Rejected(
            "this store has no recovery key, so the backup could not be decrypted if the store were lost",
            code="conflict",
            hint="create one with `safe backup keygen FILE`, and keep the file outside the cluster",
        )
    return [head.public_key(text) for text in decrypt_version(api, record.name, record.content()).values()]


async def verify(api: AdminApi, call: Call[bytes, Nothing]) -> Backup:
    """Read the backup in the body, decrypt every value, and describe it. The store records it as verified."""
    async with receiving_backup(api, call.request):
        reader = BackupReader(api.services.backup_keys.unwrap)
        verifier = BackupVerifier(reader)
        async for records in receive_records(call.request, reader):
            verifier.add(records)
        contents = verifier.verified()
        error_code = await verified_backup.record(api, call, contents)
        return Backup(**asdict(contents), noted=error_code is None, not_noted=error_code or "")


async def receive_records(request: web.BaseRequest, reader: BackupReader) -> AsyncIterator[list[Record]]:
    """Yield the records of the backup in the request body, a few at a time. Raises Rejected or Retry."""
    while True:
        data = await _with_stall_timeout(request.content.read(READ_CHUNK_BYTES))
        records = reader.feed(data) if data else reader.finish()
        for start in range(0, len(records), RECORDS_PER_YIELD):
            await asyncio.sleep(0)
            yield records[start : start + RECORDS_PER_YIELD]
        if not data:
            return
        await asyncio.sleep(0)


@contextlib.asynccontextmanager
async def receiving_backup(api: AdminApi, request: web.BaseRequest) -> AsyncIterator[None]:
    """Hold a backup slot while the block reads the request body.

    On an error, drain the body first, because a client that is still sending would not see the response.
    """
    try:
        with api.limits.backup_slot():
            yield
    except SafeError:
        with contextlib.suppress(Retry):
            while await _with_stall_timeout(request.content.read(READ_CHUNK_BYTES)):
                pass
        raise


async def _with_stall_timeout[T](step: Awaitable[T]) -> T:
    """Await one read or write of a transfer. Raises Retry if the connection is lost or stalls."""
    try:
        async with asyncio.timeout(STALL_TIMEOUT_SECONDS):
            return await step
    except ConnectionError, TimeoutError, web.RequestPayloadError:
        pass
    raise Retry("the connection was lost during the backup", hint="start the backup again")
