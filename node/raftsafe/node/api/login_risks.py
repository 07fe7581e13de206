"""Adds the logins that a rotation will break to the metadata of secrets, as far as the caller may know them."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftsafe.model.api import routes
from raftsafe.model.api.answers import Secret
from raftsafe.node.api import auth
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.store.records import Record

_EXAMINED_BYTES_PER_UNIT: Final = 4 << 10


async def annotate(
    api: AdminApi, records: Sequence[Record], secrets: Sequence[Secret], namespace: str
) -> tuple[Secret, ...]:
    """Return `secrets`, the metadata of `records`, with their `risks`. `namespace` is theirs, or "" for any."""
    services = api.services
    records = [record for record in records if record.attributes.applier]
    if services.logins is None or not records:
        return tuple(secrets)
    api.limits.charge(sum(len(record.sealed) for record in records) // _EXAMINED_BYTES_PER_UNIT)
    may_read = await auth.has_optional_permission(services, replace(routes.GET_VALUE, scope="namespace"), namespace)
    found = await services.logins.find(records, compares=may_read)
    return tuple(replace(secret, risks=found[secret.name]) if secret.name in found else secret for secret in secrets)
