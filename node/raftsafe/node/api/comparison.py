"""Handles POST /v1/apply with `compare`: tells which of the declared fields have their stored value.

A preview can then name the fields that would change, without a value leaving the store. The answer confirms a guess, so
only a caller who may read a value gets it.
"""

import asyncio
import hmac
from collections.abc import Sequence

from msgspec import UNSET

from raftsafe.model.api import routes
from raftsafe.model.api.answers_changes import Applied, AppliedSecret
from raftsafe.model.api.requests import Declared
from raftsafe.node.api import auth, batch_rights
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.api.values import decrypt_version


async def compare(api: AdminApi, declared: Sequence[Declared], body_bytes: int) -> Applied:
    """Compare the plaintext fields of each declaration with the newest version. Raises Rejected or Retry."""
    # A stranger must not cause an access review for each secret, or use up the share of a namespace.
    await auth.require(api.services, routes.GET, declared[0].name)
    await api.admit_to_namespace(declared[0].name.partition("/")[0], body_bytes)
    readable = await batch_rights.readable(api.services, declared, [secret.name for secret in declared])
    await api.wait_until_current()
    results = []
    for secret in declared:
        same_fields = _same_fields(api, secret) if secret.name in readable else UNSET
        results.append(AppliedSecret(name=secret.name, version=0, result="unknown", same_fields=same_fields))
        await asyncio.sleep(0)  # a batch may decrypt 256 large values
    return Applied(index=0, secrets=tuple(results), dry_run=True)


def _same_fields(api: AdminApi, secret: Declared) -> tuple[str, ...]:
    record = api.services.store.get(secret.name)
    if record is None or record.deleted:
        return ()
    stored = decrypt_version(api, secret.name, record)
    shared = sorted(secret.fields.keys() & stored.keys())
    return tuple(field for field in shared if hmac.compare_digest(secret.fields[field], stored[field]))
