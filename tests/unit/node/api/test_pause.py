"""How the routes begin, repeat, show and end the pause of a canary."""

import base64

import pytest

from raftsafe.model.api.answers import HIDDEN
from raftsafe.model.canaries import Evidence, Gap, Step, Way
from raftsafe.node.kube.reviews import User
from raftsafe.node.store.plan import RELOAD_SECONDS

from ....fakes.plans import BOTH_FORMS, first_pod, participant
from .backups import filled, other, restored
from .canary_steps import PATH, advance, canary, release, settle
from .rotation_steps import NAME, OTHER, RECIPE, USER, apply
from .writes import PODS, WAYS, holders, write

__all__ = ["other"]  # fixtures

pytestmark = pytest.mark.slow

TEAM = "system:serviceaccount:payments:api"
PAUSE = {"canary": True, "pause": True}
YEAR_MS = 365 * 86_400_000


@pytest.fixture(autouse=True)
async def settled(api):
    await api.put(NAME, b"old", grants=["*/*"])


@pytest.fixture
async def paused(api, settled):
    await write(api, "put", b"new", **PAUSE)
    await advance(api, "payments/api-0")


async def resume(api, **more):
    return await api.call("PATCH", PATH, {"resume": True, **more})


async def metric(api, name):
    lines = (await api.call("GET", "/metrics")).body.decode().splitlines()
    return next(float(line.split()[-1]) for line in lines if line.startswith(f"raftsafe_{name} "))


# Beginning and ending


@pytest.mark.parametrize("way", WAYS)
async def test_store_admits_one_pod_until_the_resume(api, audited, way):
    assert (await write(api, way, b"new", **PAUSE)).status == 200
    assert audited[-1]["pause"] is True
    await advance(api, "payments/api-0")
    assert (await canary(api))["pause"] == "paused"
    assert (await resume(api)).json["version"] == 2
    assert (await canary(api))["pause"] == "resumed" and holders(api, b"new") == ["api-0"]
    await release(api)
    assert holders(api, b"new") == PODS


async def test_leader_cannot_release_a_paused_canary(api, paused):
    before = api.node.store.get(NAME)
    assert (await release(api))["code"] == "conflict"
    assert api.node.store.get(NAME) is before


@pytest.mark.parametrize("store_level", BOTH_FORMS)
@pytest.mark.parametrize(
    ("worker", "pods", "complete"),
    [
        (first_pod("payments/worker-0", step=Step.PASSED), 2, True),
        (first_pod("payments/worker-0", step=Step.WATCHED), 2, True),
        (first_pod("payments/worker-0", step=Step.CHECKING), 1, False),
        (participant("payments/Deployment/worker"), 1, False),
        (participant("payments/Deployment/worker", is_failing=True), 1, True),
        (participant("payments/Deployment/worker", obstacle=Gap.PAUSED), 1, True),
        (participant("payments/Job/worker", way=Way.NONE, obstacle=Gap.JOB), 1, True),
    ],
)
async def test_pause_is_complete_once_each_workload_that_can_has_a_healthy_pod(api, paused, worker, pods, complete):
    await advance(api, first_pod("payments/api-0", step=Step.WATCHED), worker)
    pause = (await api.call("GET", f"{PATH}/rollout")).json["pause"]
    assert (pause["pods"], pause["complete"]) == (["payments/api-0", "payments/worker-0"][:pods], complete)
    assert [each["workload"] for each in pause["workloads"]] == ["payments/Deployment/api", worker.workload]


@pytest.mark.parametrize(("seconds", "pods"), [(0, []), (RELOAD_SECONDS, ["payments/api-0"])])
async def test_pod_without_a_check_is_given_time_to_reload_before_it_is_offered(api, paused, seconds, pods):
    now_ms = api.node.clock.wall_ms()
    await advance(api, first_pod("payments/api-0", step=Step.WATCHED, evidence=Evidence.NOTIFICATION, since_ms=now_ms))
    api.node.clock.wall_ms = lambda: now_ms + int(1000 * seconds)
    assert (await api.call("GET", f"{PATH}/rollout")).json["pause"]["pods"] == pods


