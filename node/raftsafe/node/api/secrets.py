"""Handles the routes that decide whether pods get one secret: delete, undelete, purge and grants.

Checks that depend on stored data are made by the store, in log order. A deleted secret can be undeleted, purged, put
again or lose grants, and any other change gets 410.
"""

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from raftsafe.model.api import requests
from raftsafe.model.api.answers_changes import Granted, Written
from raftsafe.model.api.queries import DeleteQuery
from raftsafe.model.api.requests import Nothing
from raftsafe.model.errors import Retry
from raftsafe.node.api import (
    context,
    recovery_key,
)
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.store import commands
from raftsafe.node.store.records import Record


async def delete(api: AdminApi, call: Call[Nothing, DeleteQuery]) -> Written:
    """Delete a secret, so that it can still be undeleted."""
    return await _withdraw(api, commands.Delete(**api.origin(call), name=call.name, if_version=call.query.if_version))


async def _withdraw(api: AdminApi, command: commands.Delete | commands.Purge) -> Written:
    """Commit the command, and name the applier whose values it leaves valid."""
    recovery_key.check_removal(command.name)
    applier = _applier_of(api.services.store.get(command.name))
    return replace(await api.commit(command), applier=applier)


def _applier_of(record: Record | None) -> str | UnsetType:
    return UNSET if record is None else record.attributes.applier or UNSET


async def undelete(api: AdminApi, call: Call[Nothing, Nothing]) -> Written:
    return await api.commit(commands.Undelete(**api.origin(call), name=call.name))


async def purge(api: AdminApi, call: Call[Nothing, DeleteQuery]) -> Written:
    """Remove a secret and its history permanently."""
    return await _withdraw(api, commands.Purge(**api.origin(call), name=call.name, if_version=call.query.if_version))


async def grants(api: AdminApi, call: Call[requests.Grants, Nothing]) -> Granted:
    """Add and remove grants, and return the resulting list.

    Additions are committed first, so that swapping one workload for another never leaves the secret with neither. The
    response does not list what was revoked, because a retried request could not know that.
    """
    name = call.name
    body = call.body
    add_origin = api.origin(call, "add")
    remove_origin = api.origin(call, "remove")
    context.current().grants[name] = {"added": body.add, "removed": body.remove}
    changes: list[commands.Command] = []
    if body.add:
        changes.append(commands.Grant(**add_origin, name=name, grants=body.add))
    if body.remove:
        changes.append(commands.Revoke(**remove_origin, name=name, grants=body.remove))
    requests.check_grants(body.add)
    requests.check_grants(body.remove)
    for command in changes:
        try:
            written = await api.commit(command)
        except Retry as error:
            # If the additions are already committed, the error must not say that nothing was changed.
            raise (error if command is changes[0] else error.unsure()) from None
    await api.wait_until_applied(written.index)
    record = api.services.store.get(name)
    granted = () if record is None else record.grants
    return Granted(
        name=name,
        version=written.version,
        index=written.index,
        in_progress=written.in_progress,
        grants=granted,
        applier=_applier_of(record) if body.remove else UNSET,
    )
