"""What a caller with rights in one namespace learns about the pods of others."""

import dataclasses
import re

import msgspec
import pytest

from raftsafe.client import merge
from raftsafe.model.api.answers import HIDDEN, Rollout
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.canaries import Cause, Gap, Waiver
from raftsafe.model.errors import Retry
from raftsafe.node.api import privacy
from raftsafe.node.delivery.rollout import standing_of
from raftsafe.node.store.verdict import Undone, Untried
from raftsafe.sidecar.wire.messages import Report

from ....fakes.plans import BOTH_FORMS, first_pod, participant, passed
from .canary_steps import PATH, admit, advance, fail, settle

TEAM = "system:serviceaccount:payments:api"
OWN = {("*", "safesecrets", "payments", "*")}
PATHS = (PATH, f"{PATH}/history", f"{PATH}/rollout", "/v1/secrets?namespace=payments")
NAMED = frozenset({"payments/db", "payments/ca"})
FOREIGN = re.compile(rb"bank|vault|teller|ledger")


@pytest.fixture
async def shared(api, monkeypatch):
    """A canary that a pod of the namespace bank tried first and failed."""
    node = api.node
    await api.put("payments/db", b"one", grants=["*/*"])
    await api.put("payments/db", b"two", canary=True)
    await advance(api, "bank/vault-0")
    await fail(
        api, Undone(Cause.CHECK_FAILED, "bank/vault-0", "GET /ledger: refused"), "bank/vault-0: GET /ledger: refused"
    )
    report = Report(notify="GET /ledger: refused", unwell="no ledger", held="no ledger", told=99)
    theirs = {"namespace": "bank", "serviceaccount": "teller", "report": report, "at_ms": 1, "named": NAMED}
    node.sidecars.add("api-0", {"payments/db": 3})
    node.sidecars.add("vault-0", {"payments/db": 3}, **theirs)
    node.sidecars.add("vault-1", {"payments/db": 1}, **theirs)
    lost = dataclasses.replace(node.sidecars.all[-1], pod="vault-2")

    async def orphaned(record):
        return {"safe-1": (1, [standing_of(record, lost, 1, False, 0)])}

    monkeypatch.setattr(node.sidecars, "orphaned", orphaned)
    node.authorizer.rights[TEAM] = set(OWN)
    return api


async def seen(api, path=f"{PATH}/rollout"):
    answer = await api.call("GET", path, token="workload-token")
    assert answer.status == 200, answer.body
    return answer


async def assert_hidden_only_from_the_team(api, paths=PATHS):
    for path in paths:
        assert FOREIGN.search((await api.call("GET", path)).body)
        assert not FOREIGN.search((await seen(api, path)).body)


@pytest.mark.parametrize("store_level", BOTH_FORMS)
async def test_no_response_names_a_pod_of_another_namespace(shared):
    await assert_hidden_only_from_the_team(shared)
    found = (await seen(shared)).json
    assert (found["current"], found["total"]) == (2, 3) and found["canary"]["why"] == privacy.HIDDEN_UNDO_REASON
    assert [pod["namespace"] for pod in found["pods"]] == ["payments", HIDDEN, HIDDEN]
    assert found["canary"]["pod"] == f"{HIDDEN}/{found['pods'][1]['pod']}"


@pytest.mark.parametrize(
    "right",
    [("list", "safeclusters/sidecars", "", ""), ("list", "safesecrets", "", ""), ("list", "safesecrets", "bank", "")],
)
async def test_list_permission_reveals_all_pods(shared, right):
    shared.node.authorizer.rights[TEAM].add(right)
    for_the_rest_of_the_history = {("*", "safesecrets/value", "payments", "db"), ("list", "safesecrets", "ops", "")}
    shared.node.authorizer.rights[TEAM] |= for_the_rest_of_the_history
    for path in PATHS:
        assert (await seen(shared, path)).body == (await shared.call("GET", path)).body


async def test_a_pod_that_two_nodes_know_is_counted_once(shared):
    first, pods = await seen(shared), shared.node.sidecars.all
    pods[:] = [dataclasses.replace(pods[2], node="safe-1", placed={"payments/db": 3}, since_ms=1 << 42)]
    answers = [msgspec.json.decode(each.body, type=Rollout) for each in (first, await seen(shared))]
    assert len(merge.rollout(answers).counted) == 3


async def test_pseudonyms_differ_between_secrets(shared):
    await shared.put("payments/ca", grants=["*/*"])
    one, other = [(await seen(shared, f"/v1/secrets/payments/{name}/rollout")).json["pods"] for name in ("db", "ca")]
    assert {pod["pod"] for pod in one} & {pod["pod"] for pod in other} == {"api-0"}


async def test_pods_are_hidden_when_rights_cannot_be_reviewed(shared, monkeypatch):
    async def away(user, right):
        raise Retry("the API server does not answer")

    monkeypatch.setattr(shared.node.authorizer, "holds", away)
    assert not FOREIGN.search((await seen(shared)).body)