async def test_any_number_of_successors_take_the_place_of_the_first_pod(api, paused):
    for pod in PODS:
        await advance(api, f"payments/{pod}")
        assert holders(api, b"new") == [pod]


@pytest.mark.parametrize("way", WAYS)
async def test_pause_without_a_canary_is_refused(api, way):
    assert (await write(api, way, b"new", pause=True)).code == "invalid"
    assert holders(api, b"old") == PODS


async def test_promote_and_undo_keep_their_meaning(api, paused):
    await api.call("POST", f"{PATH}/undo")
    assert holders(api, b"old") == PODS and "pause" not in await canary(api)
    assert (await resume(api)).code == "conflict"
    await write(api, "put", b"new", **PAUSE)
    await api.call("PATCH", PATH, {"promote": True})
    assert holders(api, b"new") == PODS


@pytest.mark.parametrize("more", [{"promote": True}, {"expires_ms": None}, {"fields": {"value": "MQ=="}}, PAUSE])
async def test_resume_changes_nothing_else(api, paused, more):
    assert (await resume(api, **more)).code == "invalid"
    assert (await canary(api))["pause"] == "paused"


async def test_resume_needs_a_paused_canary(api):
    assert (await resume(api)).code == "conflict"
    await write(api, "put", b"new", canary=True)
    assert (await resume(api)).code == "conflict"
    await write(api, "put", b"newer", **PAUSE)
    await api.call("DELETE", PATH)
    assert (await resume(api)).code == "deleted"
    await api.call("POST", f"{PATH}/undelete")
    first, retry = [await api.call("PATCH", PATH, {"resume": True}, Idempotency_Key="k") for _ in range(2)]
    assert first.status == 200 and first.json == retry.json
    assert (await resume(api)).code == "conflict"


@pytest.mark.parametrize("has_applier", [False, True])
@pytest.mark.parametrize(("method", "path", "body"), [("PATCH", PATH, {"resume": True}), ("POST", f"{PATH}/undo", {})])
async def test_verdict_applies_only_to_the_version_that_was_checked(api, has_applier, method, path, body):
    if has_applier:
        await api.call("PATCH", PATH, {"applier": "payments/applier", "allow_suspicious": True})
    for value in (b"checked", b"unchecked"):
        await write(api, "put", value, **PAUSE)
    before = api.node.store.get(NAME)
    assert (await api.call(method, path, body | {"if_version": 2})).code == "conflict"
    assert api.node.store.get(NAME) is before
    assert (await api.call(method, path, body | {"if_version": 3})).status == 200
    assert (await canary(api)).get("pause") != "paused"


# Rights and audit


@pytest.mark.parametrize("verb", ["get", "create", "update", "delete"])
async def test_resume_needs_the_rights_of_promote(api, paused, verb):
    api.node.authorizer.rights[TEAM] = {(verb, "safesecrets", "payments", "*")}
    results = []
    for body in ({"resume": True}, {"promote": True}):
        api.node.authorizer.asked.clear()
        answer = await api.call("PATCH", PATH, body, token="workload-token")
        results.append((answer.status, list(api.node.authorizer.asked)))
    assert results[0] == results[1] and results[0][0] == (200 if verb == "update" else 403)


async def test_outcome_names_the_workloads_that_the_resume_left_unchecked(api, paused):
    worker = "payments/Deployment/worker"
    assert (await resume(api, unchecked=["a\nb"])).status == 400
    assert (await resume(api, unchecked=[worker])).status == 200
    assert (await api.call("GET", f"{PATH}/rollout")).json["skipped"] == []
    await api.call("PATCH", PATH, {"promote": True})
    (entry,) = (await api.call("GET", f"{PATH}/rollout")).json["skipped"]
    assert entry["workload"] == worker
    assert entry["reason"] == "unchecked"


@pytest.mark.parametrize("more", [PAUSE, {"canary": True}])
async def test_next_value_does_not_take_over_the_pods_of_several_workloads(api, paused, more):
    await advance(api, "payments/api-0", first_pod("payments/api-1", workload="payments/Deployment/worker"))
    assert holders(api, b"new") == ["api-0", "api-1"]
    assert (await write(api, "put", b"newer", **more)).status == 200
    assert holders(api, b"old") == PODS


