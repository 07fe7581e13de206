"""The Events of a canary: the real client and a real store's admin API, with the rights that the manifests give."""

import time

import pytest

from raftsafe.client import canaries
from raftsafe.control.controller.safesecrets.canary_events import EVENT_TTL_SECONDS, CanaryEvents, event
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.errors import UnavailableError
from raftsafe.model.api.answers import Canary
from raftsafe.model.basic import WHY_NOT_KEPT
from raftsafe.node.store.canary import FirstPod

from .....fakes.answers import made

PATH = "/v1/secrets/shop/db"


@pytest.fixture
def replica(api, store, admit):
    """Makes one, beside a store in which version 2 is tried."""
    store.change("PUT", PATH, {"fields": {"value": "b25l"}})
    store.change("PUT", PATH, {"fields": {"value": "dHdv"}, "canary": True})
    return lambda served=("shop",), wall=time.time: CanaryEvents(Api(in_cluster(*api.found)), store, served, wall)


def said(api, kinds=("Pod", "SafeSecret")):
    events = [each for each in api.cluster.list("", "events", "") if each["involvedObject"]["kind"] in kinds]
    return sorted((each["type"], each["reason"], each["message"]) for each in events)


def test_each_step_is_one_event_at_the_first_pod(api, store, admit, replica):
    _, pod = (api.cluster.put("", "pods", {"metadata": {"name": name, "namespace": "shop"}}) for name in ("a", "web"))
    events = replica()
    assert events.reconcile() and said(api) == [], "no pod has it yet"
    admit(1, pod="shop/web")
    events.reconcile()
    admit(2, bound=5)
    events.reconcile()
    store.change("POST", f"{PATH}/undo", {"why": "orders have stopped"})
    for each in (events, events, replica()):
        each.reconcile()
    first, second, undone = said(api)
    assert first == (
        "Normal",
        "CanaryWave",
        "shop/db: version 2 is in a canary, wave 1 of at most 3; the others have version 1",
    )
    assert "wave 2 of at most 3" in second[2]
    assert undone[:2] == ("Warning", "CanaryUndone") and "orders have stopped" in undone[2]
    assert {each["involvedObject"]["uid"] for each in api.cluster.list("", "events", "")} == {pod["metadata"]["uid"]}
    assert api.cluster.denied == []


def test_pause_and_resume_are_one_event_each(api, store, admit, replica):
    store.change("PUT", PATH, {"fields": {"value": "YWJj"}, "canary": True, "pause": True})
    admit(1, first_pods=(FirstPod("shop/Deployment/web", "shop/web", 1, uid="first"),))
    for _ in range(2):
        replica().reconcile()
    ((kind, _, paused),) = said(api)
    assert kind == "Normal" and "paused" in paused
    store.change("PATCH", PATH, {"resume": True})
    replica().reconcile()
    assert sorted("paused" in message for _, _, message in said(api)) == [False, True]


def test_only_recent_canaries_in_served_namespaces_get_events_even_without_their_pod(api, admit, replica):
    admit(1, pod="shop/web")
    replica(served=()).reconcile()
    replica(wall=lambda: time.time() + EVENT_TTL_SECONDS).reconcile()
    assert said(api) == []
    replica().reconcile()
    assert len(said(api)) == 1


def test_undo_gets_no_second_event_after_its_cleanup(api, store, replica, monkeypatch):
    undone = made(Canary, state="undone", pod="", since_ms=int(time.time() * 1000), why=WHY_NOT_KEPT)
    monkeypatch.setattr(store, "canaries", lambda: {"shop/db": undone})
    assert replica().reconcile() and said(api) == []


def test_refusal_by_the_store_raises_no_error(server, replica):
    server.node.authorizer.rights.clear()
    assert replica().reconcile() is False


def test_a_refused_token_is_retried_like_an_outage(replica, tmp_path):
    (tmp_path / "store.token").write_text("signed-with-another-key")
    with pytest.raises(UnavailableError, match="token"):
        replica().reconcile()


@pytest.mark.parametrize(
    "cause",
    [
        "{}: GET /: refused",
        "{}, which was in the canary, is gone",
        "{} has not said",
        "{} has not reported",
        "{} (behind) has",
    ],
)
@pytest.mark.parametrize(("pod", "named"), [("shop/web-1", True), ("bank/vault-0", False)])
def test_a_pod_of_another_namespace_is_not_named(cause, pod, named):
    canary = made(Canary, version=2, state="undone", pod="shop/web", why=cause.format(pod))
    assert (pod in event("shop/db", canary, "", "now")["message"]) == named


