"""Prints the warnings about rotation settings for `put`, `patch`, `apply` and `seal`, and about logins at risk.

A *conflict* is a combination of a rotation schedule and other settings, such as the validity window, that may not work
as intended. `change.over(current)` returns the attributes `current` with the change applied, and `NONE` has no
attribute set.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING

from node.model import queries, routes
from node.model.answers import Secret
from node.model.attributes import NONE, WINDOW_KEPT, Attributes
from node.model.requests import Declared
from node.model.rotation_warnings import conflicts
from statefulset import output
from statefulset.client import login_risks
from statefulset.client.errors import ClientError

if TYPE_CHECKING:
    from statefulset.client.http import Client


def warn(name: str, change: Attributes, stored: Secret | None = None) -> None:
    """Warn about conflicts in the settings that result from applying `change` to the stored secret, if there is one."""
    now_ms = round(time.time() * 1000)
    rotated_ms = stored.rotation.rotated_ms if stored is not None and stored.rotation else now_ms
    for conflict in conflicts(change.over((stored or NONE).over(NONE)), rotated_ms, now_ms):
        output.note(f"warning: {name}: {conflict}")


def warn_with_stored(client: Client, name: str, change: Attributes) -> None:
    """Read the secret, and warn about conflicts between `change` and the settings that it keeps.

    If the secret cannot be read, for example by a user who may only write, `change` is checked alone.
    """
    stored = None
    with contextlib.suppress(ClientError):
        stored = client.get(routes.GET_SECRET, name).data
    warn(name, change, None if stored is None or stored.deleted else stored)


def warn_declared(client: Client, secrets: Iterable[Declared]) -> None:
    """Warn about conflicting settings of each declared secret that has a schedule.

    An apply clears the rotation settings that a declaration omits, and keeps the validity window (`WINDOW_KEPT`).
    """
    for secret in secrets:
        if secret.rotate_every:
            warn_with_stored(client, secret.name, secret.over(WINDOW_KEPT))
        if secret.generate:
            warn_of_logins(client, secret.name)


def warn_of_logins(client: Client, name: str, granted: Collection[str] = ()) -> None:
    """Name the logins that a rotation of the stored secret will break. `granted` are the grants just added."""
    try:
        risks = client.get(routes.GET_SECRET, name, queries.GetQuery(risks=True)).data.risks
    except ClientError:  # the change has succeeded; the user may only write, or the node is older
        return
    if not risks:
        return
    for risk in login_risks.describe(name, risks):
        output.note(f"warning: {risk}")
    if risks.error:
        output.note(f"warning: it is unknown which logins a rotation of {name} breaks: {risks.error}")
    elif granted:
        _note_future_pods(client, name, granted)


def _note_future_pods(client: Client, name: str, granted: Collection[str]) -> None:
    """Say what the pods of newly granted service accounts need, if there are none to check yet."""
    with contextlib.suppress(ClientError):
        if idle := [account for account in client.get(routes.CONSUMERS, name).data.idle_accounts if account in granted]:
            output.note(
                f"note: a rotation of {name} ends the old login, so long-running pods of {', '.join(idle)} must "
                f"reload it; {login_risks.POD_REMEDY}"
            )
