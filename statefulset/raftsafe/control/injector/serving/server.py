"""The webhook's HTTPS server: reviews of pods, workloads, hooks and disruptions, and two probes. It holds no state.

A slow replica stays in service. One that answers no probe becomes unready after a minute, and is restarted after two.

The webhooks do not authenticate their callers. Anyone who can connect can learn which members are unavailable, and
whether a container of a given pod has a launcher. They can also have the ConfigMap `raftsafe-ca`, which has only a
public certificate, created in a namespace. Only a caller who knows a workload's UID learns anything about a secret:
whether and when one that this workload replaces has changed (changes.py).
"""

import asyncio
import contextlib
import errno
import functools
import json
import logging
import select
import ssl
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from aiohttp import web

from raftsafe.control.injector import omissions
from raftsafe.control.injector.admission import (
    Policies,
    allow,
    deny,
    disrupted_pod,
    dropped_secrets,
    exec_request,
    needs_services,
    policy_namespace,
    review,
    review_disruption,
    review_exec,
    review_workload,
    warn_of_denial,
)
from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.control.injector.serving import budget
from raftsafe.kube.errors import ForbiddenError, UnavailableError

MAX_BODY_BYTES: Final = 4 << 20
"""The API server accepts objects of up to 3 MiB, and a review adds a little to that."""

KEEPALIVE_SECONDS: Final = 120.0
"""How long an idle connection stays open. The API server closes its own after 90 s, and does not retry a POST. If the
webhook closed first, a review could race with the close, and its pod would be denied (SetOldTransportDefaults in
apimachinery; shouldRetryRequest in net/http).
"""

SHUTDOWN_TIMEOUT_SECONDS: Final = 10.0
"""How long a stopping replica goes on with the reviews in progress: as long as the API server waits for them."""

_BACKLOG: Final = 1024
"""Each concurrent review has its own connection. One that the kernel drops is tried again only after a second."""

OMISSION_TIMEOUT_SECONDS: Final = 8.0
"""How long the review of a workload waits for the store. The API server waits ten seconds for it."""

DISRUPTION_TIMEOUT_SECONDS: Final = 10.0
"""How long the API server waits for the review of a disruption (base/control/webhook.yaml)."""
DISRUPTION_THREADS: Final = 5
"""One for each member. These reviews can take seconds, so they share no threads with injection."""

log = logging.getLogger("safe-control.webhook")


_Handler = Callable[[web.Request], Awaitable[web.Response]]
_Review = Callable[[dict[str, Any]], dict[str, Any]]
ReadPolicies = Callable[[str, bool], Awaitable[Policies]]
_CreateBundle = Callable[[str], Awaitable[None]]
_FindChanged = Callable[[dict[str, Any], float], Awaitable[dict[str, str] | None]]
_FindPrefix = Callable[[dict[str, Any]], Awaitable[list[str]]]
FindObstacles = Callable[[str, bool], list[str]]
"""Takes a pod's name and whether it is being evicted, and describes why it may not be stopped yet. It may block."""


