"""The responses and permissions of the explain, rollout and sidecars routes. The tests of delivery cover which
pods count in a rollout.
"""

import pytest

from raftsafe.node.api import workloads
from raftsafe.sidecar.wire.messages import Report

SA = "system:serviceaccount:payments:api"


async def test_explain_covers_one_secret_or_all_granted_ones(api):
    await api.put("pay/db", grants=["pay/api"])
    await api.put("pay/other", grants=["pay/*"])
    await api.put("pay/none")
    one = (await api.call("GET", "/v1/explain/pay/api?secret=pay/db")).json
    assert (one["workload"], one["total"]) == ("pay/api", 1)
    assert one["verdicts"][0]["allowed"] and one["verdicts"][0]["rule"] == "pay/api"
    none = (await api.call("GET", "/v1/explain/pay/api?secret=pay/none")).json["verdicts"][0]
    assert none["code"] == "not_granted" and none["hint"] == "safe grant pay/none pay/api"
    every = (await api.call("GET", "/v1/explain/pay/api")).json
    assert [verdict["secret"] for verdict in every["verdicts"]] == ["pay/db", "pay/other"] and every["total"] == 2
    first = (await api.call("GET", "/v1/explain/pay/api?limit=1&namespace=pay")).json
    assert (len(first["verdicts"]), first["total"]) == (1, 2)


@pytest.mark.parametrize(
    ("path", "right"),
    [
        ("?secret=pay/db", ("get", "safesecrets", "pay", "*")),
        ("?namespace=pay", ("list", "safesecrets", "pay", "")),
        ("", ("list", "safesecrets", "", "")),
    ],
)
async def test_explain_requires_get_or_list_permission(api, path, right):
    await api.put("pay/db")
    for rights, status in (
        (set(), 403),
        ({("get", "safesecrets", "shop", "*"), ("list", "safesecrets", "shop", "")}, 403),
        ({right}, 200),
    ):
        api.node.authorizer.rights[SA] = rights
        answer = await api.call("GET", f"/v1/explain/pay/api{path}", token="workload-token")
        assert answer.status == status, answer.body
        if status == 403:
            assert b"granted" not in answer.body


@pytest.mark.parametrize(
    "path",
    [
        "pay/API",
        "pay/api?secret=x",
        "pay/api?secret=",
        "pay/api?namespace=X",
        "pay/api?secret=a/b&namespace=a",
        "pay/*",
    ],
)
async def test_malformed_explain_request_is_rejected(api, path):
    assert (await api.call("GET", f"/v1/explain/{path}")).code == "invalid"


async def test_rollout_lists_local_pods_with_reasons(api, monkeypatch):
    monkeypatch.setattr(workloads, "SIDECARS_PER_SLICE", 2)
    await api.put("a/b", grants=["payments/api"])
    await api.put("a/b")
    sidecars = api.node.sidecars
    for number in range(3):
        sidecars.add(f"new-{number}", {"a/b": 2})
    sidecars.add("old", {"a/b": 1})
    sidecars.add("full", {"a/b": 1}, error="no_space")
    sidecars.add("other", {}, serviceaccount="other")
    sidecars.add("asks", {}, serviceaccount="other", want=frozenset({"a/b"}))
    answer = (await api.call("GET", "/v1/secrets/a/b/rollout")).json
    assert (answer["name"], answer["version"], answer["node"]) == ("a/b", 2, "safe-0")
    assert (answer["current"], answer["total"], answer["stale"]) == (3, 5, False)
    assert answer["members"] == ["safe-0"] and answer["index"] == api.node.raft.index
    assert {one["pod"]: (one["version"], one["reason"], one["counts"]) for one in answer["pods"]} == {
        "new-0": (2, "", True),
        "new-1": (2, "", True),
        "new-2": (2, "", True),
        "old": (1, "behind", True),
        "full": (1, "no_space", True),
        "asks": (None, "not_granted", False),
    }


async def test_a_rollout_is_answered_without_a_quorum(api):
    await api.put("a/b")
    api.node.raft.quorum = False
    answer = (await api.call("GET", "/v1/secrets/a/b/rollout")).json
    assert answer["stale"] is True and answer["pods"] == [] and (answer["current"], answer["total"]) == (0, 0)


async def test_rollout_of_a_missing_secret_is_rejected(api):
    assert (await api.call("GET", "/v1/secrets/a/b/rollout")).code == "not_found"
    await api.put("a/b")
    await api.call("DELETE", "/v1/secrets/a/b")
    assert (await api.call("GET", "/v1/secrets/a/b/rollout")).code == "deleted"
    assert (await api.call("GET", "/v1/secrets/a/b/rollout?x=1")).code == "invalid"


async def test_sidecars_are_listed(api):
    api.node.sidecars.add("p1", {"a/b": 1}, error="no_space", stale=True, want=frozenset({"a/c", "a/b"}))
    assert (await api.call("GET", "/v1/sidecars")).json == [
        {
            "pod": "p1",
            "namespace": "payments",
            "serviceaccount": "api",
            "node": "safe-0",
            "since_ms": 1_700_000_000_000,
            "index": 1,
            "placed": {"a/b": 1},
            "want": ["a/b", "a/c"],
            "error": "no_space",
            "connected": True,
            "stale": True,
            "left": False,
            "at_ms": 0,
            "mode": "run",
            "agent": "test",
            "render": None,
            "notify": None,
            "notified": None,
            "notify_failed": None,
            "staleness_ms": None,
            "told": None,
            "unwell": None,
            "notify_check": None,
            "optional": [],
            "pinned": [],
            "notify_kind": "http",
            "verifies": False,
            "holds": False,
            "tries_at_startup": False,
            "named": [],
            "started": None,
            "missing": None,
            "denied": {},
            "former": [],
        }
    ]


async def test_sidecars_are_listed_without_a_quorum(api):
    """They are told all the same, with the word that what they hold may not be the newest."""
    for number in range(600):
        api.node.sidecars.add(f"p{number}", {})
    for quorum, stale in ((True, "false"), (False, "true")):
        api.node.raft.quorum = quorum
        answer = await api.call("GET", "/v1/sidecars")
        assert answer.headers["Raftsafe-Stale"] == stale
        assert [one["pod"] for one in answer.json] == [f"p{number}" for number in range(600)]


async def test_sidecar_list_includes_reported_health(api):
    api.node.sidecars.add("p1", {}, report=Report("app.env: no field", "HTTP 500", 3, 1, 9000))
    [one] = (await api.call("GET", "/v1/sidecars")).json
    assert (one["render"], one["notify"], one["notified"], one["notify_failed"], one["staleness_ms"]) == (
        "app.env: no field", "HTTP 500", 3, 1, 9000,
    )  # fmt: skip
