"""Handles the routes that show each namespace's usage and set its quota."""

from typing import Final

from msgspec import UNSET

from raftsafe.model.api import routes
from raftsafe.model.api.answers_cluster import Quota, Quotas, Share
from raftsafe.model.api.queries import MAX_PAGE, QuotaQuery
from raftsafe.model.api.requests import Nothing, QuotaChange
from raftsafe.model.quota import DEFAULT, INSTALLED, RESOURCES
from raftsafe.node.api import auth, context
from raftsafe.node.api.admin_api import AdminApi, Call, raise_if_rejected
from raftsafe.node.store import commands
from raftsafe.node.store.quotas import NO_USAGE, limit_of, scope_of
from raftsafe.node.store.store import Store

_SOURCES: Final = {None: "", DEFAULT: "default", INSTALLED: "install"}
"""The `source` that the API reports for a limit, by the scope that set it. Any other scope is the namespace itself."""


def _namespace_quota(store: Store, namespace: str) -> Quota:
    """Return a namespace's usage and limits, and where each limit was set."""
    shares = {}
    for resource, used in zip(RESOURCES, store.usage.get(namespace, NO_USAGE), strict=True):
        source = _SOURCES.get(scope_of(store.quotas, namespace, resource), "namespace")
        shares[resource] = Share(used=used, limit=limit_of(store.quotas, namespace, resource), source=source)
    return Quota(namespace=namespace, secrets=shares["secrets"], bytes=shares["bytes"])


def _store_quota(store: Store) -> Quota:
    secrets = Share(used=store.stored_secrets, limit=store.limits.secrets, source="")
    return Quota(
        namespace="", secrets=secrets, bytes=Share(used=store.stored_bytes, limit=store.limits.stored_bytes, source="")
    )


async def list_quotas(api: AdminApi, call: Call[Nothing, QuotaQuery]) -> Quotas:
    """Return the quota of one namespace, or a page of all quotas. The latter needs permission to get the cluster."""
    namespace = call.query.namespace
    store = api.services.store
    await auth.require(api.services, routes.LIST if namespace else routes.GET_CLUSTER, namespace=namespace)
    await api.admit_to_namespace(namespace)
    await api.prepare_read(call.query)
    if namespace:
        return Quotas(
            store=None,
            default=_namespace_quota(store, DEFAULT),
            namespaces=(_namespace_quota(store, namespace),),
            next=None,
        )
    all_namespaces = store.usage.keys() | {scope for scope, _ in store.quotas} - {DEFAULT, INSTALLED}
    page = sorted(name for name in all_namespaces if name > call.query.after)[:MAX_PAGE]
    return Quotas(
        store=_store_quota(store),
        default=_namespace_quota(store, DEFAULT),
        namespaces=tuple(_namespace_quota(store, name) for name in page),
        next=page[-1] if len(page) == MAX_PAGE else None,
    )


async def set_quota(api: AdminApi, call: Call[QuotaChange, Nothing]) -> Quota:
    """Set or remove the limits that the request names, and return the resulting quota."""
    namespace = call.body.namespace
    ctx = context.current()
    given = {resource: limit for resource in RESOURCES if (limit := getattr(call.body, resource)) is not UNSET}
    ctx.details |= {"namespace": namespace, "limits": given}
    limits = tuple((namespace, resource, limit) for resource, limit in given.items())
    result = await api.propose(commands.SetQuota(**api.origin(call), limits=limits))
    raise_if_rejected(result)
    ctx.index = result["index"]
    await api.wait_until_applied(result["index"])
    return _namespace_quota(api.services.store, namespace)
