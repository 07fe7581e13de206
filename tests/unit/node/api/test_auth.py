"""Authentication and authorization in the admin API."""

import itertools
import re
from pathlib import Path

import pytest
import yaml
from msgspec.structs import replace

from raftsafe.model.api import routes
from raftsafe.model.api.answers import HIDDEN
from raftsafe.model.api.routes import ROUTES
from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.api import auth, context, privacy
from raftsafe.node.kube.reviews import Right

ROOT = Path(__file__).parents[4]
CALLS = [
    ("PUT", "/v1/secrets/a/b"),
    ("GET", "/v1/secrets/a/b"),
    ("DELETE", "/v1/secrets/a/b"),
    ("POST", "/v1/secrets/a/b/undelete"),
    ("POST", "/v1/secrets/a/b/purge"),
    ("POST", "/v1/secrets/a/b/grants"),
    ("GET", "/v1/secrets"),
    ("GET", "/v1/status"),
    ("GET", "/v1/sidecars"),
    ("GET", "/v1/nothing"),
    ("PATCH", "/v1/status"),
]


@pytest.mark.parametrize(("method", "path"), CALLS)
@pytest.mark.parametrize(
    ("header", "status", "code"),
    [
        (None, 401, "unauthenticated"),
        ("", 401, "unauthenticated"),
        ("Bearer", 401, "unauthenticated"),
        ("Bearer ", 401, "unauthenticated"),
        ("Basic Z29vZC10b2tlbg==", 401, "unauthenticated"),
        ("good-token", 401, "unauthenticated"),
        ("Bearer bad", 401, "token_malformed"),
        ("Bearer expired-token", 401, "token_expired"),
        ("Bearer workload-token", 403, "forbidden"),
    ],
)
async def test_every_route_rejects_missing_or_invalid_credentials(api, method, path, header, status, code):
    if status == 403 and path == "/v1/nothing":
        status, code = 404, "not_found"  # there is nothing to have a right to
    if status == 403 and method == "PATCH":
        status, code = 405, "method_not_allowed"
    headers = {} if header is None else {"Authorization": header}
    answer = await api.call(method, path, {"fields": {"value": ""}} if method == "PUT" else None, token=None, **headers)
    assert (answer.status, answer.code) == (status, code)
    assert ("WWW-Authenticate" in answer.headers) == (status == 401)
    assert answer.json["hint"]
    assert len(api.node.store) == 0


async def test_two_authorization_headers_are_rejected(api):
    headers = [("Authorization", "Bearer good-token"), ("Authorization", "Bearer workload-token")]
    async with api.session.get("/v1/status", headers=headers) as response:
        assert response.status in (400, 401)


async def test_the_scheme_is_not_case_sensitive(api):
    assert (await api.call("GET", "/v1/status", token=None, Authorization="bearer  good-token")).status == 200


async def test_unreachable_issuer_returns_503(api):
    api.node.authorizer.broken = Retry("the issuer's keys are not known", hint="try again", after=2)
    answer = await api.call("GET", "/v1/status")
    assert (answer.status, answer.code, answer.headers["Retry-After"]) == (503, "unavailable", "2")


SA = "system:serviceaccount:payments:api"
NEEDED = [
    ("PUT", "/v1/secrets/a/b", {("create", "safesecrets"), ("update", "safesecrets")}),
    ("GET", "/v1/secrets/a/b", {("get", "safesecrets")}),
    ("DELETE", "/v1/secrets/a/b", {("delete", "safesecrets")}),
    ("POST", "/v1/secrets/a/b/undelete", {("update", "safesecrets")}),
    ("POST", "/v1/secrets/a/b/purge", {("delete", "safesecrets")}),
    ("POST", "/v1/secrets/a/b/grants", {("update", "safesecrets/grant")}),
    ("GET", "/v1/secrets?namespace=a", {("list", "safesecrets")}),
]
BODIES = {"PUT": {"fields": {"value": "eA=="}}, "POST": {"add": ["a/x"]}}


@pytest.mark.parametrize(("method", "path", "needed"), NEEDED)
async def test_route_requires_exactly_its_declared_permissions(api, method, path, needed):
    await api.put("a/b")

    async def call():
        return await api.call(method, path, BODIES.get(method), token="workload-token")

    for missing in needed:
        api.node.authorizer.rights[SA] = {(verb, what, "a", "*") for verb, what in needed - {missing}}
        answer = await call()
        assert answer.code == "forbidden"
        assert f"{missing[0]} {missing[1]}.raftsafe.io in namespace a" in answer.json["detail"]
        assert "in the namespace a" in answer.json["hint"]
    api.node.authorizer.rights[SA] = {(verb, what, "other", "*") for verb, what in needed}
    assert (await call()).code == "forbidden"
    api.node.authorizer.rights[SA] = {(verb, what, "a", "*") for verb, what in needed}
    answer = await call()
    assert answer.status != 403, answer.body


