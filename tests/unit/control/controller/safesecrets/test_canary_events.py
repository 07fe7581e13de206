"""The Events of a canary: the real client and a real store's admin API, with the rights that the manifests give."""

import copy
import time

import pytest

from raftsafe.client import canaries
from raftsafe.control.controller.safesecrets.canary_events import EVENT_TTL_SECONDS, CanaryEvents
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.errors import UnavailableError
from raftsafe.model.api.answers import Canary, Secret
from raftsafe.model.basic import WHY_NOT_KEPT
from raftsafe.model.canaries import Gap, Step, Waiver, Way
from raftsafe.node.store.verdict import Untried

from .....fakes.answers import made
from ..leader import entry, started

PATH = "/v1/secrets/shop/db"


@pytest.fixture
def replica(api, store):
    """Makes one, beside a store in which version 2 is tried."""
    store.change("PUT", PATH, {"fields": {"value": "b25l"}})
    store.change("PUT", PATH, {"fields": {"value": "dHdv"}, "canary": True})
    return lambda served=("shop",), wall=time.time: CanaryEvents(Api(in_cluster(*api.found)), store, served, wall)


def said(api, kinds=("Pod", "SafeSecret")):
    events = [each for each in api.cluster.list("", "events", "") if each["involvedObject"]["kind"] in kinds]
    return sorted((each["type"], each["reason"], each["message"]) for each in events)


def test_each_step_is_one_event_at_the_first_pod(api, leader, replica):
    _, pod = (api.cluster.put("", "pods", {"metadata": {"name": name, "namespace": "shop"}}) for name in ("a", "web"))
    events = replica()
    assert events.reconcile() and said(api) == [], "no pod has it yet"
    leader.plan(started("shop/web"))
    events.reconcile()
    leader.plan(entry(pod="shop/web", uid="first", step=Step.WATCHED))
    events.reconcile()
    leader.release(started("shop/web"))
    events.reconcile()
    leader.undo("shop/web", "orders have stopped")
    for each in (events, events, replica()):
        each.reconcile()
    released, first, undone = said(api)
    assert first[:2] == released[:2] == ("Normal", "CanaryWave")
    assert "one pod of Deployment shop/web" in first[2] and "all pods get it" in released[2]
    assert undone[:2] == ("Warning", "CanaryUndone") and "orders have stopped" in undone[2]
    involved = [each["involvedObject"] for each in api.cluster.list("", "events", "")]
    assert {each["uid"] for each in involved if each["kind"] != "Deployment"} == {pod["metadata"]["uid"]}
    assert api.cluster.denied == []


def test_pause_and_resume_are_one_event_each(api, store, leader, replica):
    store.change("PUT", PATH, {"fields": {"value": "YWJj"}, "canary": True, "pause": True})
    leader.plan(started())
    for _ in range(2):
        replica().reconcile()
    ((kind, _, paused),) = said(api)
    assert kind == "Normal" and "paused" in paused
    store.change("PATCH", PATH, {"resume": True})
    replica().reconcile()
    assert sorted("paused" in message for _, _, message in said(api)) == [False, True]


def test_only_recent_canaries_in_served_namespaces_get_events_even_without_their_pod(api, leader, replica):
    leader.plan(started())
    replica(served=()).reconcile()
    replica(wall=lambda: time.time() + EVENT_TTL_SECONDS).reconcile()
    assert said(api) == []
    replica().reconcile()
    assert len(said(api)) == 1


def test_undo_gets_no_second_event_after_its_cleanup(api, store, replica, monkeypatch):
    undone = made(Canary, state="undone", pod="", since_ms=int(time.time() * 1000), why=WHY_NOT_KEPT)
    monkeypatch.setattr(store, "with_canary", lambda: {"shop/db": made(Secret, name="shop/db", canary=undone)})
    assert replica().reconcile() and said(api) == []


def test_refusal_by_the_store_raises_no_error(server, replica):
    server.node.authorizer.rights.clear()
    assert replica().reconcile() is False


def test_a_refused_token_is_retried_like_an_outage(replica, tmp_path):
    (tmp_path / "store.token").write_text("signed-with-another-key")
    with pytest.raises(UnavailableError, match="token"):
        replica().reconcile()


@pytest.mark.parametrize(("pod", "named"), [("shop/web-1", True), ("bank/vault-0", False)])
def test_a_pod_of_another_namespace_is_not_named(api, leader, replica, pod, named):
    leader.plan(started())
    leader.undo(pod, "GET /: refused")
    replica().reconcile()
    ((_, _, message),) = said(api)
    assert (pod in message) == ("refused" in message) == named


