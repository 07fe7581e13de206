"""The route table matches the router, the permissions, the OpenAPI document and the handlers."""

import base64
import re

import pytest
from msgspec.structs import replace

from raftsafe.model.api import routes
from raftsafe.model.api.routes import BY_ACTION, GET_VALUE, LIST_SIDECARS, ROUTES, UPDATE_GRANT, Need, Route
from raftsafe.node.api import auth
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.api.handlers import HANDLERS
from raftsafe.node.api.limits import RequestLimits
from raftsafe.node.api.middleware import UNKNOWN_ROUTE, router
from raftsafe.node.api.openapi import document
from raftsafe.node.backup.header import RECOVERY_KEY
from raftsafe.node.kube.reviews import Right

DOCUMENT = document()
EVERY = pytest.mark.parametrize("route", ROUTES, ids=lambda route: route.action)
VALUE = base64.b64encode(b"v").decode()
BODIES = {
    "secret.put": {"fields": {"value": VALUE}, "grants": ["a/x"]},
    "secret.patch": {"fields": {"value": VALUE}},
    "secret.rollback": {"to": 1},
    "secret.grants": {"add": ["a/x"]},
    "secret.apply": {"secrets": [{"name": "a/b", "fields": {"value": VALUE}, "grants": ["a/x"]}]},
    "recovery.form": {"member": "safe-0.abc", "index": 0},
    "cluster.resize": {"size": 3},
    "quota.set": {"namespace": "a", "secrets": 1},
    "keys.turn": {"key": "root", "action": "rotate"},
    "keys.kms": {"enabled": False},
}
"""Bodies for which a route needs all the rights it can need."""


def looks(need: Need) -> bool:
    return need.verb in ("get", "list")


def test_each_route_has_a_unique_action_and_a_handler():
    assert sorted(HANDLERS) == sorted(route.action for route in ROUTES)


def test_only_the_listed_routes_need_no_token():
    assert {route.action for route in ROUTES if route.open} == {"probe.live", "probe.ready", "api.document", "seal.key"}
    assert all(route.open for route in ROUTES if route.probe)


def test_the_router_has_these_routes_and_none_answers_head_or_options(node):
    routes = router(AdminApi(node.services, RequestLimits())).routes()
    served = {(route.method, route.resource.canonical) for route in routes}
    assert served == {(route.method, route.path) for route in ROUTES}
    assert {route.method for route in routes} == {"PUT", "GET", "PATCH", "DELETE", "POST"}


@EVERY
def test_route_is_either_open_or_requires_a_permission(route: Route):
    assert route.open != bool(route.needs or route.asks)


@EVERY
def test_read_permissions_allow_no_change(route: Route):
    if not route.open:
        changes = any(not looks(need) for need in route.needs or route.asks)
        assert changes == (route.method != "GET" and route.action != "backup.verify"), "a body to be read, no change"


@EVERY
def test_reading_a_value_needs_its_own_permission_and_is_audited(route: Route):
    assert (GET_VALUE in route.needs) == route.reveals == (route.action == "secret.value")


@EVERY
async def test_handler_checks_exactly_its_declared_permissions(api, route: Route):
    for _ in range(2):
        await api.put("a/b")
    body = BODIES.get(route.action)
    if route.action.startswith("backup."):
        await api.put(RECOVERY_KEY, base64.b64encode(bytes(range(32))))
        body = (await api.call("GET", "/v1/backup")).body if route.method == "POST" else None
    api.node.authorizer.asked.clear()
    path = route.path.replace("{namespace}", "a").replace("{name}", "b").replace("{serviceaccount}", "x")
    narrowed = {"secret.explain": "?secret=a/b", "quota.list": "?namespace=a"}
    for one in {path, path + narrowed.get(route.action, "")}:
        answer = await api.call(route.method, one, body)
        assert answer.status == 200 or route.action in (
            "secret.undelete",
            "secret.undo",
            "secret.rotate",
            "recovery.form",
        ), answer.body
    if route.action == "secret.rollback":
        await api.call("POST", path, {"to": 1, "with_grants": True})
    needs = [*route.needs, *route.asks]
    if route.action == "secret.history":
        needs.append(LIST_SIDECARS)  # it only reveals the name of the author, which is of another namespace
        await api.call("GET", f"{path}?compare=true")
    if route.action == "secret.apply":
        await api.call("POST", f"{path}?dry_run=true", body)
    if GET_VALUE in needs:
        needs.append(routes.CREATE_VALUE)
    asked = {(right.verb, right.what) for right in api.node.authorizer.asked}
    assert asked == {(need.verb, auth.right_of(need, "a/b", "").what) for need in needs}


@EVERY
def test_the_document_says_which_routes_are_open(route: Route):
    assert (DOCUMENT["paths"][route.path][route.method.lower()].get("security") == []) == route.open


async def test_route_without_permissions_is_denied_to_everyone(api, monkeypatch):
    monkeypatch.setitem(BY_ACTION, "cluster.status", replace(BY_ACTION["cluster.status"], needs=()))
    assert (await api.call("GET", "/v1/status")).code == "forbidden"
    monkeypatch.delitem(BY_ACTION, "cluster.status")
    assert not (UNKNOWN_ROUTE.open or UNKNOWN_ROUTE.needs or UNKNOWN_ROUTE.asks)
    assert (await api.call("GET", "/v1/status")).code == "forbidden"


def test_permission_is_resolved_by_its_scope():
    needs = (routes.GET, UPDATE_GRANT, routes.LIST, routes.GET_CLUSTER)
    assert [auth.right_of(need, "pay/db", "") for need in needs] == [
        Right("get", "safesecrets", "", "pay", "db"),
        Right("update", "safesecrets", "grant", "pay", "db"),
        Right("list", "safesecrets", "", "", ""),
        Right("get", "safeclusters", "", "", ""),
    ]
    assert auth.right_of(routes.LIST, "", "pay") == Right("list", "safesecrets", "", "pay", "")


def test_permission_is_formatted_for_messages():
    assert (
        str(Right("get", "safesecrets", "value", "pay", "db")) == "get safesecrets/value.raftsafe.io in namespace pay"
    )
    assert str(Right("list", "safesecrets", "", "", "")) == "list safesecrets.raftsafe.io in all namespaces"
    assert str(Right("get", "safeclusters", "", "", "")) == "get safeclusters.raftsafe.io"


@EVERY
def test_the_document_names_every_permission_of_a_route(route: Route):
    description = DOCUMENT["paths"][route.path][route.method.lower()]["description"]
    for need in (*route.needs, *route.asks):
        what = f"{need.resource}/{need.subresource}".rstrip("/")
        assert re.search(rf" {need.verb} on {what}(?!/)", description)
        assert not need.name or f"`{need.name}`" in description
    assert ("Requires no token." in description) == route.open