async def test_resume_is_audited_even_if_it_is_rejected(api, paused, audited):
    await resume(api, if_version=1)
    await resume(api)
    lines = [(line["event"], line["secret"], line["result"], line["resumed"], line["version"]) for line in audited[-2:]]
    assert lines == [("admin.secret.patch", NAME, "conflict", True, None), ("admin.secret.patch", NAME, "ok", True, 2)]


async def test_pods_of_other_namespaces_are_hidden_only_from_a_team(api, paused):
    """Those pods are connected to other nodes, and have passed, so nothing else in the response names them."""
    passed = (first_pod(pod, step=Step.PASSED) for pod in ("bank/vault-0", "payments/api-0"))
    await advance(api, *passed, participant("mint/Deployment/vault"))
    api.node.authorizer.rights[TEAM] = {("*", "safesecrets", "payments", "*")}
    answer = await api.call("GET", f"{PATH}/rollout", token="workload-token")
    assert [pod.partition("/")[0] for pod in answer.json["pause"]["pods"]] == [HIDDEN, "payments"]
    assert b"vault" not in answer.body
    assert (await api.call("GET", f"{PATH}/rollout")).json["pause"]["pods"] == ["bank/vault-0", "payments/api-0"]


# Repeats


@pytest.mark.parametrize("options", [PAUSE, {"canary": True}], ids=["with a pause", "without"])
@pytest.mark.parametrize("way", WAYS)
async def test_repeat_of_a_paused_value_changes_nothing(api, paused, way, options):
    before = api.node.store.get(NAME)
    assert (await write(api, way, b"new", **options)).status == 200
    assert api.node.store.get(NAME) is before


@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize("way", WAYS)
async def test_repeat_of_a_resumed_value_does_not_pause_it_again(api, paused, way, is_released):
    await resume(api)
    if is_released:
        await release(api)
    before = api.node.store.get(NAME)
    assert (await write(api, way, b"new", **PAUSE)).status == 200
    assert api.node.store.get(NAME) is before


@pytest.mark.parametrize("way", ["put", "apply"])
async def test_repeat_pauses_a_canary_that_had_no_pause(api, way):
    await write(api, "put", b"new", canary=True)
    await advance(api, "payments/api-0")
    await write(api, way, b"new", **PAUSE)
    assert (await canary(api))["pause"] == "paused" and holders(api, b"old") == PODS


@pytest.mark.parametrize("value", [b"new", b"newer"])
@pytest.mark.parametrize("way", WAYS)
async def test_pause_never_takes_over_the_many_pods_of_a_canary(api, way, value):
    await write(api, "put", b"new", canary=True)
    await release(api)
    before, answer = api.node.store.get(NAME), await write(api, way, value, **PAUSE)
    if way == "patch":  # it would be undone together with the running canary, so it cannot begin again
        assert answer.code == "conflict" and api.node.store.get(NAME) is before
    else:
        assert (await canary(api))["pause"] == "paused" and holders(api, b"old") == PODS


@pytest.mark.parametrize("way", WAYS)
async def test_repeat_of_the_settled_value_pauses_nothing(api, way):
    assert (await write(api, way, b"old", **PAUSE)).status == 200
    assert await canary(api) is None


@pytest.mark.parametrize("way", WAYS)
async def test_undone_value_is_paused_again(api, paused, way):
    await api.call("POST", f"{PATH}/undo")
    await write(api, way, b"new", **PAUSE)
    assert (await canary(api))["pause"] == "paused" and holders(api, b"old") == PODS


@pytest.mark.parametrize("options", [{}, {"canary": True}, PAUSE])
async def test_patch_is_refused_during_a_pause(api, paused, options):
    assert (await write(api, "patch", b"newer", **options)).code == "conflict"
    assert (await canary(api))["pause"] == "paused" and holders(api, b"new") == ["api-0"]


# Metrics and rotations


