"""Reads and formats the limits and the usage of namespaces."""

from typing import TYPE_CHECKING, Literal

from msgspec.structs import replace

from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers_cluster import Quota, Quotas, Share
from raftsafe.model.quota import Resource

if TYPE_CHECKING:
    from raftsafe.client.http import Client


def list_quotas(
    client: Client, namespace: str = "", consistency: Literal["linearizable", "local"] = "linearizable"
) -> Quotas:
    """Fetch all pages of quotas, and return them as one. Raises ClientError."""
    query = queries.QuotaQuery(namespace=namespace, consistency=consistency)
    quotas = client.get(routes.QUOTAS, query=query, patient=consistency != "local").data
    while quotas.next:
        page = client.get(routes.QUOTAS, query=replace(query, after=quotas.next)).data
        quotas = replace(page, namespaces=quotas.namespaces + page.namespaces)
    return quotas


def share(quota: Quota, resource: Resource) -> Share:
    """Return a quota's usage and limit for one resource."""
    return quota.secrets if resource == "secrets" else quota.bytes


def fullness(usage: Share) -> float:
    """Return the fraction of the limit that is used. It is 0 without a limit, and for no usage of a limit of 0."""
    return 0.0 if usage.limit is None else usage.used / max(usage.limit, 1)


def amount(count: int | None, resource: Resource) -> str:
    """Format an amount as `safe quota set` accepts it, such as 64Mi. Round it if it is not a whole number of units."""
    if count is None:
        return "unlimited"
    for unit, size in (("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)) if resource == "bytes" else ():
        if count >= size:
            return f"{count // size}{unit}" if count % size == 0 else f"{count / size:.1f}{unit}"
    return str(count)


def counted(count: int | None, resource: Resource) -> str:
    """Format an amount with its unit or noun, as in "64 MiB" or "1 secret"."""
    if (text := amount(count, resource)).endswith("i"):
        return f"{text[:-2]} {text[-2:]}B"
    return f"{text} {resource.removesuffix('s') if count == 1 else resource}"
