"""How each route handles and reports a canary."""

import base64
from typing import Any

import pytest

from raftsafe.model.canaries import Evidence, Gap, Step, Way

from ....fakes.plans import BOTH_FORMS, first_pod, participant
from .canary_steps import PATH, advance, canary, release, settle


@pytest.fixture
async def tried(api: Any) -> Any:
    """An API whose secret has version 2 in a canary."""
    await api.put("payments/db", b"one", grants=["payments/api"])
    assert (await api.put("payments/db", b"two", canary=True)).json["version"] == 2
    return api


async def test_running_canary_is_shown(tried: Any) -> None:
    since = tried.node.store.get("payments/db").canary.since_ms
    shown = {"version": 2, "before": 1, "wave": 1, "waves": 2, "since_ms": since, "state": "running", "why": ""}
    shown |= {"pod": "", "absent": False, "is_planned": False, "first_pods": [], "is_blocked": False, "behind": ""}
    assert await canary(tried) == shown
    assert (await tried.call("GET", "/v1/secrets")).json["secrets"][0]["canary"] == shown
    assert (await tried.call("GET", f"{PATH}/rollout")).json["canary"] == shown
    await settle(tried)
    assert await canary(tried) is None


@pytest.mark.parametrize("store_level", BOTH_FORMS)
async def test_plan_is_shown_unless_the_secret_is_deleted(tried: Any) -> None:
    watched = first_pod(
        "payments/api-0", way=Way.HOLD, step=Step.WATCHED, watched_until_ms=90_000, restart_generation=4
    )
    stuck = {"way": Way.RESTART, "evidence": Evidence.PROBE, "turn": 2, "is_required": False, "is_failing": True}
    blocked = participant("payments/StatefulSet/db", **stuck, obstacle=Gap.UNREADY_POD, blocking_pod="payments/db-1")
    await advance(tried, watched, blocked, is_blocked=True, behind="payments/key")
    shown = await canary(tried)
    assert (shown["is_planned"], shown["is_blocked"], shown["behind"]) == (True, True, "payments/key")
    assert (shown["wave"], shown["pod"]) == (1, "payments/api-0")
    first, second = shown["first_pods"]
    assert (
        first.items()
        >= {"way": "hold", "uid": "uid-api-0", "watched_until_ms": 90_000, "restart_generation": 4}.items()
    )
    assert (
        second.items()
        >= (stuck | {"step": "queued", "obstacle": "unready_pod", "blocking_pod": "payments/db-1"}).items()
    )
    await tried.call("DELETE", PATH)
    assert (await tried.call("GET", f"{PATH}/history")).json["canary"]["first_pods"] == [], (
        "nothing is restarted for it"
    )


async def test_paused_value_stays_at_one_pod(api: Any) -> None:
    await api.put("payments/db", b"one", grants=["payments/api"])
    await api.put("payments/db", b"two", canary=True, pause=True)
    await advance(api, "payments/first")
    await release(api)
    for pod in ("first", "second"):
        api.node.sidecars.add(pod, {"payments/db": 1})
    assert [pod["in_canary"] for pod in (await api.call("GET", f"{PATH}/rollout")).json["pods"]] == [True, False]


async def test_plain_put_starts_no_canary(tried: Any) -> None:
    await tried.put("payments/db", b"three")
    assert await canary(tried) is None
    await tried.put("payments/new", b"nobody has anything to keep", canary=True)
    assert (await tried.call("GET", "/v1/secrets/payments/new")).json["canary"] is None


async def test_rollout_compares_each_pod_with_its_target_version(tried: Any) -> None:
    await advance(tried, "payments/first")
    tried.node.sidecars.add("first", {"payments/db": 2})
    tried.node.sidecars.add("second", {"payments/db": 1})
    tried.node.sidecars.add("third", {})
    answer = (await tried.call("GET", f"{PATH}/rollout")).json
    assert {one["pod"]: (one["version"], one["reason"], one["in_canary"]) for one in answer["pods"]} == {
        "first": (2, "", True),
        "second": (1, "", False),
        "third": (None, "behind", False),
    }
    assert (answer["version"], answer["current"], answer["total"]) == (2, 2, 3)


@pytest.mark.parametrize("body", [None, {}, {"why": "the orders stopped"}])
async def test_canary_can_be_undone_manually(tried: Any, audited: Any, body: Any) -> None:
    assert (await tried.call("POST", f"{PATH}/undo", body)).json["version"] == 3
    assert tried.node.value("payments/db") == {"value": b"one"}
    shown = await canary(tried)
    assert (shown["state"], shown["version"], shown["before"]) == ("undone", 2, 1)
    assert shown["why"] == (body or {}).get("why", "undone by system:serviceaccount:ops:admin")
    assert [(line["event"], line["version"]) for line in audited] == [("admin.secret.undo", 3)]
    again = await tried.call("POST", f"{PATH}/undo")
    assert again.code == "conflict" and "safe rollback" in again.json["hint"]


@pytest.mark.parametrize("body", [{"why": 5}, {"why": "a\nb"}, {"why": "x" * 1025}, {"reason": "x"}, [], b"{"])
async def test_invalid_undo_reason_is_rejected(tried: Any, body: Any) -> None:
    assert (await tried.call("POST", f"{PATH}/undo", body)).code == "invalid"