def application(
    injector: InjectorSettings,
    namespace: str,
    ready: Callable[[], object],
    read: ReadPolicies | None = None,
    find_obstacles: FindObstacles | None = None,
    create_bundle: _CreateBundle | None = None,
    trouble: Callable[[], str] = str,
    find_changed: _FindChanged | None = None,
    find_prefix: _FindPrefix | None = None,
) -> web.Application:
    """Return the web application with the admission routes and the probes. `read` lists a namespace's policies, and
    `create_bundle` gives a namespace the ConfigMap that injected pods mount. `trouble` returns what the replica cannot
    do, ready or not, which is then the text of the readiness probe. `find_changed` finds the outdated Secrets that
    an update goes back to. `find_prefix` returns the words that give an executed command its variables.
    """

    async def mutate(request: web.Request) -> web.Response:
        """Review a pod, and log if it is injected or denied. A dry run leaves no trace."""
        try:
            body = await _read_object(request)
            policies = await _read_policies(read, request, body)
            answer = _within_budget(lambda: review(body, injector, namespace, policies), body, deny)
        except (ValueError, RecursionError) as error:
            return _bad_request(error)
        response = answer["response"]
        _log_outcome(body["request"], response)
        if create_bundle and "patch" in response and not body["request"].get("dryRun"):
            await create_bundle(str(body["request"].get("namespace") or "default"))
        return web.json_response(answer)

    async def mutate_and_close(request: web.Request) -> web.Response:
        """Review a pod on the API server's second attempt, and close the connection.

        The webhook configuration calls /mutate/first and then /mutate, so that a pod is injected even if the first call
        reaches a failed replica. Closing makes the next second attempt reconnect, to a replica that is then an
        endpoint of the Service.
        """
        response = await mutate(request)
        response.force_close()
        return response

    async def validate(request: web.Request) -> web.Response:
        """Review a workload."""
        try:
            body = await _read_object(request)
            policies = await _read_policies(read, request, body)
            decide = functools.partial(review_workload, body, injector, namespace, policies)
            answer = _within_budget(decide, body, warn_of_denial)
        except (ValueError, RecursionError) as error:
            return _bad_request(error)
        return _last_on_connection(answer)

    async def livez(_: web.Request) -> web.Response:
        return web.Response(text="ok\n")

    async def readyz(_: web.Request) -> web.Response:
        status, text = (200, "ok") if ready() else (503, "no valid certificate")
        return web.Response(status=status, text=f"{trouble() or text}\n")

    app = web.Application(client_max_size=MAX_BODY_BYTES)
    app.router.add_post("/mutate/first", mutate)
    app.router.add_post("/mutate", mutate_and_close)
    app.router.add_post("/validate", validate)
    if find_changed is not None:
        app.router.add_post("/omissions", _omission_handler(find_changed, _deny_unknown))
        app.router.add_post("/switch-off", _omission_handler(find_changed, _allow_unknown))
    if find_prefix is not None:
        app.router.add_post("/execs", _exec_handler(find_prefix))
    if find_obstacles is not None:
        handler = _disruption_handler(namespace, find_obstacles)
        app.router.add_post("/updates", handler)
        app.router.add_post("/disruptions", handler)
    app.router.add_get("/livez", livez)
    app.router.add_get("/readyz", readyz)
    return app


async def _read_policies(read: ReadPolicies | None, request: web.Request, body: dict[str, Any]) -> Policies:
    """Return the policies of the review's namespace."""
    if not read or not (pod_namespace := policy_namespace(body)):
        return None
    policies = await read(pod_namespace, needs_services(body))
    _drop_if_given_up(request)
    return policies


def _within_budget(
    decide: Callable[[], dict[str, Any]], body: dict[str, Any], refuse: Callable[[dict[str, Any], str], dict[str, Any]]
) -> dict[str, Any]:
    """Return the answer to a review, or the refusal with the limit that it has exceeded."""
    try:
        return budget.run(decide)
    except budget.OverBudget as exceeded:
        return refuse(body, str(exceeded))


def _log_outcome(reviewed: dict[str, Any], response: dict[str, Any]) -> None:
    """Log a pod that is injected or denied, except in a dry run."""
    if ("patch" in response or not response["allowed"]) and not reviewed.get("dryRun"):
        pod_name = (reviewed["object"].get("metadata") or {}).get("generateName") or reviewed.get("name") or "?"
        # The controller that creates a workload's pods does not show their warnings.
        warnings = "".join(f"; {warning}" for warning in response.get("warnings", ()))
        outcome = f"injected{warnings}" if response["allowed"] else f"denied: {response['status']['message']}"
        log.info("pod %s in %s %s", pod_name, reviewed.get("namespace"), outcome)


def _omission_handler(find_changed: _FindChanged, if_unknown: _Review) -> _Handler:
    """Return the handler that reviews a change of the Secrets that a workload replaces.

    `if_unknown` answers the review if the store cannot be asked.
    """

    async def handle(request: web.Request) -> web.Response:
        try:
            body = await _read_object(request)
            changed = await find_changed(body, OMISSION_TIMEOUT_SECONDS)
            if changed is None:
                return _last_on_connection(if_unknown(body))
            return _last_on_connection(deny(body, omissions.describe_changed(changed)) if changed else allow(body))
        except (ValueError, RecursionError) as error:
            return _bad_request(error)

    return handle


def _deny_unknown(body: dict[str, Any]) -> dict[str, Any]:
    return deny(body, omissions.describe_unknown(dropped_secrets(body)))


def _allow_unknown(body: dict[str, Any]) -> dict[str, Any]:
    return allow(body, omissions.warn_of_unknown(dropped_secrets(body)))