@pytest.mark.parametrize("route", ROUTES, ids=lambda route: route.action)
def test_role_in_the_hint_has_all_permissions_of_the_route(route):
    """Reading a value named two roles, one after the other."""
    found = yaml.safe_load_all((ROOT / "statefulset/base/rbac/roles.yaml").read_text())
    roles = {one["metadata"]["name"]: one["rules"] for one in found}
    asked = tuple(auth.right_of(need, "a/b", "a") for need in route.needs)
    hints = {auth._role_hint(right, asked) for right in asked}
    for hint in hints:
        named = re.findall(r"-(viewer|editor|revealer|operator|backup)\b", hint)
        assert named
        for right, rules in itertools.product(asked, (roles[f"raftsafe-{role}"] for role in named)):
            assert any(right.what in rule["resources"] and right.verb in rule["verbs"] for rule in rules), hint
    assert len(hints) <= 1


async def test_reading_a_value_names_one_role_for_both_rights(api):
    await api.put("a/b")
    for held in (set(), {("get", "safesecrets", "a", "*")}):
        api.node.authorizer.rights[SA] = held
        answer = await api.call("GET", "/v1/secrets/a/b/value", token="workload-token")
        assert answer.code == "forbidden" and "raftsafe-revealer" in answer.json["hint"]


async def test_put_with_grants_requires_the_grant_permission(api):
    api.node.authorizer.rights[SA] = {("create", "safesecrets", "a", "*"), ("update", "safesecrets", "a", "*")}
    body = {"fields": {"value": "eA=="}}
    assert (await api.call("PUT", "/v1/secrets/a/b", body, token="workload-token")).status == 200
    answer = await api.call("PUT", "/v1/secrets/a/b", {**body, "grants": ["*/*"]}, token="workload-token")
    assert answer.code == "forbidden" and "safesecrets/grant" in answer.json["detail"]
    record = api.node.store.get("a/b")
    assert record.version == 1 and record.grants == ()


async def test_listing_all_namespaces_requires_cluster_wide_permission(api):
    api.node.authorizer.rights[SA] = {("list", "safesecrets", "a", "")}
    ask = {"token": "workload-token"}
    assert (await api.call("GET", "/v1/secrets?namespace=a", **ask)).status == 200
    for query in ("", "?namespace=", "?namespace=b", "?namespace=a&namespace=a", "?namespace=A", "?prefix=a/"):
        answer = await api.call("GET", f"/v1/secrets{query}", **ask)
        assert answer.code == "forbidden" and answer.json["hint"], query


async def test_permission_is_reviewed_for_the_secret_by_name(api):
    await api.call("GET", "/v1/secrets/a/b")
    assert api.node.authorizer.asked == [Right("get", "safesecrets", "", "a", "b")]


async def test_group_membership_alone_gives_no_access(api):
    assert (await api.call("GET", "/v1/status", token="workload-token")).code == "forbidden"


async def test_unauthenticated_request_is_rejected_without_reading_its_body(api):
    headers = {"Content-Type": "application/json", "Authorization": "Bearer bad"}

    async def body():
        yield b" " * 1000

    async with api.session.put("/v1/secrets/a/b", data=body(), headers=headers) as response:
        assert response.status == 401


async def test_probes_and_openapi_need_no_token(api):
    for path in ("/livez", "/readyz", "/v1/openapi.json"):
        assert (await api.call("GET", path, token=None)).status == 200


@pytest.mark.parametrize("subject", [None, "socket:safe-0:uid:1234"])
async def test_caller_without_user_or_trusted_process_is_denied(node, subject):
    context.enter(context.RequestContext("r", "secret.get", "", node.clock.now() + 60, node.clock, subject=subject))
    assert not await auth.has_optional_permission(node.services, routes.GET_CLUSTER)
    with pytest.raises(Rejected) as caught:
        await auth.require(node.services, routes.GET_VALUE, "a/b")
    assert caught.value.code == "forbidden"


@pytest.mark.parametrize(
    ("action", "method", "path"),
    [("secret.value", "GET", "/v1/secrets/a/b/value"), ("secret.delete", "DELETE", "/v1/secrets/a/b")],
)
async def test_handler_that_omits_its_permission_check_is_denied(api, monkeypatch, action, method, path):
    await api.put("a/b")
    route = routes.BY_ACTION[action]
    monkeypatch.setitem(routes.BY_ACTION, action, replace(route, needs=(), asks=route.needs))
    assert (await api.call(method, path, token="workload-token")).status == 403
    assert not api.node.store.get("a/b").deleted


async def test_filter_hides_pod_whose_namespace_it_did_not_check(api):
    await api.put("a/b", grants=["*/*"])
    api.node.sidecars.add("api-0", {"a/b": 1})
    record = api.node.store.get("a/b")
    (pod,) = [pod async for pod in api.node.sidecars.rollout(record)]
    pod_filter = await privacy.filter_for(api.node.services, [record])
    assert pod_filter.pod("a/b", pod).namespace == HIDDEN
