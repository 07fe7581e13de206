"""Refuses a store that is too old for this program, with the step to take."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from raftsafe.client.errors import Tolerating, old_store
from raftsafe.model.api import routes
from raftsafe.model.levels import Level
lazy from raftsafe.model import patterns

if TYPE_CHECKING:
    from raftsafe.client.http import Client


def refuse_for_patterns(client: Client, wanted: Iterable[str]) -> None:
    """Raise ClientError if a pattern has [^...] or base64:, and the store is too old.

    An old node refuses everything else that it does not know, but may generate weak values from such a pattern.
    """
    if any(patterns.has_negated_set(pattern) or pattern.startswith("base64:") for pattern in wanted):
        with Tolerating("forbidden"):
            if client.get(routes.STATUS).data.level < Level.AUTHORS:
                raise old_store()