async def test_retried_request_gets_the_same_response(tried: Any) -> None:
    one, two = [await tried.call("POST", f"{PATH}/undo", {"why": "x"}, Idempotency_Key="k") for _ in range(2)]
    assert one.json == two.json and tried.node.store.get("payments/db").version == 3
    assert (await tried.call("POST", f"{PATH}/undo", {"why": "y"}, Idempotency_Key="k")).code == "key_reused"


@pytest.mark.parametrize("store_level", BOTH_FORMS)
@pytest.mark.parametrize("proven", [False, True])
async def test_canary_can_be_promoted_manually(tried: Any, audited: Any, proven: bool) -> None:
    await advance(tried, "payments/first")
    if proven:
        await release(tried)
    one, repeat = [await tried.call("PATCH", PATH, {"promote": True}, Idempotency_Key="k") for _ in range(2)]
    assert one.json == repeat.json and one.json["version"] == 2 and tried.node.value("payments/db") == {"value": b"two"}
    line = audited[0]
    assert (line["event"], line["version"], line["promoted"], line["untried"]) == (
        "admin.secret.patch",
        2,
        True,
        not proven,
    )
    shown = (await tried.call("GET", PATH)).json
    assert (shown["canary"], shown["untried"]) == (None, not proven)
    assert (await tried.call("PATCH", PATH, {"promote": True})).code == "conflict"
    assert (audited[-1]["result"], audited[-1]["promoted"]) == ("conflict", True)


async def test_invalid_promotion_is_rejected(tried: Any) -> None:
    assert (await tried.call("PATCH", PATH, {"promote": True, "if_version": 1})).code == "conflict"
    assert (await tried.call("PATCH", PATH, {"promote": True, "expires_ms": None})).code == "invalid"
    await tried.put("payments/db", b"later", canary=True, not_before_ms=4_000_000_000_000)
    assert "would lose the secret" in (await tried.call("PATCH", PATH, {"promote": True})).json["detail"]
    assert (await canary(tried))["state"] == "running"
    await tried.call("POST", f"{PATH}/undo")
    assert "no canary in progress" in (await tried.call("PATCH", PATH, {"promote": True})).json["detail"]


async def test_apply_starts_a_canary_per_secret(tried: Any) -> None:
    value = {"value": base64.b64encode(b"three").decode()}
    secrets = [{"name": "payments/db", "fields": value, "canary": True}, {"name": "payments/other", "fields": value}]
    assert (await tried.call("POST", "/v1/apply", {"secrets": secrets})).status == 200
    assert (await canary(tried))["version"] == 3
    again = (await tried.call("POST", "/v1/apply", {"secrets": secrets})).json["secrets"]
    assert {one["result"] for one in again} == {"unchanged"}, "who declares it again does not begin anew"


async def test_non_boolean_canary_flag_is_rejected(api: Any) -> None:
    assert (await api.put("payments/db", canary="yes")).code == "invalid"


async def test_canaries_are_counted(tried: Any) -> None:
    async def counted() -> list[str]:
        text = (await tried.call("GET", "/metrics")).body.decode()
        return [line for line in text.splitlines() if line.startswith("raftsafe_canaries{")]

    assert await counted() == ['raftsafe_canaries{state="running"} 1.0', 'raftsafe_canaries{state="undone"} 0.0']
    await tried.call("POST", f"{PATH}/undo")
    assert await counted() == ['raftsafe_canaries{state="running"} 0.0', 'raftsafe_canaries{state="undone"} 1.0']


async def test_metrics_report_the_canary_wave(tried: Any) -> None:
    await release(tried)
    lines = (await tried.call("GET", "/metrics")).body.decode().splitlines()
    assert [line.removeprefix("raftsafe_canary_waves") for line in lines if line.startswith("raftsafe_canary_w")] == [
        '{wave="1"} 0.0',
        '{wave="2"} 1.0',
    ]


@pytest.mark.parametrize("store_level", BOTH_FORMS)
async def test_metric_counts_the_canaries_that_are_blocked(tried: Any) -> None:
    async def counted() -> float:
        lines = (await tried.call("GET", "/metrics")).body.decode().splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith("raftsafe_canaries_blocked "))

    counts = [await counted()]
    await advance(tried, participant(obstacle=Gap.PAUSED), is_blocked=True)
    counts.append(await counted())
    for method, path in (("DELETE", ""), ("POST", "/undelete"), ("POST", "/undo")):
        await tried.call(method, PATH + path)
        counts.append(await counted())
    assert counts == [0, 1, 0, 1, 0]


async def test_list_can_select_only_canaries(tried: Any) -> None:
    async def listed(more: str = "") -> list[tuple[str, str]]:
        page = (await tried.call("GET", f"/v1/secrets?canary=true{more}")).json
        return [(each["name"], each["canary"]["pod"]) for each in page["secrets"]]

    for name, value in (("payments/plain", b"one"), ("pay/key", b"one"), ("pay/key", b"two")):
        await tried.put(name, value, canary=True)
    await advance(tried, "payments/first")
    assert await listed() == [("pay/key", ""), ("payments/db", "payments/first")]
    assert await listed("&namespace=pay") == await listed("&limit=1") == [("pay/key", "")]
    assert await listed("&after=pay/key") == [("payments/db", "payments/first")]
