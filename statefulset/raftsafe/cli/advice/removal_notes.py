"""Reports which of the fields that a write has removed pods keep for now."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftsafe.client.advice import write
from raftsafe.client.errors import ClientError
from raftsafe.model.api import routes
from raftsafe.model.api.answers_changes import AppliedSecret, Written
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client


def note_patch(client: Client, answer: Written | AppliedSecret, removed: Sequence[str], *, canary: bool) -> None:
    """Report the fields that any write has removed, if pods keep them until its version is released."""
    if not removed or not write.awaits_release(answer, canary=canary):
        return
    released = _released_fields(client, answer)
    kept = [field for field in removed if released is None or field in released]
    if kept:
        output.note(
            f"note: pods keep {', '.join(kept)} until this version is released to them; "
            f"to withdraw the whole secret at once: safe delete {answer.name}"
        )


def _released_fields(client: Client, answer: Written | AppliedSecret) -> set[str] | None:
    """Return the fields of the one version that applications keep until the applier confirms; None if not known."""
    if not answer.in_progress or answer.in_progress.applier != "waiting":
        return None
    try:
        secret = client.get(routes.GET_SECRET, answer.name).data
        versions = client.get(routes.HISTORY, answer.name).data.versions
    except ClientError:  # the write succeeded, whether or not the user may read
        return None
    waiting = secret.applying
    has_canary = secret.canary and secret.canary.state == "running"
    if not waiting or waiting.tried or has_canary or secret.version != answer.version:
        return None
    for version in versions:
        if version.version == waiting.released:
            return {field.name for field in version.fields}
    return None
