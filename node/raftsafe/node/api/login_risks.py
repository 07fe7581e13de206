"""Adds the logins that a rotation will break to the metadata of secrets, as far as the caller may know them."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftsafe.model.api import routes
from raftsafe.model.api.answers import CanaryWorkload, Secret
from raftsafe.node.api import auth, context, privacy
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.store.records import Record

_SHARE_OF_DEADLINE: Final = 0.6
"""How much of a request's remaining time the API server gets, so that the response can give the cause."""
_EXAMINED_BYTES_PER_UNIT: Final = 4 << 10


async def annotate(
    api: AdminApi, records: Sequence[Record], secrets: Sequence[Secret], namespace: str
) -> tuple[Secret, ...]:
    """Return `secrets`, the metadata of `records`, with their `risks`. `namespace` is theirs, or "" for any."""
    services = api.services
    records = [record for record in records if record.attributes.applier]
    if services.logins is None or not records:
        return tuple(secrets)
    api.limits.charge(routes.CONSUMERS.cost + sum(len(record.sealed) for record in records) // _EXAMINED_BYTES_PER_UNIT)
    may_read = await auth.has_optional_permission(services, replace(routes.GET_VALUE, scope="namespace"), namespace)
    seconds = context.current().remaining_seconds() * _SHARE_OF_DEADLINE
    found = await services.logins.find(records, seconds, compares=may_read)
    pods = {name: [CanaryWorkload(workload=pod, reason="") for pod in risks.pods] for name, risks in found.items()}
    pod_filter = await privacy.filter_for(services, records, [pod for named in pods.values() for pod in named])
    for name, named in pods.items():
        found[name] = replace(found[name], pods=tuple(pod.workload for pod in pod_filter.workloads(name, named)))
    return tuple(replace(secret, risks=found[secret.name]) if secret.name in found else secret for secret in secrets)
