"""Every route of the admin API, one line each. The router, the rights, the rate and the audit log go by this table.

A new route is a line here, its handler, its description in node/api/openapi.py, and its row in docs/access.md.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from aiohttp import web

from node.api import apply, backup, cluster, keys, recovery, restore, secrets, values, workloads
from node.api.admin_api import AdminApi
from node.api.auth import (
    CREATE,
    DELETE,
    GET,
    GET_BACKUP,
    GET_CLUSTER,
    GET_VALUE,
    LIST,
    LIST_SIDECARS,
    UPDATE,
    UPDATE_BACKUP,
    UPDATE_CLUSTER,
    UPDATE_GRANT,
    Need,
)


@dataclasses.dataclass(frozen=True, slots=True)
class Route:
    """`action` is the word for it in audit lines.

    `needs`: rights without which the handler does not run, all of them. `asks`: rights that the handler asks for
    itself, for each thing that the body or the query names. A route with neither that is not `open` is closed to
    everybody.

    `cost`: tokens (node.api.limits). A list and an explanation cost more by their length, an apply by its secrets.

    `open`: it takes no token, so it may show only what is public. `probe`: it is answered however busy the node is, and
    never in the audit log. `reveals`: a read that shows a value, so it is in the audit log like a change. `streams`: it
    takes as long as its bytes flow, whatever the deadline, and is in the audit log."""

    method: str
    path: str
    action: str
    handler: Callable[[AdminApi, web.Request], Awaitable[web.StreamResponse]]
    needs: tuple[Need, ...] = ()
    asks: tuple[Need, ...] = ()
    cost: int = 1
    open: bool = False
    probe: bool = False
    reveals: bool = False
    streams: bool = False


ONE: Final = "/v1/secrets/{namespace}/{name}"
WORKLOAD: Final = "/v1/explain/{namespace}/{serviceaccount}"
BACKUP: Final = "/v1/backup"
_APPLY: Final = (CREATE, UPDATE, UPDATE_GRANT, GET, GET_VALUE)
"""The last two are optional: a dry run compares values only for those who may read them."""
# fmt: off
ROUTES: Final = (
    Route("PUT",    ONE,                "secret.put",       secrets.put,        (CREATE,), asks=(UPDATE, UPDATE_GRANT)),
    Route("GET",    ONE,                "secret.get",       secrets.get,        (GET,)),
    Route("PATCH",  ONE,                "secret.patch",     values.patch,       (UPDATE,)),
    Route("DELETE", ONE,                "secret.delete",    secrets.delete,     (DELETE,)),
    Route("POST",   ONE + "/undelete",  "secret.undelete",  secrets.undelete,   (UPDATE,)),
    Route("POST",   ONE + "/purge",     "secret.purge",     secrets.purge,      (DELETE,)),
    Route("POST",   ONE + "/rollback",  "secret.rollback",  secrets.rollback,   (UPDATE,), asks=(UPDATE_GRANT,)),
    Route("POST",   ONE + "/undo",      "secret.undo",      secrets.undo,       (UPDATE,)),
    Route("GET",    ONE + "/history",   "secret.history",   secrets.history,    (GET,)),
    Route("GET",    ONE + "/value",     "secret.value",     values.value,       (GET, GET_VALUE), reveals=True),
    Route("GET",    ONE + "/rollout",   "secret.rollout",   workloads.rollout,  (GET,), cost=100),
    Route("POST",   ONE + "/grants",    "secret.grants",    secrets.grants,     (UPDATE_GRANT,)),
    Route("GET",    "/v1/secrets",      "secret.list",      secrets.list_page,  (LIST,)),
    Route("POST",   "/v1/apply",        "secret.apply",     apply.apply,        asks=_APPLY),
    Route("GET",    WORKLOAD,           "secret.explain",   workloads.explain,  asks=(GET, LIST)),
    Route("GET",    "/v1/sidecars",     "cluster.sidecars", workloads.sidecars, (LIST_SIDECARS,), cost=100),
    Route("GET",    "/v1/status",       "cluster.status",   cluster.status,     (GET_CLUSTER,), cost=10),
    Route("GET",    "/metrics",         "cluster.metrics",  cluster.metrics,    (GET_CLUSTER,), cost=10),
    Route("PUT",    "/v1/members",      "cluster.resize",   cluster.resize,     (UPDATE_CLUSTER,)),
    Route("GET",    "/v1/recovery",     "recovery.look",    recovery.look,      (GET_CLUSTER,), cost=100),
    Route("POST",   "/v1/recovery",     "recovery.form",    recovery.form_anew, (UPDATE_CLUSTER,)),
    Route("GET",    "/v1/keys",         "keys.status",      keys.status,        (GET_CLUSTER,), cost=10),
    Route("POST",   "/v1/keys",         "keys.turn",        keys.turn,          (UPDATE_CLUSTER,), cost=100),
    Route("GET",    BACKUP,             "backup.save",      backup.save,        (GET_BACKUP,), cost=100, streams=True),
    Route("POST",   BACKUP + "/verify", "backup.verify",    backup.verify,      (GET_BACKUP,), cost=100, streams=True),
    Route("POST",   BACKUP + "/restore","backup.restore", restore.restore,   (UPDATE_BACKUP,), cost=100, streams=True),
    Route("GET",    "/v1/sealing-key",  "seal.key",         cluster.public_key, open=True),
    Route("GET",    "/v1/openapi.json", "api.document",     cluster.document,   open=True),
    Route("GET",    "/livez",           "probe.live",       cluster.live,       open=True, probe=True),
    Route("GET",    "/readyz",          "probe.ready",      cluster.ready,      open=True, probe=True),
)
# fmt: on
BY_ACTION: Final[Mapping[str, Route]] = {route.action: route for route in ROUTES}


async def _nothing(api: AdminApi, request: web.Request) -> web.StreamResponse:
    raise web.HTTPNotFound


UNKNOWN: Final = Route("", "", "unknown", _nothing)
"""What a request without a route counts as: it needs a token, and no right opens anything."""
