"""Completes the names of secrets in the shell, from those that the user may list.

A shell must not wait, so completion never goes through an API server, and any failure gives no suggestions.

Secret names are completed only with SAFE_SERVER, or for the store of `safe dev`.
"""

import contextlib
import os

from raftsafe.client import connection, discovery
from raftsafe.model.api.queries import ListQuery
from raftsafe.sidecar.wire import names

COMPLETION_TIMEOUT_SECONDS = 1.5
"""How long completion waits for the store."""


def secret_names(incomplete: str, cluster: connection.ClusterOptions) -> list[str]:
    """Return the names that start with `incomplete`, or none if the store cannot be reached.

    Once a whole namespace is typed, only that namespace is listed, because more users have that permission.
    """
    if cluster.explicit and not cluster.is_dev:  # the options select a store that is reached through an API server
        return []
    namespace, slash, rest = incomplete.partition("/")
    query = ListQuery(prefix=incomplete)
    if slash and names.is_namespace(namespace):
        query = ListQuery(namespace=namespace, prefix=rest)
    with contextlib.suppress(Exception):
        store_connection = discovery.find(os.environ, os.getuid(), cluster=cluster if cluster.is_dev else None)
        from raftsafe.client.http import Client

        with Client(store_connection, COMPLETION_TIMEOUT_SECONDS) as client:
            return [secret.name for secret in next(client.pages(query)).data.secrets]
    return []
