"""Authenticates callers of the admin API, and authorizes their requests with Kubernetes RBAC.

A caller presents a bearer token, or connects to the Unix socket. A service account's token must be for the admin
audience, so a sidecar's token gives no access here. The API server checks other tokens (node/tokens/authorizer.py).
Tokens are cached in memory, and never logged.

Authorization fails closed. A permission is denied unless the caller is a trusted process on the socket, or the API
server allows it. If the API server cannot be asked, the caller is told to retry. A request for which no permission was
allowed can neither propose a command through `AdminApi` nor get its handler's response (`require_authorized`).

A `Need` is a permission as a route declares it. A `Right` is that permission for a specific namespace and name.
"""

import asyncio
import enum
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from aiohttp import web
from msgspec.structs import replace

from raftsafe.model.api.routes import CLUSTERS, CREATE_VALUE, GET_VALUE, AnyRoute, Need
from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.api import context
from raftsafe.node.api.interfaces import Services
from raftsafe.node.api.unix_socket import client_process
from raftsafe.node.kube.reviews import Right, User
from raftsafe.sidecar.wire import names

OPTIONAL_REVIEW_TIMEOUT_SECONDS: Final = 1.0
"""How long to wait for the review of a permission that the request does not require."""


class Decision(enum.Enum):
    """The result of checking one permission. Compare it with `is Decision.ALLOW`, so that anything else denies."""

    ALLOW = enum.auto()
    DENY = enum.auto()


def right_of(need: Need, secret: str, namespace: str) -> Right:
    """Resolve a declared permission against a `secret` (namespace/name) or a `namespace` ("" for all), by its scope."""
    if need.scope == "secret":
        namespace, _, name = secret.partition("/")
        return Right(need.verb, need.resource, need.subresource, namespace, name)
    return Right(need.verb, need.resource, need.subresource, namespace if need.scope == "namespace" else "", need.name)


def _rights_for(services: Services, need: Need, secret: str, namespace: str) -> list[Right]:
    """Return the rights that this store demands for a declared permission. Every check resolves its `Need` here, so
    that nothing which shows or compares a value can miss strict reveal.
    """
    right = right_of(need, secret, namespace)
    if services.settings.strict_reveal and need.subresource == GET_VALUE.subresource:
        return [right, replace(right, verb=CREATE_VALUE.verb)]
    return [right]


async def authenticate(request: web.BaseRequest, services: Services) -> None:
    """Identify the caller, and record it in the request's context.

    Raises Rejected for a missing or invalid token (401) or an untrusted process on the socket (403), and Retry if the
    token cannot be reviewed now.
    """
    ctx = context.current()
    if (process := client_process(request)) is not None:
        ctx.remote = f"socket: pid {process.pid}"
        ctx.subject = f"socket:{services.settings.name}:uid:{process.uid}"
        if not process.trusted:
            raise Rejected(
                "only this node's own user and root can use the socket", code="forbidden", hint="use a token"
            )
        ctx.is_trusted_process = True
        return
    ctx.user = await services.authorizer.authenticate(_bearer_token(request))
    ctx.subject = ctx.user.name
    ctx.team = ctx.user.team


async def team_of(request: web.BaseRequest, services: Services) -> str:
    """Return the caller's team if it is known without a review by the API server, and otherwise "".

    The team (`User.team`) is the namespace of a service account. Raises Rejected if the request has no bearer token.
    """
    return "" if client_process(request) is not None else await services.authorizer.team_of(_bearer_token(request))


def _bearer_token(request: web.BaseRequest) -> str:
    """Return the token in the request's only Authorization header. Raises Rejected if there is none."""
    headers = request.headers.getall("Authorization", [])
    header = headers[0] if len(headers) == 1 else ""
    scheme, _, token = header.partition(" ")
    token = token.strip()
    if scheme.lower() != "bearer" or not token:
        raise Rejected(
            "the request has no bearer token",
            code="unauthenticated",
            hint="send the header Authorization: Bearer <token>, with a token issued for the audience raftsafe-admin",
        )
    return token


async def _decide(right: Right, review: Callable[[User, Right], Awaitable[bool]]) -> Decision:
    """Decide whether the current caller has `right`. Every permission check of the admin API goes through here.

    `review` asks the API server, and raises Retry if it cannot.
    """
    ctx = context.current()
    if ctx.is_trusted_process:
        return Decision.ALLOW  # it could read the root key anyway; see unix_socket.py
    if ctx.user is not None and await review(ctx.user, right):
        return Decision.ALLOW
    return Decision.DENY