@pytest.mark.parametrize("untried", [True, False])
def test_a_version_that_no_pod_could_try_is_an_event_in_its_namespace(api, admit, replica, untried):
    events = replica()
    events.reconcile()
    admit(4, untried=untried)
    events.reconcile()
    events.reconcile()
    message = "shop/db: version 2 goes to all pods without a complete test: no pod could test it"
    message += ", or it was promoted early"
    assert said(api) == [("Warning", "CanaryUntried", message)] * untried and api.cluster.denied == []


def test_event_does_not_name_who_undid_a_secret_of_another_namespace():
    canary = made(Canary, version=2, state="undone", pod="shop/web", why="undone by system:serviceaccount:lab:ci")
    assert ["lab:ci" in event(name, canary, "", "now")["message"] for name in ("shop/db", "lab/ca")] == [True, False]


def test_the_canaries_of_one_namespace_do_not_hide_those_of_another(store, replica, monkeypatch):
    monkeypatch.setattr(canaries, "MAX_PAGES", 1)
    for value in ("b25l", "dHdv"):
        many = [{"name": f"lab/s{number}", "fields": {"value": value}, "canary": True} for number in range(201)]
        store.change("POST", "/v1/apply", {"secrets": many})
    assert "shop/db" in store.canaries()


def test_canary_without_a_first_pod_has_events_at_its_safe_secret(api, store, admit, replica):
    events = replica()
    admit(1, account="shop/web")
    events.reconcile()
    store.change("POST", f"{PATH}/undo", {"why": "orders have stopped"})
    events.reconcile()
    wave, undone = said(api)
    assert wave == ("Normal", "CanaryWave", "shop/db: version 2 is in a canary; new pods of shop/web start with it")
    assert undone[:2] == ("Warning", "CanaryUndone") and "orders have stopped" in undone[2]
    involved = [each["involvedObject"] for each in api.cluster.list("", "events", "shop")]
    assert [(each["kind"], each["name"]) for each in involved] == [("SafeSecret", "db")] * 2
    assert api.cluster.denied == []


def test_eviction_and_admission_of_a_first_pod_are_one_event(api, admit, replica):
    for step in ({"evict": "web-0", "evict_uid": "old"}, {"uid": "new"}):
        admit(1, first_pods=(FirstPod("shop/Deployment/web", "shop/web", 1, **step),))
        replica().reconcile()
    message = "shop/db: version 2 is in a canary; one pod of Deployment shop/web tries it"
    assert said(api) == [("Normal", "CanaryWave", message)]
    assert said(api, ["Deployment"]) == said(api)


STEPS = {
    "reloading pod": {"pod": "shop/web-1"},
    "first pod": {"first_pods": (FirstPod("shop/Deployment/web", "shop/web", 1, uid="first"),)},
    "restart": {"account": "shop/web"},
}
MAY_RESTART = {
    "kind": "ClusterRoleBinding",
    "metadata": {"name": "raftsafe-restart"},
    "roleRef": {"kind": "ClusterRole", "name": "raftsafe-restart"},
    "subjects": [{"kind": "ServiceAccount", "namespace": "raftsafe", "name": "safe-control"}],
}


@pytest.mark.parametrize(("step", "may_read"), [("reloading pod", False), ("first pod", True), ("restart", True)])
def test_workload_gets_the_events_even_after_its_pod_is_gone(api, store, admit, replica, step, may_read):
    if may_read:
        api.cluster.rights = [*api.cluster.rights, MAY_RESTART]
    deployment = api.cluster.put("apps", "deployments", {"metadata": {"name": "web", "namespace": "shop"}})
    metadata = {
        "name": "web-1",
        "namespace": "shop",
        "labels": {"raftsafe.io/injected": "true", "pod-template-hash": "abc"},
        "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-abc", "controller": True}],
    }
    api.cluster.put("", "pods", {"metadata": metadata, "spec": {"serviceAccountName": "web"}})
    events = replica()
    admit(1, **STEPS[step])
    events.reconcile()
    api.cluster.delete(("", "pods", "shop", "web-1"))
    store.change("POST", f"{PATH}/undo", {"why": "orders have stopped"})
    events.reconcile()

    expected = {"apiVersion": "apps/v1", "kind": "Deployment", "namespace": "shop", "name": "web"}
    if may_read:
        expected["uid"] = deployment["metadata"]["uid"]
    reasons = [each["reason"] for each in api.cluster.list("", "events", "") if each["involvedObject"] == expected]
    assert sorted(reasons) == ["CanaryUndone", "CanaryWave"]
