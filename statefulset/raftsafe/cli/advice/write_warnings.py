"""Warns, before a value is written, that it will reach no application, as after a mistyped name of a field.

These lookups never fail a command. They are skipped for a user who may not read the secret's metadata.

A new field that resembles no other gets no warning if a pod takes all fields, unless the write has a canary.
"""

import functools
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

from raftsafe.client.advice import field_notes
from raftsafe.client.errors import ClientError
from raftsafe.client.together import BackgroundCall
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Secret
from raftsafe.model.api.answers_consumers import Consumers
from raftsafe.terminal import output
lazy from raftsafe.client.rollouts import evidence  # slow to import

if TYPE_CHECKING:
    from raftsafe.client.http import Client


_LOOKUP_SECONDS: Final = 4.0
"""How long one lookup may delay a write."""


def read_for_put(client: Client, name: str) -> Secret | None:
    """Return the secret that a put replaces, or None if unknown."""
    query = queries.GetQuery(consistency="local")
    try:
        return _in_time(lambda: client.get(routes.GET_SECRET, name, query).data, None)
    except ClientError:
        return None


def warn_of_fields(client: Client, stored: Secret, sizes: Mapping[str, int | None], *, canary: bool) -> None:
    """Warn of the fields that a write adds or changes, and that no pod reads.

    `sizes` has the fields that it writes. One with its stored size may be unchanged, and None counts as a change.
    """
    if stored.deleted:
        return
    changes = field_notes.maybe_unread(stored, sizes, canary=canary)
    if changes.written:
        consumers = _ask_consumers(client, stored)
        output.note_each(field_notes.about_unread_fields(stored, changes, consumers, canary=canary))


def _ask_consumers(client: Client, stored: Secret) -> Consumers:
    if not stored.grants:  # no pod can have it
        return Consumers()
    ask = functools.partial(evidence.ask_consumers, client, stored.name)
    return _in_time(ask, Consumers(error="timed out"))


def _in_time[Result](call: Callable[[], Result], otherwise: Result) -> Result:
    return BackgroundCall(call).result_by(time.monotonic() + _LOOKUP_SECONDS, otherwise)
