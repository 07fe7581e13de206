"""Helpers that several commands use to read and show the answers of the admin API."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from msgspec import Struct

from raftsafe.cli import printing
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import ClientError
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Secret, Version
from raftsafe.model.api.answers_changes import Change
from raftsafe.terminal import output
lazy from raftsafe.cli import effects

if TYPE_CHECKING:
    from raftsafe.client.http import Client
    from raftsafe.client.retries import Failure

NO_QUORUM_HINT = "nothing was changed; this works again when a majority of nodes is back"
"""The hint for a failed read that precedes a write."""


def note_canary_skipped(names: str) -> None:
    """Report that a requested canary was skipped, because these secrets had no earlier value."""
    output.note(f"note: no canary: there is no earlier value of {names} to return to, so pods get it untested")


def show(answer: Struct, as_json: bool, text: str, **more: object) -> None:
    """Print a response in the requested format: JSON with the keys of `more` added, its name for `-o name`, or `text`.

    With `text` or the name, it also reports what a change has discarded or put at risk.
    """
    if as_json:
        output.say_json(to_json(answer) | more)
    else:
        output.advise(to_json(answer)["name"] if printing.only_names() else text)
        if isinstance(answer, Change):
            effects.note(answer)


def note_stale(stale: bool, what: str = "answer") -> None:
    """Warn that the output may be out of date, if the node marked its response as stale."""
    if stale:
        output.note(f"note: this node has no quorum or is lagging; the {what} may be out of date")


def note_failures(failures: Iterable[Failure]) -> None:
    """Report each server that did not respond, with the reason."""
    for failure in failures:
        output.note(f"{failure.server} did not respond: {failure.message}")


def describe_fields(record: Secret | Version) -> str:
    """List the names and sizes of the fields of a secret or of one version."""
    return ", ".join(f"{field.name} ({output.size(field.size)})" for field in record.fields)


def read_before_change(client: Client, name: str) -> Secret:
    """Read a secret's metadata before changing it. Raises ClientError, with a hint that suits a write.

    The read is `patient`: like the change itself, it is retried until the timeout even if no server is reachable.
    """
    try:
        return client.get(routes.GET_SECRET, name, patient=True).data
    except ClientError as error:
        if error.code == "no_quorum":  # the node's own hint is meant for reads
            error.hint = NO_QUORUM_HINT
        raise
