"""Warns, before a value is written, that it will reach no application, as after a mistyped name of a field or secret.

These lookups never fail a command. They are skipped for a user who may not read the secret's metadata.

A new field that resembles no other gets no warning if a pod takes all fields, unless the write has a canary.
"""

import contextlib
import functools
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

from raftsafe.cli import options
from raftsafe.client.advice import field_notes, unused_holds
from raftsafe.client.advice import write as advised_write
from raftsafe.client.advice.near_misses import near_miss
from raftsafe.client.errors import ClientError
from raftsafe.client.retries import Failure
from raftsafe.client.together import BackgroundCall
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Secret, Standing
from raftsafe.model.api.answers_consumers import Consumers
from raftsafe.model.api.requests import Declared
from raftsafe.terminal import output
lazy from raftsafe.client.rollouts import evidence  # slow to import

if TYPE_CHECKING:
    from raftsafe.client.http import Client


_LOOKUP_SECONDS: Final = 4.0
"""How long one lookup may delay a write."""
_HOLD_SECONDS: Final = 1.5
"""How long a command waits for the nodes' pods. It is short, because each plain write waits for a node that is down."""
_SIMILAR_SECRETS: Final = 1000
"""How many names of a namespace are searched for a near miss."""


def read_for_put(client: Client, name: str, *, canary: bool, if_version: int | None = None) -> Secret | None:
    """Return the secret that a put replaces, or None if unknown. With a canary, a new name is probably mistyped."""
    query = queries.GetQuery(consistency=options.consistency(not canary))
    try:
        return _in_time(lambda: client.get(routes.GET_SECRET, name, query).data, None)
    except ClientError as error:
        if canary and if_version != 0 and error.code == "not_found":
            _warn_of_new_secret(client, name)
    return None


def _warn_of_new_secret(client: Client, name: str) -> None:
    meant = ""
    (namespace, _, short_name) = name.partition("/")
    with contextlib.suppress(ClientError):
        query = queries.ListQuery(namespace=namespace, limit=_SIMILAR_SECRETS, consistency="local")
        page = _in_time(lambda: client.get(routes.LIST_SECRETS, query=query).data, None)
        listed = page.secrets if page else ()
        meant = near_miss(short_name, (each.name.partition("/")[2] for each in listed if not each.deleted))
    advice = f"did you mean {namespace}/{meant}?" if meant else "check its name and namespace"
    output.note(f"warning: {name} does not exist, so this put creates it, and no pod tries it in a canary; {advice}")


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


def warn_of_bypassed_hold(client: Client, write: advised_write.Write, answer: advised_write.Answer) -> None:
    """Warn if a value has gone to all pods of a workload with `hold=yes`.

    Each node knows only its own pods. They are asked one by one, so that one which is down hides no other's answer.
    """

    def pods_of(server: str) -> list[Standing]:
        with contextlib.suppress(ClientError):
            (result,) = client.get_each(routes.ROLLOUT, write.name, [server])
            if not isinstance(result, Failure):
                return [pod for pod in result.data.pods if pod.counts]
        return []

    calls = [BackgroundCall(functools.partial(pods_of, server)) for server in client.connection.servers]
    deadline = time.monotonic() + _HOLD_SECONDS
    pods = [pod for call in calls for pod in call.result_by(deadline, [])]
    notes = list(unused_holds.about_bypassed_hold(write, pods))
    if notes and not _is_repeat(client, write, answer):
        output.note_each(notes)


def _is_repeat(client: Client, write: advised_write.Write, answer: advised_write.Answer) -> bool:
    if isinstance(write.request, Declared):  # a repeated apply writes nothing
        return False
    try:
        history = _in_time(lambda: client.get(routes.HISTORY, write.name).data, None)
    except ClientError:
        return False
    return history is not None and unused_holds.is_repeat(answer, history.versions)


def _ask_consumers(client: Client, stored: Secret) -> Consumers:
    if not stored.grants:  # no pod can have it
        return Consumers()
    ask = functools.partial(evidence.ask_consumers, client, stored.name)
    return _in_time(ask, Consumers(error="timed out"))


def _in_time[Result](call: Callable[[], Result], otherwise: Result) -> Result:
    return BackgroundCall(call).result_by(time.monotonic() + _LOOKUP_SECONDS, otherwise)
