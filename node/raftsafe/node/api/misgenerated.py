"""Finds stored values that a release before 0.4.0 generated wrongly from a negated set such as `[^abc]`, for `safe
doctor`.

Anyone who can change a pattern could use the result to guess a value piece by piece. So, like every comparison of
values, this is only for callers who may read them.
"""

import asyncio
from collections.abc import Sequence

from msgspec.structs import replace

from raftsafe.model import patterns
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Secret
from raftsafe.node.api import auth, verdicts
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.store.records import Record


async def annotate(api: AdminApi, records: Sequence[Record], secrets: Sequence[Secret]) -> tuple[Secret, ...]:
    """Return `secrets`, the metadata of `records`, with `misgenerated` set where it applies and the caller may know."""
    result = []
    for record, secret in zip(records, secrets, strict=True):
        fields = None
        if any(map(patterns.has_negated_set, secret.patterns.values())) and await _may_read(api, record.name):
            fields = verdicts.misgenerated_fields(api, record)
            await asyncio.sleep(0)
        result.append(secret if fields is None else replace(secret, misgenerated=fields))
    return tuple(result)


async def _may_read(api: AdminApi, name: str) -> bool:
    """Return whether the caller may read the values of the secret's whole namespace."""
    return await auth.has_optional_permission(
        api.services, replace(routes.GET_VALUE, scope="namespace"), name.partition("/")[0]
    )
