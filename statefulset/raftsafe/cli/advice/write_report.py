"""Prints the warnings about a write. An ordinary one has none, and needs no further request."""

import time
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from raftsafe.client.advice import write_notes
from raftsafe.client.advice.write_notes import Answer, Note
from raftsafe.model.attributes import Attributes
from raftsafe.terminal import output
lazy from raftsafe.cli.advice import rotation_warnings

if TYPE_CHECKING:
    from raftsafe.client.http import Client


def warn(name: str, notes: Iterable[Note]) -> None:
    for note in notes:
        output.note(f"warning: {name}: {note.text}")


def after(client: Client, request: Attributes, answer: Answer, generated: Mapping[str, str]) -> None:
    """Report an accepted write. `generated` are the patterns that the user gave, by field."""
    warn(answer.name, write_notes.about_patterns(generated))
    warn(answer.name, write_notes.about_expiry(request, round(time.time() * 1000)))
    warn(answer.name, write_notes.about_answer(answer))
    has_changed = getattr(answer, "result", "") != "unchanged"
    if has_changed and (request.applier or request.rotate_every):
        rotation_warnings.warn_of_logins(client, answer.name)
