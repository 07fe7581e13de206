"""Connects each route (model/api/routes.py) to its handler, decoding the request and encoding the response.

A handler takes the `AdminApi` and a `Call`, and returns its route's response type. It builds an HTTP response itself
only for a stream or for text.
"""

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from aiohttp import web

from raftsafe.model.api import routes
from raftsafe.model.api.requests import Nothing, Request
from raftsafe.model.api.routes import STALE, Route
from raftsafe.node.api import (
    apply,
    backup,
    cluster,
    context,
    decoding,
    go_back,
    patch,
    put,
    quotas,
    recovery,
    restore,
    rotate,
    secret_reads,
    secrets,
    values,
    views,
    workloads,
)
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.base import json_line

Serve = Callable[[AdminApi, web.BaseRequest], Awaitable[web.StreamResponse]]


THREAD_DECODING_ITEMS: Final = 8192
"""A body with this many items is decoded in a thread. Validating the 300,000 grants that fit in a body takes longer
than an election timeout.
"""
_decoding_thread: Final = ThreadPoolExecutor(1, "decoding")


def _bind[Body, Query: Request, Answer](
    route: Route[Body, Query, Answer],
    handler: Callable[[AdminApi, Call[Body, Query]], Awaitable[Answer | web.StreamResponse]],
) -> tuple[str, Serve]:
    """Return the route's action, and a function that serves the route with `handler`."""
    has_secret_name = "{name}" in route.path
    body_type: Any = None if route.body in (Nothing, bytes) else route.body  # the handler streams a backup itself

    async def serve(api: AdminApi, request: web.BaseRequest) -> web.StreamResponse:
        """Decode the query and the body, call the handler, and encode its response."""
        ctx = context.current()
        name = context.secret_name(ctx) if has_secret_name else ""
        call: Call[Body, Query] = Call(request, name, decoding.query(route.query, request))
        if getattr(call.query, "dry_run", False):
            ctx.details["dry_run"] = True  # audited even if the body is rejected
        if body_type is None:
            answer = await handler(api, call)
        elif route.optional_body and not request.can_read_body:
            call.body = body_type()
            answer = await handler(api, call)
        else:
            with await api.limits.read_body(request) as call.data:
                # The namespace's window (raftsafe.node.api.window) limits how many of its changes are in flight.
                if not api.limits.try_enter_window(len(call.data)):
                    await api.wait_for_window(len(call.data))
                if route.optional_body and not call.data:
                    call.body = body_type()
                # Counting commas estimates the number of JSON items without parsing them.
                elif call.data.count(b",") < THREAD_DECODING_ITEMS:
                    call.body = decoding.body(body_type, call.data)
                else:
                    loop = asyncio.get_running_loop()
                    call.body = await loop.run_in_executor(_decoding_thread, decoding.body, body_type, call.data)
                answer = await handler(api, call)
        response = answer if isinstance(answer, web.StreamResponse) else views.response(json_line.encode(answer))
        if ctx.stale is not None and not response.prepared:
            response.headers[STALE] = ctx.stale
        return response

    return route.action, serve


HANDLERS: Final = dict(
    (
        _bind(routes.PUT_SECRET, put.put),
        _bind(routes.GET_SECRET, secret_reads.get),
        _bind(routes.PATCH_SECRET, patch.patch),
        _bind(routes.DELETE_SECRET, secrets.delete),
        _bind(routes.UNDELETE, secrets.undelete),
        _bind(routes.PURGE, secrets.purge),
        _bind(routes.ROLLBACK, go_back.rollback),
        _bind(routes.UNDO, go_back.undo),
        _bind(routes.ROTATE, rotate.rotate),
        _bind(routes.HISTORY, secret_reads.history),
        _bind(routes.VALUE, values.get_value),
        _bind(routes.ROLLOUT, workloads.rollout),
        _bind(routes.CONSUMERS, workloads.consumers),
        _bind(routes.GRANTS, secrets.grants),
        _bind(routes.LIST_SECRETS, secret_reads.list_page),
        _bind(routes.APPLY, apply.apply),
        _bind(routes.EXPLAIN, workloads.explain),
        _bind(routes.SIDECARS, workloads.sidecars),
        _bind(routes.QUOTAS, quotas.list_quotas),
        _bind(routes.SET_QUOTA, quotas.set_quota),
        _bind(routes.STATUS, cluster.status),
        _bind(routes.METRICS, cluster.metrics),
        _bind(routes.RESIZE, cluster.resize),
        _bind(routes.SURVIVOR, recovery.inspect_survivor),
        _bind(routes.RECOVER, recovery.recover),
        _bind(routes.KEYS, cluster.keys),
        _bind(routes.CHANGE_KEY, cluster.change_key),
        _bind(routes.SET_KMS, cluster.set_kms),
        _bind(routes.SAVE_BACKUP, backup.save),
        _bind(routes.VERIFY_BACKUP, backup.verify),
        _bind(routes.RESTORE, restore.restore),
        _bind(routes.SEALING_KEY, cluster.sealing_key),
        _bind(routes.DOCUMENT, cluster.document),
        _bind(routes.LIVE, cluster.live),
        _bind(routes.READY, cluster.ready),
    )
)
"""The function that serves each route, by the route's action."""
