"""Wraps every handler with a request ID, limits, a deadline, access control, error responses and the audit line.

The message of an unexpected exception is never logged or returned, because it may quote a secret value.

An *open* route needs no token, and a *probe* is a route for the kubelet's health checks.
"""

import asyncio
import functools
import logging
import os
import traceback
from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import web

from raftsafe.model.api.requests import MAX_BODY_BYTES, Nothing
from raftsafe.model.api.routes import BY_ACTION, ROUTES, AnyRoute, Route
from raftsafe.model.errors import LEVEL_TOO_LOW, Fatal, Retry, SafeError
from raftsafe.node.api import auth, problems
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.api.audit import AdminAudit
from raftsafe.node.api.context import RequestContext, current, deadline_error, enter
from raftsafe.node.api.handlers import HANDLERS

log = logging.getLogger("node.admin")

READ_METHODS = frozenset({"GET", "HEAD"})
"""Methods that change nothing. Most are audited only when rejected, or monitoring would bury the changes."""
MAX_REASON_CHARS = 200
"""The length to which an error message is cut in the audit line."""
UNKNOWN_ROUTE = Route("", "", Nothing, Nothing, Nothing, action="unknown", operation="", doc="")
"""Stands in for a request that matches no route. It requires a token, and no permission allows it."""


def router(api: AdminApi) -> web.UrlDispatcher:
    """Return a router with the handler of every route, named by the route's action."""
    dispatcher = web.UrlDispatcher()
    for route in ROUTES:
        dispatcher.add_route(
            route.method, route.path, functools.partial(HANDLERS[route.action], api), name=route.action
        )
    return dispatcher


def middleware(api: AdminApi) -> Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]:
    """Return the handler for all requests, for aiohttp's low-level server. An Application would only add overhead."""
    services = api.services
    limits = api.limits
    routes = router(api)
    audit = AdminAudit(services.settings.name, clock := services.clock)
    deadlines = Deadlines(services.deadline)

    async def handle_request(request: Any) -> web.StreamResponse:
        """Serve one request, turn any error into a response, and write the audit line."""
        match = await routes.resolve(request)
        if request.headers.get("Expect"):
            await _handle_expect_header(request, match)
        started = clock.now()
        route = BY_ACTION.get(match.route.name or "", UNKNOWN_ROUTE)
        request_id = clock.token(8).hex()
        ctx = RequestContext(request_id, route.action, request.remote or "", started + services.deadline, clock, match)
        enter(ctx)
        try:
            response = await _admit_and_serve(request, match, route, api, deadlines)
            result = "ok"
        except Exception as error:
            if isinstance(error, Retry) and error.subcode == LEVEL_TOO_LOW:
                # The request needs a higher storage level, so say what keeps the store from reaching it.
                error.hint = "; ".join((*services.raft.status().level_waits_for, error.hint))
            response, result = _error_response(error, ctx)
        response.headers["X-Request-Id"] = ctx.request_id
        response.headers["Cache-Control"] = "no-store"
        if limits.draining or ctx.subject is None:
            # During a graceful stop, this sends the client's next request to another node. It also makes each
            # unauthenticated request cost a new TLS handshake, and raftsafe.node.base.listener limits concurrent
            # handshakes.
            response.force_close()
        # A successful read is audited only if it returns a value or a backup.
        is_plain_read = request.method in READ_METHODS and not (route.reveals or route.streams)
        if not route.probe and (not is_plain_read or response.status >= 400):
            took_ms = int((clock.now() - started) * 1000)
            audit.write(ctx, took_ms, response.status, result)
        # Charge pacing for a rejection, or for the costs that the handler has added.
        if response.status >= 400 or ctx.rate_cost > ctx.paced_cost:
            await api.settle_cost(response.status, _body_size(request))
        return response

    return handle_request


def _body_size(request: web.BaseRequest) -> int:
    """Return the declared size of the request body, or the maximum if it has a body of unknown size."""
    if (size := request.content_length) is not None:
        return size
    return MAX_BODY_BYTES if request.body_exists else 0


async def _handle_expect_header(request: web.Request, match: web.UrlMappingMatchInfo) -> None:
    """Respond to the Expect header. An unknown value closes the connection, as for any unauthenticated caller."""
    try:
        await match.expect_handler(request)
    except web.HTTPException as refused:
        refused.force_close()
        raise
    await request.writer.drain()