async def test_metric_counts_the_canaries_that_wait_for_a_resume(api, paused):
    counts = [await metric(api, "canaries_paused")]
    for method, path, body in (("DELETE", "", None), ("POST", "/undelete", None), ("PATCH", "", {"resume": True})):
        await api.call(method, PATH + path, body)
        counts.append(await metric(api, "canaries_paused"))
    await write(api, "put", b"newer", **PAUSE)
    await api.call("POST", f"{PATH}/undo")
    assert [*counts, await metric(api, "canaries_paused")] == [1, 0, 1, 0, 0]


async def test_rotation_that_a_pause_holds_back_is_not_overdue(api):
    async def is_overdue():
        shown = (await api.call("GET", PATH)).json["rotation"]["overdue"]
        assert await metric(api, 'rotations{state="overdue"}') == shown
        return shown

    await apply(api, fields=USER, **RECIPE)
    await apply(api, fields=OTHER, **RECIPE, **PAUSE)
    later_ms = api.node.clock.wall_ms() + YEAR_MS
    api.node.clock.wall_ms = lambda: later_ms
    assert not await is_overdue()
    await resume(api)
    assert not await is_overdue(), "the rest of the canary can take longer than the alert waits"
    await settle(api)
    assert await is_overdue()


async def test_rotation_does_not_pause(api):
    declared = {"fields": USER, "rotate_canary": True, **RECIPE, **PAUSE}
    await apply(api, **declared)
    await api.call("PATCH", PATH, {"promote": True})
    await api.call("POST", f"{PATH}/rotate", {})
    assert await apply(api, **declared) == "unchanged"
    shown = await canary(api)
    assert shown["is_rotation"] and "pause" not in shown


# Backups


@pytest.mark.parametrize("target", ["an empty store", "a store with another value", "the store after an undo"])
async def test_restore_gives_a_paused_value_to_no_pod(api, other, paused, target):
    backup, store = await filled(api), api if target == "the store after an undo" else other
    if target == "a store with another value":
        await other.put(NAME, b"other")
    await api.call("POST", f"{PATH}/undo")
    await restored(store, backup, replace="true")
    assert holders(store, b"old") == PODS and (await resume(store)).code == "conflict"


async def test_restore_of_a_paused_value_without_a_settled_one_delivers_nothing(api, other, paused):
    await api.call("DELETE", PATH)
    await write(api, "put", b"newer", grants=["payments/*"], **PAUSE)
    await restored(other, await filled(api))
    assert (await other.call("POST", f"{PATH}/undelete")).code == "conflict"
    assert holders(other, b"newer") == holders(other, b"new") == []


async def test_restore_into_the_same_store_keeps_the_pause(api, paused):
    await restored(api, await filled(api), replace="true")
    assert (await canary(api))["pause"] == "paused" and holders(api, b"new") == ["api-0"]


@pytest.mark.parametrize("way", WAYS)
async def test_declaring_the_old_value_again_ends_the_report_of_the_undo(api, paused, way):
    """Otherwise, a pipeline would keep failing after the wrong value was reverted in Git."""
    await api.call("POST", f"{PATH}/undo")
    assert (await api.call("GET", PATH)).json["canary"]["state"] == "undone"
    answer = (await write(api, way, b"old", **PAUSE)).json
    assert answer.get("secrets", [answer])[0]["nothing_to_try"]
    assert (await api.call("GET", PATH)).json["canary"] is None
    assert holders(api, b"old") == PODS


@pytest.mark.parametrize("way", ["put", "apply"])
async def test_declaring_the_old_value_again_ends_the_pause(api, paused, way):
    """Otherwise, a revert in Git would restart a workload to try the value that it has, and wait for a resume."""
    answer = (await write(api, way, b"old", **PAUSE)).json
    assert answer.get("secrets", [answer])[0]["nothing_to_try"]
    assert (await api.call("GET", PATH)).json["canary"] is None
    assert holders(api, b"old") == PODS