async def authorize_route(request: web.BaseRequest, services: Services, route: AnyRoute) -> str:
    """Require every permission in `route.needs`. Call it after `authenticate`.

    The handler checks `route.asks` itself, and a route with neither is denied to everyone. Returns the namespace in
    which the first permission was checked, for pacing, or "" if there is none. Raises Rejected if a permission is
    denied or the path is invalid, and Retry if a permission cannot be reviewed now.
    """
    if not route.needs and not route.asks:
        raise Rejected("access to this route is denied", code="forbidden", hint="the route declares no permissions")
    ctx = context.current()
    secret = context.secret_name(ctx) if "name" in ctx.path_params else ""
    namespace = _query_namespace(request)
    rights = [right for need in route.needs for right in _rights_for(services, need, secret, namespace)]
    if not rights:
        return ""
    await _require_all(services, rights)
    return rights[0].namespace


async def require(services: Services, need: Need, secret: str = "", namespace: str = "") -> None:
    """Require a permission that depends on the request's body or query, on `secret` (namespace/name) or in `namespace`.

    Raises Rejected if it is denied, and Retry if it cannot be reviewed now.
    """
    await _require_all(services, _rights_for(services, need, secret, namespace))


async def _require_all(services: Services, rights: Sequence[Right]) -> None:
    for right in rights:
        if await _decide(right, services.authorizer.may) is not Decision.ALLOW:
            raise _forbidden_error(right, rights)
    context.current().authorized = True


def require_authorized() -> None:
    """Raise Rejected unless a required permission has been allowed for the current request.

    This catches a handler that is responsible for all of its route's checks, and makes none.
    """
    if not context.current().authorized:
        raise Rejected("access to this route is denied", code="forbidden", hint="the route checked no permission")


async def has_optional_permission(services: Services, need: Need, namespace: str = "", secret: str = "") -> bool:
    """Return whether the caller has a permission that the request does not require, but that changes its response.

    A permission that cannot be reviewed in time counts as denied.
    """
    try:
        async with asyncio.timeout(OPTIONAL_REVIEW_TIMEOUT_SECONDS):
            for right in _rights_for(services, need, secret, namespace):
                if await _decide(right, services.authorizer.holds) is not Decision.ALLOW:
                    return False
    except Retry, TimeoutError:
        return False
    return True


def _query_namespace(request: web.BaseRequest) -> str:
    """Return the namespace that the query selects, or "" for all namespaces.

    A repeated or malformed parameter counts as all namespaces, which needs more permissions. Decoding rejects it later.
    """
    if not request.rel_url.raw_query_string:
        return ""  # the common case, which avoids parsing the query
    given = request.query.getall("namespace", [])
    return given[0] if len(given) == 1 and names.is_namespace(given[0]) else ""


def _forbidden_error(right: Right, rights: Sequence[Right]) -> Rejected:
    """Return the error for a denied `right`. Its hint names one role for all the `rights` that the request needs."""
    hint = _role_hint(right, rights)
    if any((each.verb, each.subresource) == (CREATE_VALUE.verb, CREATE_VALUE.subresource) for each in rights):
        hint += "; a role of your own needs get and create on safesecrets/value"
    return Rejected(f"{context.current().subject} may not {right}", code="forbidden", hint=hint)


ROLES: Final = ("viewer", "editor", "revealer")
"""The ClusterRoles for secrets, ordered so that the last one that a route needs includes its other permissions."""


def _role_for(right: Right) -> str:
    """Return the least privileged ClusterRole that includes `right`, without the "raftsafe-" prefix."""
    role_for_verb = "viewer" if right.verb in ("get", "list") else "editor"
    return {"value": "revealer", "grant": "editor"}.get(right.subresource, role_for_verb)


def _role_hint(right: Right, rights: Sequence[Right]) -> str:
    """Return a hint that names the role with all of `rights`, and where to bind it."""
    if right.subresource == "backup":
        roles = "raftsafe-operator" if right.verb == "update" else "raftsafe-backup or raftsafe-operator"
        return f"bind the ClusterRole {roles} to the user with a ClusterRoleBinding"
    if right.resource == CLUSTERS:
        roles = "raftsafe-operator" if right.verb == "update" else "raftsafe-viewer or raftsafe-operator"
        return f"bind the ClusterRole {roles} to the user with a ClusterRoleBinding"
    role = max(map(_role_for, rights), key=ROLES.index)
    if not right.namespace:
        return f"specify a namespace, or bind the ClusterRole raftsafe-{role} to the user with a ClusterRoleBinding"
    return f"bind the ClusterRole raftsafe-{role} to the user with a RoleBinding in the namespace {right.namespace}"