def _error_response(raised: Exception, ctx: RequestContext) -> tuple[web.StreamResponse, str]:
    """Return the response for an exception, and the error code for the audit line. Logs internal errors."""
    if isinstance(raised, SafeError):
        error = raised
    elif isinstance(raised, web.HTTPException):
        error = problems.from_http(raised)
    else:
        error = deadline_error() if isinstance(raised, TimeoutError) else SafeError(_describe_exception(raised))
    if problems.status_of(error) == 500:
        # Our own messages contain only names and codes (raftsafe.model.errors), so they are safe to log.
        text = error.message if isinstance(error, Fatal) or type(error) is SafeError else type(error).__name__
        log.error("request %s (%s) failed: %s", ctx.request_id, ctx.action, text)
    else:
        ctx.reason = error.message[:MAX_REASON_CHARS]
    response = problems.to_response(error, ctx.request_id)
    return response, "internal" if response.status == 500 else error.code


def _describe_exception(error: Exception) -> str:
    """Return the type and source location of an exception. Its message is omitted, because it may quote a value."""
    last = traceback.extract_tb(error.__traceback__)[-1]
    return f"{type(error).__name__} at {os.path.basename(last.filename)}:{last.lineno}"


async def _admit_and_serve(
    request: web.Request, match: web.UrlMappingMatchInfo, route: AnyRoute, api: AdminApi, deadlines: Deadlines
) -> web.StreamResponse:
    """Serve a request within the node's limits and the deadline. Only an open route skips access control."""
    if route.open and route.probe:  # exempt from limits, so that the kubelet does not restart a busy node
        return await match.handler(request)
    limits = api.limits
    # There are two limits: `enter` and `leave` count all requests on this node, and `admit` and `release` those of the
    # caller.
    limits.enter(change=request.method not in READ_METHODS)
    try:
        async with asyncio.timeout(None) as scope:
            deadlines.watch(scope)
            try:
                if not route.open:
                    await _authenticate(request, match.get("namespace", ""), api)
                limits.admit(route.cost)  # before authorization, so that a denied request is charged too
                try:
                    if route.open:
                        return await match.handler(request)
                    await _authorize(request, match, route, api)
                    # A backup transfer has no overall deadline. It fails only if it stalls.
                    if route.streams:
                        deadlines.leave(scope)
                    response = await match.handler(request)
                    # Fail if the request was served without any permission having been checked.
                    auth.require_authorized()
                    return response
                finally:
                    limits.release()
            finally:
                deadlines.leave(scope)
    finally:
        limits.leave()


async def _authenticate(request: web.Request, namespace: str, api: AdminApi) -> None:
    """Authenticate the caller, and start pacing the other namespaces early if this is a change on a loaded node.

    A namespace is *exposed* if the node is loaded and no recent change of its own paces the others yet. Its change is
    announced twice: before authentication in case the team is known without asking the API server, and again
    afterwards.
    """
    if request.method in READ_METHODS or not api.pacer.is_exposed(namespace):
        await auth.authenticate(request, api.services)
        return
    api.announce_arrival(namespace, await auth.team_of(request, api.services))
    await auth.authenticate(request, api.services)
    api.announce_arrival(namespace, current().team)


async def _authorize(request: web.Request, match: web.UrlMappingMatchInfo, route: AnyRoute, api: AdminApi) -> None:
    """Require the route's permissions, and then count the request against its namespace."""
    if match.http_exception is not None:
        raise match.http_exception  # an unknown route or method, which any authenticated caller may learn
    namespace = await auth.authorize_route(request, api.services, route)
    await api.admit_to_namespace(namespace, None if request.method in READ_METHODS else _body_size(request))


class Deadlines:
    """Enforces the deadlines of all requests with one timer.

    A timer per request would cost more than the rest of its admission, and would almost never fire. All requests get
    the same duration, so the oldest expires first.
    """

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._expires_at: dict[asyncio.Timeout, float] = {}
        """The deadline of each request's timeout scope, on the event loop's clock, oldest first."""
        self._timer: asyncio.TimerHandle | None = None
        """The one timer, which fires no later than the oldest deadline. None while it is not set."""

    def watch(self, scope: asyncio.Timeout) -> None:
        """Start the deadline of `scope`, which the caller has entered without a deadline of its own."""
        loop = asyncio.get_running_loop()
        end = self._expires_at[scope] = loop.time() + self._seconds
        if self._timer is None:
            self._timer = loop.call_at(end, self._expire)

    def leave(self, scope: asyncio.Timeout) -> None:
        """Cancel the deadline of `scope`, if it still has one."""
        self._expires_at.pop(scope, None)

    def _expire(self) -> None:
        """Time out every scope whose deadline has passed, and set the timer for the oldest remaining one."""
        loop = asyncio.get_running_loop()
        self._timer = None
        now = loop.time()
        while self._expires_at:
            scope, end = next(iter(self._expires_at.items()))
            if end > now:
                self._timer = loop.call_at(end, self._expire)
                return
            del self._expires_at[scope]
            scope.reschedule(now)