@pytest.mark.parametrize("may_read", [True, False])
async def test_dry_run_of_a_revert_announces_no_pause(api, may_read):
    await write(api, "put", b"of another size", **PAUSE)
    verbs = ("*",) if may_read else ("update", "create")
    api.node.authorizer.rights[TEAM] = {(verb, "*" if may_read else "safesecrets", "payments", "*") for verb in verbs}
    body = {"secrets": [{"name": NAME, "fields": {"value": base64.b64encode(b"old").decode()}, **PAUSE}]}
    [entry] = (await api.call("POST", "/v1/apply?dry_run=true", body, token="workload-token")).json["secrets"]
    assert (entry["result"], entry.get("nothing_to_try", False)) == ("updated" if may_read else "unknown", may_read)


async def test_declaring_a_third_value_of_the_same_size_is_paused_again(api, paused):
    await write(api, "apply", b"odd", **PAUSE)
    assert (await canary(api))["pause"] == "paused" and holders(api, b"old") == PODS


@pytest.mark.parametrize("is_undone", [False, True])
async def test_revert_to_a_file_without_a_pause_ends_the_canary(api, paused, is_undone):
    if is_undone:
        await api.call("POST", f"{PATH}/undo")
    for query in ("?dry_run=true", ""):
        [entry] = (await write(api, "apply", b"old", query, canary=True)).json["secrets"]
        assert entry["nothing_to_try"]
    assert (await api.call("GET", PATH)).json["canary"] is None
    assert holders(api, b"old") == PODS


@pytest.mark.parametrize("undoes_first", [False, True])
async def test_revert_with_an_applier_has_a_canary_unless_an_undo_comes_first(api, undoes_first):
    await api.call("PATCH", PATH, {"applier": "payments/applier", "allow_suspicious": True})
    await write(api, "apply", b"new", **PAUSE)
    if undoes_first:
        await api.call("POST", f"{PATH}/undo")
    assert (await write(api, "apply", b"old", **PAUSE)).status == 200
    running = (await api.call("GET", PATH)).json["canary"]
    if undoes_first:
        assert running is None
    else:
        assert running["pause"] == "paused"


@pytest.mark.parametrize("tried", [{"canary": True}, PAUSE])
async def test_unchanged_file_without_a_canary_does_not_hide_the_undo_of_a_put(api, tried):
    await write(api, "put", b"new", **tried)
    await api.call("POST", f"{PATH}/undo")
    for query in ("?dry_run=true", ""):
        [entry] = (await write(api, "apply", b"old", query)).json["secrets"]
        assert entry["result"] == "unchanged"
    assert (await canary(api))["state"] == "undone"
    assert holders(api, b"old") == PODS


@pytest.mark.parametrize("declared", [{}, {"canary": True}])
async def test_reverts_keep_the_last_different_value_in_the_history(api, declared):
    await write(api, "apply", b"good")
    for _ in range(5):
        await write(api, "apply", b"wrong", canary=True)
        await api.call("POST", f"{PATH}/undo")
        await write(api, "apply", b"good", **declared)
    assert (await api.call("GET", f"{PATH}/value?version=1")).status == 200


async def test_revert_after_an_undo_is_accepted_above_a_quota(api, paused):
    await api.call("POST", f"{PATH}/undo")
    assert (await api.call("PATCH", "/v1/quotas", {"namespace": "payments", "bytes": 1})).status == 200
    assert (await write(api, "apply", b"old", canary=True)).status == 200
    assert (await api.call("GET", PATH)).json["canary"] is None


@pytest.mark.parametrize(("tried", "declared"), [({"canary": True}, {"canary": True}), (PAUSE, {})])
async def test_unchanged_safesecret_does_not_hide_the_undo_of_a_put(api, tried, declared):
    control = "system:serviceaccount:raftsafe:safe-control"

    async def authenticate(token):
        return User(control)

    await write(api, "put", b"new", **tried)
    await api.call("POST", f"{PATH}/undo")
    api.node.authorizer.authenticate = authenticate
    api.node.authorizer.rights[control] = {("*", "*", "*", "*")}
    assert (await write(api, "apply", b"old", **declared)).status == 200
    assert (await canary(api))["state"] == "undone"