@pytest.mark.parametrize("untried", [True, False])
def test_a_version_that_no_pod_could_try_is_an_event_in_its_namespace(api, leader, replica, untried):
    events = replica()
    events.reconcile()
    leader.settle(Untried(Waiver.NO_READER) if untried else None)
    events.reconcile()
    events.reconcile()
    message = "shop/db: version 2 goes to all pods untested, because no running pod is known to read what it changes"
    assert said(api) == [("Warning", "CanaryUntried", message)] * untried and api.cluster.denied == []


@pytest.mark.parametrize("namespace", ["shop", "bank"])
def test_only_the_secrets_namespace_learns_why_a_user_undid_it(api, store, leader, replica, namespace):
    leader.plan(started(f"{namespace}/web-1", f"{namespace}/Deployment/web"))
    events = replica(served=("shop", "bank"))
    events.reconcile()
    store.change("POST", f"{PATH}/undo", {"why": "orders have stopped"})
    events.reconcile()
    undone = [each for each in api.cluster.list("", "events", namespace) if each["reason"] == "CanaryUndone"]
    assert {"orders have stopped" in each["message"] for each in undone} == {namespace == "shop"}


def test_the_canaries_of_one_namespace_do_not_hide_those_of_another(store, replica, monkeypatch):
    monkeypatch.setattr(canaries, "MAX_PAGES", 1)
    for value in ("b25l", "dHdv"):
        many = [{"name": f"lab/s{number}", "fields": {"value": value}, "canary": True} for number in range(201)]
        store.change("POST", "/v1/apply", {"secrets": many})
    assert "shop/db" in store.canaries()


def test_canary_without_a_first_pod_has_events_at_its_safe_secret(api, store, leader, replica):
    events = replica()
    leader.plan(entry())
    events.reconcile()
    store.change("POST", f"{PATH}/undo", {"why": "orders have stopped"})
    events.reconcile()
    wave, undone = said(api)
    assert wave[:2] == ("Normal", "CanaryWave") and "Deployment shop/web" in wave[2]
    assert undone[:2] == ("Warning", "CanaryUndone") and "orders have stopped" in undone[2]
    involved = [each["involvedObject"] for each in api.cluster.list("", "events", "shop")]
    assert [(each["kind"], each["name"]) for each in involved if each["kind"] != "Deployment"] == [
        ("SafeSecret", "db")
    ] * 2


def test_workload_gets_one_event_when_its_turn_has_come(api, leader, replica):
    worker = "shop/Deployment/worker"
    counts = []
    for plan in (
        (entry(), entry(worker, step=Step.QUEUED)),
        (started(), entry(worker, step=Step.QUEUED)),
        (started(), entry(worker)),
    ):
        leader.plan(*plan)
        replica().reconcile()
        counts.append(len(said(api, ["Deployment"])))
    assert counts == [1, 1, 2]


def test_blocked_canary_is_a_warning_with_the_way_out(api, leader, replica):
    leader.plan(entry(obstacle=Gap.PAUSED), is_blocked=True)
    replica().reconcile()
    ((kind, reason, message),) = said(api)
    assert (kind, reason) == ("Warning", "CanaryBlocked") and said(api, ["Deployment"]) == said(api)
    assert "Deployment shop/web is paused" in message and "safe rollout promote shop/db" in message


STEPS = {"reloading pod": started(way=Way.RELOAD), "first pod": started(), "restart": entry()}


@pytest.mark.parametrize(("step", "may_read"), [("reloading pod", False), ("first pod", True), ("restart", True)])
def test_workload_gets_the_events_even_after_its_pod_is_gone(api, store, leader, replica, step, may_read):
    if not may_read:
        api.cluster.rights = copy.deepcopy(api.cluster.rights)
        for role in (each for each in api.cluster.rights if "rules" in each):
            role["rules"] = [rule for rule in role["rules"] if "deployments" not in rule.get("resources", ())]
    deployment = api.cluster.put("apps", "deployments", {"metadata": {"name": "web", "namespace": "shop"}})
    metadata = {
        "name": "web-1",
        "namespace": "shop",
        "labels": {"raftsafe.io/injected": "true", "pod-template-hash": "abc"},
        "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-abc", "controller": True}],
    }
    api.cluster.put("", "pods", {"metadata": metadata, "spec": {"serviceAccountName": "web"}})
    events = replica()
    leader.plan(STEPS[step])
    events.reconcile()
    api.cluster.delete(("", "pods", "shop", "web-1"))
    store.change("POST", f"{PATH}/undo", {"why": "orders have stopped"})
    events.reconcile()

    expected = {"apiVersion": "apps/v1", "kind": "Deployment", "namespace": "shop", "name": "web"}
    if may_read:
        expected["uid"] = deployment["metadata"]["uid"]
    reasons = [each["reason"] for each in api.cluster.list("", "events", "") if each["involvedObject"] == expected]
    assert sorted(reasons) == ["CanaryUndone", "CanaryWave"]
