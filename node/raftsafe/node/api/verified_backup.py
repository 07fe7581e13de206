"""Records the newest verified backup of this store.

The record is a secret, so that every node has it.

A node writes the record after it has decrypted the whole backup itself. It does not take a backup job's word for it.
"""

import json
from typing import Any, Final

from msgspec.structs import asdict

from raftsafe.model.api.answers_cluster import Contents, ProvenBackup
from raftsafe.model.api.requests import Nothing
from raftsafe.model.attributes import NONE
from raftsafe.model.basic import MAX_INT
from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.api import context
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.api.interfaces import Services
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.store import canary_requirement, commands
from raftsafe.node.store.commands import Origin
from raftsafe.node.store.records import Record

RECORD_NAME: Final = "raftsafe/proven-backup"
FIELD: Final = "value"
MAX_CLOCK_AHEAD_MS: Final = 3_600_000
"""How far in the future a backup's time may be. Without a limit, one wrong clock would hide all later backups."""


def newest(services: Services) -> ProvenBackup | None:
    """Return the newest verified backup of this store from the local copy, or None if there is no valid record."""
    record = services.store.get(RECORD_NAME)
    if record is None or record.deleted:
        return None
    try:
        fields = services.decryptor.open_value(record.name, record.generation, record.write_id, record.sealed)
        stored: Any = json.loads(fields[FIELD])
        if stored["store"] != services.key_metadata.store:
            return None  # restored from another store, whose backup lacks everything written since
        numbers = {key: int(stored[key]) for key in ProvenBackup.__struct_fields__}
    except ValueError, OverflowError, KeyError, TypeError, RecursionError, NotAuthentic, Retry:
        return None  # a user has overwritten the record
    in_range = all(0 <= count <= MAX_INT for count in numbers.values())
    return (
        ProvenBackup(**numbers)
        if in_range and numbers["made_ms"] <= services.clock.wall_ms() + MAX_CLOCK_AHEAD_MS
        else None
    )


async def record(api: AdminApi, call: Call[bytes, Nothing], contents: Contents) -> str | None:
    """Record a verified backup, unless a newer one is recorded.

    Returns None on success. Otherwise returns the error code, for example for no quorum or a full store, or "conflict"
    for another store's backup.
    """
    services = api.services
    ctx = context.current()
    if contents.store != services.key_metadata.store:
        return "conflict"
    ctx.deadline = services.clock.now() + services.deadline  # the first deadline may have passed during the upload

    def build_command(origin: Origin) -> commands.Command | None:
        """Build the put of the new record, or return None if the recorded backup is at least as new."""
        recorded = newest(services)
        if recorded is not None and recorded.made_ms >= contents.made_ms:
            return None
        size = call.request.content.total_bytes
        now = services.clock.wall_ms()
        proven = ProvenBackup(made_ms=contents.made_ms, proved_ms=now, bytes=size, secrets=contents.secrets)
        text = json.dumps(asdict(proven) | {"store": contents.store})
        ctx.name = RECORD_NAME
        stored = services.store.get(RECORD_NAME)
        put = api.sealed_put(
            origin,
            RECORD_NAME,
            {FIELD: text.encode()},
            grants=None,
            if_version=_current_version(stored),
            attributes=NONE,
            canary=False,
        )
        return canary_requirement.built_from(stored, put)

    try:
        result = await api.retry_on_conflict(call, build_command)
    except (Rejected, Retry) as error:
        result = {"ok": False, "code": error.code}
    if result is None or not result["ok"]:
        # Nothing was written, so the audit line must not name the record.
        ctx.name = None
        return "unavailable" if result is None else str(result["code"])
    # The index is 0 if nothing had to be written.
    ctx.version = result.get("version")
    ctx.index = result["index"] or None
    return None


def _current_version(record: Record | None) -> int:
    """Return the `if_version` that matches the record: 0 if it is missing or deleted."""
    return 0 if record is None or record.deleted else record.version
