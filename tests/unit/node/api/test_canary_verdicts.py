"""How the routes show the verdict of a canary, at the level PLANS and below it."""

import pytest

from raftsafe.model.canaries import Cause, Evidence, Gap, Step
from raftsafe.model.levels import Level
from raftsafe.node.store.canary import FirstPod
from raftsafe.node.store.store import Store
from raftsafe.node.store.verdict import Undone

from ....fakes.plans import BOTH_FORMS, first_pod, participant, passed
from .canary_steps import NAME, PATH, admit, advance, canary, fail, release, settle
from .defective import proposed_as_defective
from .rig import ADMIN

INTERIM = Level.PLANS - 1
API = "payments/Deployment/api"
WORKER = "payments/Deployment/worker"
POD = "payments/api-0"
GAPS = [{"workload": WORKER, "reason": "paused"}]
FAILED = Undone(Cause.CHECK_FAILED, POD, "HTTP 500", was_held=True)
WHY = f"{POD}: HTTP 500"


@pytest.fixture(autouse=True)
async def tried(api):
    await api.put(NAME, b"one", grants=["payments/*"])
    await api.put(NAME, b"two", canary=True)


def filled(verdict):
    return verdict and {key: value for key, value in verdict.items() if value}


async def history(api):
    versions = (await api.call("GET", f"{PATH}/history")).json["versions"]
    return {each["version"]: filled(each["verdict"]) for each in versions if "verdict" in each}


async def verdict(api):
    """Return the latest verdict, as every route shows it from a snapshot."""
    api.node.store.adopt(Store.load(api.node.store.capture()))
    secret, rollout = [(await api.call("GET", path)).json for path in (PATH, f"{PATH}/rollout")]
    (listed,) = (await api.call("GET", "/v1/secrets")).json["secrets"]
    found = secret.get("verdict")
    assert found == rollout.get("verdict") == listed.get("verdict")
    if found is not None:
        assert (await history(api))[found["version"]] == filled(found)
        assert secret.get("skipped", []) == rollout["skipped"] == found["gaps"]
    return filled(found)


@pytest.mark.parametrize("store_level", BOTH_FORMS)
async def test_there_is_no_verdict_while_a_canary_runs_or_without_one(api):
    await release(api)
    assert await verdict(api) is None
    await settle(api)
    await api.put(NAME, b"three", canary=True)
    assert await verdict(api) is None
    await api.put(NAME, b"four")
    assert await verdict(api) is None


@pytest.mark.parametrize(("store_level", "pod"), [(INTERIM, ""), (Level.PLANS, POD)])
async def test_pass_has_its_proofs_and_gaps(api, pod):
    await settle(api, passed(POD, gaps=((WORKER, Gap.PAUSED),)))
    proofs = [{"workload": API, "pod": pod, "evidence": "check"}]
    assert await verdict(api) == {"version": 2, "outcome": "passed", "proofs": proofs, "gaps": GAPS}


async def test_history_keeps_each_verdict_with_one_proof_and_one_gap(api):
    await settle(api, passed(POD, gaps=((WORKER, Gap.PAUSED), ("payments/Job/migrate", Gap.JOB))))
    await api.put(NAME, b"three", canary=True)
    await fail(api, FAILED, WHY)
    await api.call("POST", f"{PATH}/rollback", {"to": 2})
    assert await verdict(api) is None, "a rollback has had no canary"
    found = await history(api)
    assert {version: each["outcome"] for version, each in found.items()} == {2: "passed", 3: "undone"}
    assert (found[2]["gaps"], found[3]["cause"]) == (GAPS, "check_failed")


@pytest.mark.parametrize(
    ("store_level", "stored"),
    [
        (INTERIM, {"cause": "unknown", "detail": WHY}),
        (Level.PLANS, {"cause": "check_failed", "detail": "HTTP 500", "was_held": True}),
    ],
)
async def test_undo_names_the_pod_that_has_failed(api, stored):
    await advance(api, POD)
    await fail(api, FAILED, WHY)
    assert await verdict(api) == {"version": 2, "outcome": "undone", "pod": POD, **stored}
    shown = await canary(api)
    assert (shown["why"], shown["pod"], shown["wave"], shown["first_pods"]) == (WHY, POD, 1, [])


async def test_undo_after_the_release_shows_that_any_pod_may_have_had_the_version(api):
    await release(api)
    await fail(api, FAILED, WHY)
    assert (await canary(api))["wave"] == 2


@pytest.mark.parametrize(("request_body", "detail"), [({}, {}), ({"why": "no orders"}, {"detail": "no orders"})])
async def test_undo_by_a_user_names_that_user(api, request_body, detail):
    await api.call("POST", f"{PATH}/undo", request_body)
    assert await verdict(api) == {"version": 2, "outcome": "undone", "cause": "user", "by": ADMIN, **detail}


