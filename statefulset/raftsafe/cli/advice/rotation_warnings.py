"""Warns of the logins that a rotation will end. Only the user knows whether their workloads still need them."""

from typing import TYPE_CHECKING

from raftsafe.cli.advice import cluster_notes
from raftsafe.client import login_risks
from raftsafe.client.errors import ClientError
from raftsafe.model.api import queries, routes
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client


def warn_of_logins(client: Client, name: str) -> None:
    """Name the fields and workloads that a rotation locks out, if the secret has an applier."""
    try:
        secret = client.get(routes.GET_SECRET, name, queries.GetQuery(risks=True)).data
    except ClientError:  # the change has succeeded, and the user may be allowed only to write
        return
    if not secret.applier:
        return
    if secret.risks:
        for risk in login_risks.describe(name, secret.risks):
            output.note(f"warning: {risk}")
    cluster_notes.warn_of_secret_users(client, name)
