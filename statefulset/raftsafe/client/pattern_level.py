"""Checks patterns against the level of the store before they are sent, because a 0.3.0 node would misread them.

Below the level `CHANGE_RULES`, the store may still have a 0.3.0 node.
"""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from raftsafe.client.errors import UNAVAILABLE, ClientError, Tolerating
from raftsafe.model import pattern_level, patterns
from raftsafe.model.api import routes
from raftsafe.model.api.requests import Declared
from raftsafe.model.errors import LEVEL_TOO_LOW, Retry
from raftsafe.model.levels import Level

if TYPE_CHECKING:
    from raftsafe.client.http import Client


def check(client: Client, name: str, wanted: Mapping[str, str]) -> None:
    """Raise ClientError if the store's level is too low for one of the `wanted` patterns, which are given by field.

    A pattern that the secret `name` already has is accepted. If the user may not read the store's status or the secret,
    the check is left to the node.
    """
    if not any(map(patterns.is_misread_by_older_nodes, wanted.values())):
        return
    try:
        level = client.get(routes.STATUS).data.level
        if level < Level.CHANGE_RULES:
            pattern_level.check(name, wanted, _stored_patterns(client, name), level)
    except Retry as error:
        raise ClientError(
            error.message, code=error.code, exit_code=UNAVAILABLE, hint=error.hint, subcode=LEVEL_TOO_LOW
        ) from None
    except ClientError as error:
        if error.code != "forbidden":
            raise


def check_declared(client: Client, secrets: Iterable[Declared]) -> None:
    """Check the patterns of each secret in an apply. Raises ClientError."""
    for secret in secrets:
        check(client, secret.name, secret.patterns)


def _stored_patterns(client: Client, name: str) -> Mapping[str, str]:
    """Return a secret's current patterns, or none if it does not exist."""
    with Tolerating("not_found"):
        return client.get(routes.GET_SECRET, name).data.patterns
    return {}
