"""Prints the conflicts among the rotation settings of `safe seal`, and the logins that a rotation will break."""

import contextlib
import time
from collections.abc import Collection
from typing import TYPE_CHECKING

from raftsafe.client import login_risks
from raftsafe.client.advice import setting_notes
from raftsafe.client.errors import ClientError
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Secret
from raftsafe.model.attributes import NONE, Attributes
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client


def warn(name: str, change: Attributes, stored: Secret | None = None) -> None:
    """Warn about conflicts in the settings that result from applying `change` to the stored secret, if there is one."""
    settings = change.over((stored or NONE).over(NONE))
    output.note_each(setting_notes.about_conflicts(name, settings, stored, round(time.time() * 1000)))


def warn_of_logins(client: Client, name: str, granted: Collection[str] = ()) -> None:
    """Name the logins that a rotation of the stored secret will break. `granted` are the grants just added."""
    try:
        risks = client.get(routes.GET_SECRET, name, queries.GetQuery(risks=True)).data.risks
    except ClientError:  # the change has succeeded, and the user may be allowed only to write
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
        consumers = client.get(routes.CONSUMERS, name).data
        idle = [account for account in consumers.idle_accounts if account in granted]
        if idle:
            output.note(
                f"note: a rotation of {name} ends the old login, so long-running pods of {', '.join(idle)} must "
                f"reload it; {login_risks.POD_REMEDY}"
            )
