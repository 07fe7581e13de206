"""Reads what a file for many namespaces concerns with one list for all of them, instead of a request for each.

A user who may not list in all namespaces gets nothing from here, and the caller then asks in each.
"""

import itertools
from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING, Any, Final

from raftsafe.client.appliers import MAX_PAGES
from raftsafe.client.errors import ClientError
from raftsafe.kube.errors import ForbiddenError
from raftsafe.model.api import queries

if TYPE_CHECKING:
    from raftsafe.client.connection import Tunnel
    from raftsafe.client.http import Client
    from raftsafe.model.api.answers import Secret
    from raftsafe.model.kube.kube_paths import Resource

_FEW_NAMESPACES: Final = 16
"""Up to this many, a request for each is cheaper than a list of a large cluster or store."""


def objects(
    tunnel: Tunnel, resource: Resource, namespaces: Collection[str], **query: str
) -> list[dict[str, Any]] | None:
    """Return the objects in these namespaces, where * means all. Return None if each must be asked for separately."""
    if len(namespaces) <= _FEW_NAMESPACES:
        return None
    listed: Iterator[dict[str, Any]] = tunnel.user.session.items(resource.everywhere(), **query)
    try:
        return [each for each in listed if "*" in namespaces or each["metadata"]["namespace"] in namespaces]
    except ForbiddenError:
        return None


def stored_secrets(client: Client, names: set[str]) -> dict[str, Secret | None]:
    """Return those of these secrets that a list of the whole store covers, with None for a new one."""
    if len({name.partition("/")[0] for name in names}) <= _FEW_NAMESPACES:
        return {}
    query = queries.ListQuery(limit=queries.MAX_PAGE, consistency="local")
    found: dict[str, Secret] = {}
    last_name = max(names)
    covered_until = ""
    try:
        for page in itertools.islice(client.pages(query), MAX_PAGES):
            found |= {secret.name: secret for secret in page.data.secrets if secret.name in names}
            covered_until = page.data.next or last_name  # the list is sorted by name
            if covered_until >= last_name:
                break
    except ClientError:
        return {}
    return {name: found.get(name) for name in names if name <= covered_until}
