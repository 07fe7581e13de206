"""Warns of the logins that are lost when an applier takes a secret over, or when a team gives rotation up.

The lookups never fail a command, but one that has failed is reported.

Finding the workloads that still use a Kubernetes Secret needs a kubeconfig that can list the namespace's workloads and
pods.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING

from msgspec import UNSET

from node.model import routes
from node.model.answers import Secret
from node.model.answers_changes import AppliedSecret
from node.model.attributes import KEPT, Attributes
from node.model.requests import Declared
from statefulset import output
from statefulset.cli import cluster_notes
from statefulset.client import takeover
from statefulset.client.errors import ClientError

if TYPE_CHECKING:
    from statefulset.client.http import Client


def check_put(client: Client, name: str, change: Attributes, generated: Collection[str]) -> None:
    """Do `check_patch` for a put, which has not read the secret."""
    if generated and (change.applier or (change.applier is UNSET and change.given())):
        check_patch(_read(client, name, change), change, generated)


def check_patch(stored: Secret | None, change: Attributes, generated: Collection[str]) -> None:
    """Warn before a write invents a field for an applier. A question would stop scripts that have a terminal."""
    if warning := takeover.describe_invented(stored, change, generated):
        output.note(f"warning: {warning}")


def check_declared(client: Client, secrets: Iterable[Declared], *, preview: bool = False) -> None:
    """Do `check_patch` for the secrets of a file, and warn of those that only their applier would be granted.

    `preview` is a released parameter without an effect.
    """
    for secret in secrets:
        if secret.applier or (secret.applier is UNSET and secret.patterns):
            for warning in filter(None, takeover.describe_declared(_read(client, secret.name, secret), secret)):
                output.note(f"warning: {warning}")


def warn_of_lone_applier(before: Secret, grants: Sequence[str]) -> None:
    """Warn if a revocation has left only the applier with a grant."""
    if warning := takeover.describe_lone_applier(before, KEPT, grants):
        output.note(f"warning: {warning}")


def warn_of_secret_users(client: Client, names: Collection[str]) -> None:
    """Name the workloads that still use the Kubernetes Secrets of these secrets, which now rotate."""
    if names:
        has_applier = any(secret.applier for name in names if (secret := _read(client, name, KEPT)))
        cluster_notes.warn_of_secret_users(client, names, has_applier=has_applier)


def warn_of_scheduled(client: Client, secrets: Iterable[Declared], results: Sequence[AppliedSecret] | None) -> None:
    """Do `warn_of_secret_users` for a file's secrets that have a schedule and change. `results` is None if unknown."""
    names = {secret.name for secret in secrets if secret.rotate_every}
    if results is not None:
        names &= {each.name for each in results if each.result != "unchanged"}
    warn_of_secret_users(client, names)


def _read(client: Client, name: str, change: Attributes) -> Secret | None:
    try:
        return client.get(routes.GET_SECRET, name).data
    except ClientError as error:
        if change.applier and error.code != "not_found":
            output.note(f"warning: it is unknown whether {name} has the fields to generate: {error.message}")
    return None
