"""The fake token and access reviews of `safe dev`, and the shipped roles compared with the table of permissions."""

import pytest

from raftsafe.dev.reviews import ACCESS, AUDIENCE, TOKENS, ReviewApi, permits
from raftsafe.model.api.routes import GET_BACKUP, GET_VALUE, ROUTES, UPDATE_GRANT, Need

NODE = {"aud": [AUDIENCE], "sub": "system:serviceaccount:raftsafe:safe-node"}
EVERY = {need for route in ROUTES for need in (*route.needs, *route.asks)}


def claims(token: str):
    """ "namespace serviceaccount audience [pod]"."""
    words = token.split()
    if len(words) < 3:
        return None
    bound = {"namespace": words[0], "serviceaccount": {"name": words[1], "uid": "u"}}
    if len(words) == 4:
        bound["pod"] = {"name": words[3], "uid": f"uid-{words[3]}"}
    return {"aud": [words[2]], "sub": f"system:serviceaccount:{words[0]}:{words[1]}", "kubernetes.io": bound}


@pytest.fixture
def api() -> ReviewApi:
    return ReviewApi(claims)


def ask(api: ReviewApi, path: str, bearer: str = f"raftsafe safe-node {AUDIENCE}", **spec):
    return api.answer(path, bearer, {"spec": spec})


def may(api: ReviewApi, user: str, need: Need, namespace: str = "pay", groups: tuple[str, ...] = ()) -> bool:
    attributes = {
        "group": "raftsafe.io",
        "resource": need.resource,
        "subresource": need.subresource,
        "verb": need.verb,
        "namespace": "" if need.scope == "cluster" else namespace,
    }
    status, answer = ask(api, ACCESS, user=user, groups=groups, resourceAttributes=attributes)
    assert status == 201
    return bool(answer["status"]["allowed"])


def test_operator_and_revealer_together_have_every_permission(api):
    for role in ("raftsafe-operator", "raftsafe-revealer"):
        api.bind(role, "root")
    assert all(may(api, "root", need) for need in EVERY)


def test_only_the_expected_roles_may_read_values(api):
    for role in api.roles:
        api.bind(role, role)
    assert {role for role in api.roles if may(api, role, GET_VALUE)} == {"raftsafe-revealer"}


def test_the_viewer_changes_nothing_and_sees_the_rest(api):
    api.bind("raftsafe-viewer", "viewer")
    for need in EVERY - {GET_VALUE, GET_BACKUP, UPDATE_GRANT}:
        assert may(api, "viewer", need) == (need.verb in ("get", "list")), need
    assert not may(api, "viewer", UPDATE_GRANT) and not may(api, "viewer", GET_BACKUP)


def test_namespaced_binding_applies_only_to_its_namespace(api):
    api.bind("raftsafe-editor", "devs", "pay")
    assert may(api, "alice", Need("update"), groups=("devs",)) and may(api, "alice", UPDATE_GRANT, groups=("devs",))
    assert not may(api, "alice", Need("update"), "shop", groups=("devs",))
    assert not may(api, "alice", Need("list"), "", groups=("devs",))
    assert not may(api, "alice", Need("update"))
    assert not may(api, "alice", Need("get", "safeclusters", scope="cluster"), groups=("devs",))


@pytest.mark.parametrize(("name", "fits"), [("db", True), ("other", False), ("", False)])
def test_rule_with_resource_names_applies_only_to_them(name, fits):
    rule = {"apiGroups": ["g"], "resources": ["r"], "verbs": ["*"], "resourceNames": ["db"]}
    assert permits(rule, {"group": "g", "resource": "r", "verb": "get", "name": name}) == fits


def test_only_the_nodes_are_answered(api):
    assert ask(api, TOKENS, "rubbish", token="x")[0] == 401
    assert ask(api, TOKENS, f"pay api {AUDIENCE}", token="x")[0] == 403
    assert ask(api, TOKENS, "raftsafe safe-node raftsafe", token="x")[0] == 401
    assert ask(api, TOKENS, token="x")[0] == 201


def test_a_token_is_good_for_its_audience_until_its_pod_is_deleted(api):
    def good(token: str, *audiences: str) -> bool:
        return bool(ask(api, TOKENS, token=token, audiences=list(audiences))[1]["status"].get("authenticated"))

    assert good("pay api raftsafe web", "raftsafe") and not good("pay api raftsafe web")
    assert not good("pay api raftsafe web", "other")
    api.delete_pod("uid-web")
    assert not good("pay api raftsafe web", "raftsafe") and good("pay api raftsafe two", "raftsafe")


def test_switches_inject_their_faults(api):
    api.switches.status = 429
    assert ask(api, TOKENS, token="x")[0] == 429
    api.switches.away = True
    assert ask(api, TOKENS, token="x")[0] == 0
    assert api.requests[TOKENS] == 2