async def test_one_request_costs_a_bounded_number_of_reviews(shared):
    for number in range(100):
        shared.node.sidecars.add("web", {}, namespace=f"team-{number}", named=NAMED)
    shared.node.authorizer.asked.clear()
    assert (await seen(shared)).json["total"] == 103
    assert len(shared.node.authorizer.asked) == 3 + privacy.MAX_REVIEWED_NAMESPACES


async def test_a_hidden_pod_shows_that_its_notification_failed_but_not_why(shared):
    assert [pod["detail"] for pod in (await seen(shared)).json["pods"]] == ["", "notify: failed", "notify: failed"]


@pytest.mark.parametrize("store_level", BOTH_FORMS)
async def test_skipped_workload_of_another_namespace_is_hidden(shared):
    await shared.put("payments/db", b"three", canary=True)
    await settle(shared, passed(gaps=(("bank/Deployment/teller", Gap.PAUSED),)))
    for response in (await seen(shared, PATH), await seen(shared)):
        (skipped,) = response.json["skipped"]
        assert skipped["workload"].startswith(f"{HIDDEN}/") and "teller" not in skipped["workload"]
    shared.node.authorizer.rights[TEAM].add(("list", "safeclusters/sidecars", "", ""))
    assert (await seen(shared, PATH)).json["skipped"][0]["workload"] == "bank/Deployment/teller"


async def test_consumers_of_another_namespace_have_the_pseudonyms_of_the_rollout(shared):
    async def find(record):
        names = {"namespace": "bank", "pod": "vault-0", "kind": "Ledger.bank.example", "workload": "vault"}
        return Consumers(consumers=(Consumer(**names, not_replaced="resume deployment/vault"),))

    vars(shared.node.services)["find_consumers"] = find
    assert FOREIGN.search((await shared.call("GET", f"{PATH}/consumers")).body)
    answer = await seen(shared, f"{PATH}/consumers")
    assert not FOREIGN.search(answer.body)
    assert answer.json["consumers"][0]["pod"] == (await seen(shared)).json["pods"][1]["pod"]


@pytest.fixture
async def tried(api):
    """A canary of which no sidecar is connected to this node, so that only what is stored names any pod."""
    await api.put("payments/db", b"one", grants=["*/*"])
    await api.put("payments/db", b"two", canary=True)
    api.node.authorizer.rights[TEAM] = set(OWN)
    return api


@pytest.mark.parametrize("store_level", BOTH_FORMS)
async def test_plan_shows_how_far_another_team_is_but_no_name(tried):
    stuck = [
        participant(f"{namespace}/StatefulSet/db", obstacle=Gap.UNREADY_POD, blocking_pod=f"{namespace}/db-0")
        for namespace in ("payments", "bank")
    ]
    await advance(tried, first_pod("bank/vault-0", restart_generation=3), *stuck, behind="bank/ledger")
    await assert_hidden_only_from_the_team(tried)
    shown = (await seen(tried)).json["canary"]
    theirs, *blocked = shown["first_pods"]
    assert (theirs["step"], theirs["pod"], theirs["restart_generation"]) == ("starting", shown["pod"], 0)
    assert [each["blocking_pod"] for each in blocked] == ["payments/db-0", ""]
    assert {each["obstacle"] for each in blocked} == {"unready_pod"} and shown["behind"] == HIDDEN
    tried.node.authorizer.rights[TEAM].add(("list", "safesecrets", "bank", ""))
    assert (await seen(tried)).json["canary"] == (await tried.call("GET", PATH)).json["canary"]


@pytest.mark.parametrize(
    "verdict",
    [
        passed("bank/vault-0"),
        Untried(Waiver.RESUMED, gaps=(("bank/Deployment/vault", Gap.FILE_ONLY),)),
        Untried(Waiver.PROMOTED, by="system:serviceaccount:bank:teller"),
        Undone(Cause.CRASHED, "bank/vault-0", "the container ledger has exited"),
    ],
    ids=["proof", "gap", "user", "pod"],
)
async def test_verdict_names_nothing_of_another_team_also_in_the_history(tried, verdict):
    if isinstance(verdict, Undone):
        await fail(tried, verdict, f"{verdict.pod}: {verdict.detail}")
    else:
        await settle(tried, verdict)
    await assert_hidden_only_from_the_team(tried)
    await tried.put("payments/db", b"later")
    await assert_hidden_only_from_the_team(tried, [f"{PATH}/history"])
    tried.node.authorizer.rights[TEAM].add(("list", "safesecrets", "bank", ""))
    assert FOREIGN.search((await seen(tried, f"{PATH}/history")).body)


@pytest.mark.level(BOTH_FORMS[0])
@pytest.mark.parametrize(
    "why",
    [
        "bank/vault-0: GET /ledger: refused",
        "bank/vault-0, which started with it, has exited",
        "bank/vault-0 (ledger) is not Ready",
        "bank/vault-0 has not reported the application as healthy",
    ],
)
async def test_undo_that_an_earlier_release_has_stored_stays_hidden_after_the_upgrade(tried, why):
    await admit(tried, 1, pod="bank/vault-0")
    await fail(tried, Undone(Cause.UNKNOWN), why)
    await assert_hidden_only_from_the_team(tried)
    await tried.node.raft.raise_level()
    await assert_hidden_only_from_the_team(tried)