@pytest.mark.parametrize(
    ("store_level", "stored"), [(INTERIM, {"cause": "unknown"}), (Level.PLANS, {"cause": "replaced", "by": ADMIN})]
)
async def test_canary_that_another_replaces_is_undone(api, stored):
    await advance(api, POD)
    assert (await api.put(NAME, b"three", canary=True)).json["in_progress"]["canary"] == "cancelled"
    assert await verdict(api) is None
    assert await history(api) == {2: {"version": 2, "outcome": "undone", **stored}}


@pytest.mark.parametrize(("store_level", "cause"), [(INTERIM, "unknown"), (Level.PLANS, "defect")])
async def test_defect_is_the_cause_of_its_undo(api, cause):
    await api.put(NAME, b"three")
    with proposed_as_defective():
        answer = (await api.put(NAME, b"four", canary=True)).json
    assert await verdict(api) == {"version": 4, "outcome": "undone", "cause": cause, "detail": answer["undone"]["why"]}


@pytest.mark.parametrize(
    ("store_level", "stored"), [(INTERIM, {"waiver": "unknown"}), (Level.PLANS, {"waiver": "promoted", "by": ADMIN})]
)
async def test_promotion_before_the_release_is_untried_although_a_pod_is_healthy(api, stored):
    await advance(api, first_pod(POD, step=Step.PASSED), participant(WORKER, obstacle=Gap.PAUSED), is_blocked=True)
    await api.call("PATCH", PATH, {"promote": True})
    assert await verdict(api) == {"version": 2, "outcome": "untried", "gaps": GAPS, **stored}


async def test_promotion_after_the_release_is_untried_without_a_check_or_a_probe(api):
    await advance(api, first_pod(POD, evidence=Evidence.NOTIFICATION))
    await release(api)
    await api.call("PATCH", PATH, {"promote": True})
    assert (await verdict(api))["outcome"] == "untried"


@pytest.mark.parametrize(("store_level", "user"), [(INTERIM, {}), (Level.PLANS, {"by": ADMIN})])
async def test_write_that_skips_a_required_canary_is_untried(api, user):
    await api.call("PATCH", PATH, {"always_canary": True})
    await api.put(NAME, b"three", no_canary=True)
    assert await verdict(api) == {"version": 3, "outcome": "untried", "waiver": "no_canary", **user}


@pytest.mark.level(INTERIM)
async def test_canary_keeps_its_plan_when_the_level_rises_and_then_gets_a_full_verdict(api):
    await advance(api, POD)
    await release(api)
    before = await canary(api)
    await api.node.raft.raise_level()
    assert await canary(api) == before
    await api.call("PATCH", PATH, {"promote": True})
    assert (await verdict(api))["proofs"] == [{"workload": API, "pod": POD, "evidence": "check"}]


@pytest.mark.level(INTERIM)
@pytest.mark.parametrize("ending", [settle, lambda api: fail(api, FAILED, WHY)], ids=["passed", "undone"])
async def test_verdict_outlasts_the_rise_of_the_level(api, ending):
    await ending(api)
    before = await verdict(api)
    await api.node.raft.raise_level()
    assert before is not None and await verdict(api) == before


OLD_STEPS = {
    "one pod": {"wave": 1, "pod": POD},
    "a quarter": {"wave": 2, "bound": 1 << 30, "tried": True, "skipped": ((WORKER, "paused"),)},
    "all pods": {"wave": 3},
    "first pods": {"wave": 1, "first_pods": (FirstPod(API, "payments/api", 1, uid="first"),), "has_hold": True},
    "restarts": {"wave": 1, "account": "payments/api", "restart_stage": "all", "last": (WORKER,)},
}


@pytest.mark.level(INTERIM)
@pytest.mark.parametrize("has_risen", [False, True])
@pytest.mark.parametrize("step", OLD_STEPS)
async def test_canary_that_an_earlier_release_has_begun_is_planned_again(api, step, has_risen):
    assert (await admit(api, **OLD_STEPS[step]))["ok"]
    if has_risen:
        await api.node.raft.raise_level()
    shown = await canary(api)
    assert (shown["is_planned"], shown["first_pods"], await verdict(api)) == (False, [], None)
    assert (await advance(api, POD))["ok"] and (await canary(api))["pod"] == POD
    assert (await release(api))["ok"] and (await settle(api))["ok"]
    assert (await verdict(api)).keys() == {"version", "outcome", "proofs"}


@pytest.mark.level(INTERIM)
async def test_pass_of_an_earlier_release_claims_no_proof_and_keeps_its_gaps(api):
    await admit(api, 4, skipped=((WORKER, "paused"), (API, "check_fails"), ("payments/Deployment/b", "unforeseen")))
    assert await verdict(api) is None
    skipped = (await api.call("GET", f"{PATH}/rollout")).json["skipped"]
    assert [each["reason"] for each in skipped] == ["paused", "unhealthy", "stalled"]
