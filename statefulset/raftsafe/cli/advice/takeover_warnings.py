"""Warns of the logins that are lost when a team gives rotation up."""

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING

from raftsafe.cli.advice import cluster_notes, write_report
from raftsafe.cli.advice.write_warnings import read_for_put
from raftsafe.client.advice import takeover, write_notes
from raftsafe.model.api.answers import Secret
from raftsafe.model.api.answers_changes import AppliedSecret
from raftsafe.model.api.requests import Declared
from raftsafe.model.attributes import KEPT, Attributes
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client


def warn_of_lone_applier(before: Secret, grants: Sequence[str]) -> None:
    """Warn if a revocation has left only the applier with a grant."""
    if warning := takeover.describe_lone_applier(before, KEPT, grants):
        output.note(f"warning: {warning}")


# Released names, which raftsafe itself no longer uses.
def check_put(client: Client, name: str, change: Attributes, generated: Collection[str]) -> None:
    check_patch(read_for_put(client, name, canary=False), change, generated)


def check_patch(stored: Secret | None, change: Attributes, generated: Collection[str]) -> None:
    if warning := takeover.describe_invented(stored, change, generated):
        output.note(f"warning: {warning}")


def check_declared(client: Client, secrets: Iterable[Declared], *, preview: bool = False) -> None:
    for write in write_report.writes_of(client, list(secrets), is_dry_run=preview):
        output.note_each(write_notes.before(write))


def warn_of_secret_users(client: Client, names: Collection[str]) -> None:
    has_applier = any(secret.applier for name in names if (secret := read_for_put(client, name, canary=False)))
    cluster_notes.warn_of_secret_users(client, names, has_applier=has_applier)


def warn_of_scheduled(client: Client, secrets: Iterable[Declared], results: Sequence[AppliedSecret] | None) -> None:
    names = {secret.name for secret in secrets if secret.rotate_every}
    if results is not None:
        names &= {each.name for each in results if each.result != "unchanged"}
    warn_of_secret_users(client, names)
