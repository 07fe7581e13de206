"""Warns when `NAME=` in a .env file that is being sealed will empty a stored value.

That line is a valid empty value, but it is also what an unset variable leaves in a template. The warning needs only the
sizes in the secret's history, so it works with nodes of every release.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from raftsafe.cli import answers
from raftsafe.client.errors import ClientError
from raftsafe.model.api import routes
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client


class Emptied(NamedTuple):
    """The fields that lose their values, or that may."""

    fields: Sequence[str]
    version: int | None = None
    """The version that has the values. None if the secret could not be read."""


def find(client: Client, name: str, blank: Sequence[str]) -> Emptied:
    """Return those of the `blank` fields that have a value, or all if the user may not read. Raises ClientError."""
    if not blank:
        return Emptied(())
    try:
        history = client.get(routes.HISTORY, name, patient=True).data
    except ClientError as error:
        if error.code == "no_quorum":  # the node's own hint is meant for reads
            error.hint = answers.NO_QUORUM_HINT
        if error.code not in ("forbidden", "not_found"):
            raise
        return Emptied(blank if error.code == "forbidden" else ())
    if history.deleted:
        return Emptied(())
    delivered = {history.versions[0].version}
    if history.canary is not None and history.canary.state == "running":
        delivered.add(history.canary.before)
    # The history is newest first, so a settled version takes precedence over one on trial.
    versions_by_field = {
        field.name: version.version
        for version in history.versions
        for field in version.fields
        if version.version in delivered and field.size and field.name in blank
    }
    return Emptied(sorted(versions_by_field), min(versions_by_field.values(), default=None))


def warn(name: str, emptied: Emptied, action: str, rollback_to: int | None = None) -> None:
    """Name the fields, and the command that restores them. `action` is a clause such as "this write replaced"."""
    value = "the stored value" if emptied.version else "any stored value"
    rollback = f"safe rollback {name}" + (f" --to {rollback_to}" if rollback_to else "")
    output.note(
        f"warning: the .env file has no value for {', '.join(emptied.fields)}, so {action} {value} with an empty one. "
        f'If that is intended, write "" or use --allow-empty; to go back: {rollback}'
    )
