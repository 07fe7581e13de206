"""Reads the stored secrets that a file of `safe apply` declares, with few requests. No failure ends the command."""

import itertools
from collections import defaultdict
from collections.abc import Collection
from typing import TYPE_CHECKING, Final

from raftsafe.client.appliers import MAX_PAGES
from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Secret

if TYPE_CHECKING:
    from raftsafe.client.http import Client

_FEW: Final = 16
"""Up to this many secrets or namespaces, a request for each is cheaper than a list."""


def read(client: Client, names: Collection[str]) -> dict[str, Secret | None]:
    """Return the secrets by name, with None for one that is known to be new, and without those that are unknown."""
    by_namespace: dict[str, set[str]] = defaultdict(set)
    for name in names:
        by_namespace[name.partition("/")[0]].add(name)
    stored = _list(client, "", set(names)) if len(by_namespace) > _FEW else {}
    for namespace, own_names in by_namespace.items():
        missing = {name for name in own_names if name not in stored}
        if len(missing) > _FEW:
            stored |= _list(client, namespace, missing)
    for name in [name for name in names if name not in stored]:
        try:
            stored[name] = client.get(routes.GET_SECRET, name, queries.GetQuery(consistency="local")).data
        except ClientError as error:
            if error.exit_code == UNAVAILABLE:
                break
    return stored


def _list(client: Client, namespace: str, names: set[str]) -> dict[str, Secret | None]:
    """Return those of these secrets that a list covers, with None for a new one. The namespace "" means all."""
    query = queries.ListQuery(namespace=namespace, limit=queries.MAX_PAGE, consistency="local")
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
