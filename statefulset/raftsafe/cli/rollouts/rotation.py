"""Keeps `safe rollout status --wait` from ending at the first step of a rotation with overlap.

That step only adds FIELD.next, which says nothing about the new value. The next step makes the value current.
"""

from typing import Final

from raftsafe.client import rotations
from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.client.http import Client
from raftsafe.model.api import queries, routes

_REQUESTERS: Final = ("user", "serviceaccount")
"""The authors of `safe rotate`. Nobody has asked for a scheduled rotation, which a pod can hold up for days."""


def find_obstacle(client: Client, name: str, delivered_version: int) -> ClientError | None:
    """Return why the requested value is not current although all pods have `delivered_version`, or None."""
    secret = client.get(routes.GET_SECRET, name, queries.GetQuery(consistency="local")).data
    if not secret.rotation or not secret.overlap:
        return None
    has_moved_on = secret.version != delivered_version
    is_at_first_step = secret.rotation.step == "next" and _may_be_requested(client, name, secret.version)
    if not has_moved_on and not is_at_first_step:
        return None
    step = rotations.describe_step(secret.rotation)
    message = f"the rotation of {name} has not made its new value current yet: {step}"
    return ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint=f"`safe get {name}` shows its progress")


def _may_be_requested(client: Client, name: str, version: int) -> bool:
    newest = client.get(routes.HISTORY, name, patient=True).data.versions[0]
    if newest.version != version or not newest.author:
        return True
    return newest.author.kind in _REQUESTERS