def _exec_handler(find_prefix: _FindPrefix) -> _Handler:
    """Return the handler that reviews a hook which Velero executes. Its command may hold a value, and is not logged."""

    async def handle(request: web.Request) -> web.Response:
        try:
            body = await _read_object(request)
            answer = review_exec(body, await find_prefix(exec_request(body)))
        except (ValueError, RecursionError) as error:
            return _bad_request(error)
        except UnavailableError, ForbiddenError:
            answer = deny(body, "the pod cannot be read, so the command might lack its variables; try again")
        return _last_on_connection(answer)

    return handle


def _last_on_connection(answer: dict[str, Any]) -> web.Response:
    """The API server makes no second attempt at such a review, so it must keep no connection to a replica that may
    fail.
    """
    response = web.json_response(answer)
    response.force_close()
    return response


def _disruption_handler(namespace: str, find_obstacles: FindObstacles) -> _Handler:
    """Return the handler that reviews the eviction or deletion of a member's pod."""
    threads = ThreadPoolExecutor(DISRUPTION_THREADS, thread_name_prefix="disruptions")

    async def handle(request: web.Request) -> web.Response:
        try:
            body = await _read_object(request)
            pod = disrupted_pod(body, namespace)
        except (ValueError, RecursionError) as error:
            return _bad_request(error)
        is_eviction = body["request"].get("subResource") == "eviction"
        # Without a result, an update waits. A store whose reviews come to another store updates its pods itself.
        obstacles = [] if is_eviction else ["this replica of safe-control could not check the members"]
        if pod is not None:
            with contextlib.suppress(TimeoutError):
                check = asyncio.wrap_future(threads.submit(find_obstacles, pod, is_eviction))
                obstacles = await asyncio.wait_for(check, DISRUPTION_TIMEOUT_SECONDS)
        if obstacles:
            log.info("pod %s may not be stopped yet: %s", pod, ", ".join(obstacles))
        return _last_on_connection(review_disruption(body, obstacles))

    return handle


async def _read_object(request: web.Request) -> dict[str, Any]:
    """Return the request's body. Raise ValueError unless it is a JSON object."""
    _drop_if_given_up(request)
    body = json.loads(await request.read())
    if not isinstance(body, dict):
        raise ValueError("not a JSON object")
    return body


def _drop_if_given_up(request: web.Request) -> None:
    """End the request if its client has closed the connection, as the API server does at its timeout.

    Otherwise an overloaded replica would answer only reviews that nobody waits for. This asks the kernel, because the
    event loop notices a close only after the reviews that are queued.
    """
    connection = request.get_extra_info("socket")
    if connection is None or connection.fileno() < 0:
        raise web.HTTPRequestTimeout
    closing = select.poll()
    closing.register(connection, select.POLLRDHUP)
    if closing.poll(0):
        raise web.HTTPRequestTimeout


def _bad_request(error: Exception) -> web.Response:
    return web.json_response({"message": f"no review: {type(error).__name__}"}, status=400)


class WebhookServer:
    """Serves the webhook over HTTPS, and can be started once. `ready` returns whether it should get reviews."""

    def __init__(
        self,
        injector: InjectorSettings,
        namespace: str,
        ready: Callable[[], object],
        read: ReadPolicies | None = None,
        find_obstacles: FindObstacles | None = None,
        create_bundle: _CreateBundle | None = None,
        trouble: Callable[[], str] = str,
        find_changed: _FindChanged | None = None,
        find_prefix: _FindPrefix | None = None,
    ) -> None:
        self._runner = web.AppRunner(
            application(
                injector, namespace, ready, read, find_obstacles, create_bundle, trouble, find_changed, find_prefix
            ),
            access_log=None,
            shutdown_timeout=SHUTDOWN_TIMEOUT_SECONDS,
            keepalive_timeout=KEEPALIVE_SECONDS,
        )
        self.port = 0

    async def start(self, port: int, context: ssl.SSLContext) -> None:
        """Listen on all addresses, and set `self.port` to the bound port. Raises OSError."""
        await self._runner.setup()
        site = web.TCPSite(self._runner, None, port, ssl_context=context, backlog=_BACKLOG)
        try:
            await site.start()
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            raise OSError(
                f"the webhook's port {port} is in use; on the host network, the kubelet uses 10250: choose another "
                "port with `safe install --webhook-port 9443`, or the chart's webhookPort"
            ) from None
        self.port = self._runner.addresses[0][1]

    async def stop(self) -> None:
        await self._runner.cleanup()
