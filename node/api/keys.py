"""The keys of the store: which there are, and rotating them. No key is ever shown, only ids and dates."""

from __future__ import annotations

from typing import Any

from aiohttp import web

from node.api import bodies, context
from node.api.admin_api import AdminApi


def view(api: AdminApi) -> dict[str, Any]:
    return {"node": api.services.settings.name, "keys": api.services.keys.view()}


async def status(api: AdminApi, request: web.Request) -> web.Response:
    bodies.query(request)
    return web.json_response(view(api))


async def turn(api: AdminApi, request: web.Request) -> web.Response:
    """Answered when it has begun; the nodes go on by themselves, which `status` shows."""
    bodies.query(request)
    with await api.limits.body(request) as data:
        kind, retire = bodies.key_change(data)
    context.current().proposed = True
    await (api.services.keys.retire if retire else api.services.keys.begin)(kind)
    return web.json_response(view(api))
