"""The keys of the store: which there are, and rotating them. No key is ever shown, only ids and dates."""

from __future__ import annotations

from typing import Any, Final

from aiohttp import web

from node.api import bodies, context
from node.api.admin_api import AdminApi

PATIENCE: Final = 4.0
"""Seconds that a retirement waits for the members: less than `safe` gives its first attempt."""


def view(api: AdminApi) -> dict[str, Any]:
    return {"node": api.services.settings.name, "keys": api.services.keys.view()}


async def status(api: AdminApi, request: web.Request) -> web.Response:
    bodies.query(request)
    return web.json_response(view(api))


async def turn(api: AdminApi, request: web.Request) -> web.Response:
    """A rotation is answered when it has begun; the nodes go on by themselves, which `status` shows. A retirement is
    answered with success only when no member has a file with the key."""
    bodies.query(request)
    with await api.limits.body(request) as data:
        kind, retire = bodies.key_change(data)
    keys, here = api.services.keys, context.current()
    in_use = next((ring["id"] for ring in keys.view() if ring["kind"] == kind), None)
    here.details |= {"key": kind, "operation": "retire" if retire else "rotate", "key_id": in_use}
    here.proposed = True
    if retire:
        retired = here.details["old_key_ids"] = await keys.retire(kind, here.remaining())
        # A repeated request only looks: the client waits between its attempts, each with less time than the last.
        await keys.erased(kind, min(PATIENCE, here.remaining()) if retired else 0.0)
    else:
        here.details["new_key_id"] = await keys.begin(kind)
    return web.json_response(view(api))
