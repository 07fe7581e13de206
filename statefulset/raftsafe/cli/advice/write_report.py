"""Prints the warnings about a write. An ordinary one has none, and needs no further request."""

import time
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from raftsafe.client.advice import write_notes
from raftsafe.client.advice.write_notes import Answer, Note
from raftsafe.client.errors import Tolerating
from raftsafe.model.api import routes
from raftsafe.model.attributes import Attributes
from raftsafe.terminal import output
lazy from raftsafe.cli.advice import rotation_warnings

if TYPE_CHECKING:
    from raftsafe.client.http import Client


def warn(name: str, notes: Iterable[Note]) -> None:
    for note in notes:
        output.note(f"warning: {name}: {note.text}")


def _warn_of_unkept_way_out(client: Client, name: str) -> None:
    """Below storage level 17, `always-canary: no` only removes a `yes`."""
    with Tolerating("forbidden", "not_found"):
        if client.get(routes.GET_SECRET, name).data.always_canary is not False:
            output.note(f"warning: {name}: the store keeps `always-canary: no` only from level 17; repeat it then")


def after(client: Client, request: Attributes, answer: Answer, generated: Mapping[str, str]) -> None:
    """Report an accepted write. `generated` are the patterns that the user gave, by field."""
    warn(answer.name, write_notes.about_patterns(generated))
    warn(answer.name, write_notes.about_expiry(request, round(time.time() * 1000)))
    warn(answer.name, write_notes.about_answer(answer))
    if request.always_canary is False:
        _warn_of_unkept_way_out(client, answer.name)
    has_changed = getattr(answer, "result", "") != "unchanged"
    if has_changed and (request.applier or request.rotate_every):
        rotation_warnings.warn_of_logins(client, answer.name)
