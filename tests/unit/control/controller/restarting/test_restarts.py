"""Workloads that are restarted after a change: with the real client, a real store's admin API, and the rights that an
installation gives."""

from typing import Any

import pytest

from raftsafe.control.controller.event_schedule import REPEAT_SECONDS
from raftsafe.control.controller.pod_events.events import PodEvents
from raftsafe.control.controller.restarting.pauses import MIN_PAUSE_SECONDS, RESET_AFTER_SECONDS
from raftsafe.control.controller.restarting.plan import KUBECTL_RESTARTED_AT, RESTARTED_AT
from raftsafe.control.controller.restarting.restarts import Restarts
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.errors import UnavailableError
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire.messages import Report

from .....fakes.cluster import Refusal
from .plain_restarts import SERVED, Workload, clock, restarts, server

__all__ = ["clock", "restarts", "server"]  # fixtures

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
def test_change_causes_one_restart_for_any_number_of_pods(api, server, restarts, kind):
    web = Workload(api, server, kind)
    for number in range(3):
        web.pod(f"old-{number}", due=False)
    restarts.reconcile()
    assert web.restarted is None
    web.tells("old-0", due=True)
    restarts.reconcile()
    assert web.restarted == "moment-0"
    web.pod("new-0", due=False)
    for number in range(3):  # the news reaches the others, while the first is replaced
        web.tells(f"old-{number}", due=True)
        restarts.reconcile()
    assert web.restarted == "moment-0"
    assert api.cluster.denied == []


def test_second_change_during_a_restart_causes_another(api, server, restarts, clock):
    """The pods that are new already have read the first one alone."""
    web = Workload(api, server)
    web.pod("old", due=True)
    restarts.reconcile()
    web.pod("new", due=True)
    restarts.reconcile()
    assert web.restarted == "moment-0"
    clock.seconds += MIN_PAUSE_SECONDS
    restarts.reconcile()
    assert web.restarted == "moment-1"
    restarts.reconcile()
    assert web.restarted == "moment-1"


def test_a_version_that_few_pods_try_restarts_nothing_until_all_have_it(api, server, restarts):
    web = Workload(api, server)
    for number in range(3):
        web.pod(f"old-{number}", due=False)
    web.tells("old-0", due=True, version=2)
    restarts.reconcile()
    assert web.restarted is None
    web.tells("old-1", due=True, version=2)
    web.tells("old-2", due=False, version=1, error="no_space")
    restarts.reconcile()
    assert web.restarted == "moment-0", "a pod that cannot have it holds up nobody"


def test_repeated_restarts_get_growing_pauses(api, server, restarts, clock):
    """As with a secret that changes all the time."""
    web, other = Workload(api, server), Workload(api, server, "StatefulSet")
    begin, seen = clock.seconds, {}
    while clock.seconds < begin + 3600:
        web.pod("new", due=True)
        restarts.reconcile()
        seen.setdefault(web.restarted, clock.seconds - begin)
        clock.seconds += 30
    assert list(seen.values()) == [0, 60, 180, 420, 900, 1500, 2100, 2700, 3300]
    other.pod("db-0", due=True)
    restarts.reconcile()
    assert other.restarted is not None, "each workload has pauses of its own"
    last, clock.seconds = web.restarted, clock.seconds + RESET_AFTER_SECONDS
    for passed in (0, MIN_PAUSE_SECONDS):
        clock.seconds += passed
        web.pod("new", due=True)
        restarts.reconcile()
        assert web.restarted != last, "after a calm time they begin anew"
        last = web.restarted


@pytest.mark.parametrize("owned", [True, False])
def test_reverted_restart_is_not_repeated_until_the_next_change(api, server, restarts, clock, owned):
    web, key = Workload(api, server), ("apps", "deployments", "shop", "web")
    owners = [{"kind": "Dashboard", "name": "main", "controller": True}] if owned else []
    api.cluster.patch(key, {"metadata": {"ownerReferences": owners}})
    web.pod("old", due=True)
    for version in (2, 3):
        report = Report(notify=RESTART_DUE, started={web.secret: 1})
        web.sidecars.add("old", {web.secret: version}, namespace="shop", report=report)
        rollouts = 0
        for _ in range(5):
            restarts.reconcile()
            rollouts += web.restarted is not None
            api.cluster.patch(key, {"spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: None}}}}})
            clock.seconds += RESET_AFTER_SECONDS
        assert rollouts == 2
    (event,) = api.cluster.list("", "events", "shop")
    assert event["reason"] == "NotRestarted" and "delete the pods" in event["message"]
    assert ("Dashboard main" in event["message"]) == owned


def test_new_pod_is_not_confused_with_the_old_pod_of_its_name(api, server, restarts, clock, monkeypatch):
    """It comes while the nodes are asked, which takes seconds where one of them hangs."""
    web = Workload(api, server, "StatefulSet")
    web.pod("web-0", due=True)
    restarts.reconcile()
    clock.seconds += MIN_PAUSE_SECONDS
    items = Api.items

    def late(self: Api, path: str, *more: Any, **query: Any) -> Any:
        web.pod("web-0", due=False)
        return items(self, path, *more, **query)

    monkeypatch.setattr(Api, "items", late)
    restarts.reconcile()
    assert web.restarted == "moment-0"


def test_value_that_prevents_startup_restarts_nothing(api, server, restarts):
    """As one with a NUL byte, where the application gets it as a variable."""
    web = Workload(api, server, "StatefulSet")
    web.pod("web-0", due=False)
    web.tells("web-0", due=True, version=2, error="render_failed")
    restarts.reconcile()
    assert web.restarted is None
    web.tells("web-0", due=True, version=3)
    restarts.reconcile()
    assert web.restarted == "moment-0"


def test_secret_that_new_pods_would_wait_for_restarts_nothing(api, server, restarts):
    web = Workload(api, server, "StatefulSet")
    web.pod("web-0", due=False)
    web.tells("web-0", due=True, want=frozenset({"shop/db", "shop/deleted"}))
    restarts.reconcile()
    assert web.restarted is None
    web.tells("web-0", due=True, want=frozenset({"shop/db"}))
    restarts.reconcile()
    assert web.restarted == "moment-0"


def test_while_a_version_is_tried_its_only_pod_here_is_not_replaced(api, server, store, restarts):
    """A new pod would get the old one, then be chosen to try the new one, and be due again."""
    put = {"name": "shop/db", "grants": ["shop/web"], "canary": True}
    for value in ("b25l", "dHdv"):
        store.change("POST", "/v1/apply", {"secrets": [{**put, "fields": {"value": value}}]})
    web = Workload(api, server)
    web.pod("only", due=False)
    web.tells("only", due=True, version=2)
    restarts.reconcile()
    assert web.restarted is None
    store.change("POST", "/v1/secrets/shop/db/undo", {"why": "it is over"})
    restarts.reconcile()
    assert web.restarted is None, "nobody knows yet whether a pod starts with version 3"
    web.tells("only", due=True, version=3)
    restarts.reconcile()
    assert web.restarted == "moment-0"


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
def test_workload_restarted_manually_is_not_restarted_again(api, server, restarts, kind):
    web = Workload(api, server, kind)
    web.pod("old", due=True)
    template = {"metadata": {"annotations": {KUBECTL_RESTARTED_AT: "by kubectl"}}}
    api.cluster.patch(("apps", web.plural, "shop", "web"), {"spec": {"template": template}})
    restarts.reconcile()
    assert web.restarted is None
    web.pod("new", due=True)
    restarts.reconcile()
    assert web.restarted is not None


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
@pytest.mark.parametrize("revision", ["1", "2"])
def test_release_that_replaces_the_outdated_pods_needs_no_restart(api, server, restarts, kind, revision):
    web = Workload(api, server, kind)
    web.pod("old", due=True)
    key = "apps", web.plural, "shop", "web"
    if kind == "Deployment":
        for each, number in ((("apps", "replicasets", "shop", "web-0"), "1"), (key, revision)):
            api.cluster.patch(each, {"metadata": {"annotations": {"deployment.kubernetes.io/revision": number}}})
    else:
        api.cluster.patch(("", "pods", "shop", "old"), {"metadata": {"labels": {"controller-revision-hash": "1"}}})
        api.cluster.patch(key, {"status": {"updateRevision": revision}}, "status")
    restarts.reconcile()
    assert (web.restarted is None) == (revision == "2")


def test_unserved_and_standalone_pods_are_not_restarted(api, server, restarts):
    other = Workload(api, server, namespace="elsewhere")
    other.pod("theirs", due=True)
    web = Workload(api, server)
    web.pod("old", due=False)
    for name, owners in (("bare", []), ("job", [{"kind": "Job", "name": "j", "controller": True}])):
        about = {
            "name": name,
            "namespace": "shop",
            "labels": {"raftsafe.io/injected": "true"},
            "ownerReferences": owners,
        }
        api.cluster.put("", "pods", {"metadata": about, "spec": {}})
        web.tells(name, due=True)
    restarts.reconcile()
    assert other.restarted is None is web.restarted and api.cluster.denied == []


def test_concurrent_change_of_the_workload_wins(api, server, restarts, monkeypatch):
    web = Workload(api, server)
    web.pod("old", due=True)
    get = Api.get

    def slow(self: Api, path: str) -> Any:
        found = get(self, path)
        if path.endswith("/deployments/web"):
            api.cluster.patch(
                ("apps", "deployments", "shop", "web"), {"spec": {"replicas": found["spec"].get("replicas", 1) + 1}}
            )
        return found

    monkeypatch.setattr(Api, "get", slow)
    restarts.reconcile()
    assert web.restarted is None
    monkeypatch.setattr(Api, "get", get)
    restarts.reconcile()
    assert web.restarted is not None


@pytest.mark.parametrize("status", [403, 500])
def test_workload_that_cannot_be_patched_does_not_block_others(
    api, server, restarts, clock, caplog, monkeypatch, status
):
    """By a policy, or since a webhook for it does not answer."""
    caplog.set_level("INFO")
    refused, web = Workload(api, server, "DaemonSet"), Workload(api, server)
    refused.pod("a", due=True)
    web.pod("b", due=True)
    patch = api.cluster.patch

    def guarded(key: Any, *more: Any) -> Any:
        if key[1] == "daemonsets":
            raise Refusal(status, "a policy")
        return patch(key, *more)

    monkeypatch.setattr(api.cluster, "patch", guarded)
    restarts.reconcile()
    restarts.reconcile()
    assert (refused.restarted, web.restarted) == (None, "moment-1")
    assert caplog.text.count("DaemonSet shop/web has to be restarted, because its secrets have changed: the API") == 1
    (event,) = api.cluster.list("", "events", "shop")
    assert event["reason"] == "NotRestarted" and event["message"].endswith(f"status {status}: a policy")
    monkeypatch.undo()
    clock.seconds += MIN_PAUSE_SECONDS
    restarts.reconcile()
    assert refused.restarted is not None


def test_missing_permission_prevents_restarts_and_is_reported_on_the_pod(api, server, store):
    api.cluster.rights = [each for each in api.cluster.rights if each["metadata"]["name"] != "raftsafe-restart"]
    web = Workload(api, server)
    web.pod("old", due=True)
    client = Api(in_cluster(*api.found))
    Restarts(client, store, SERVED).reconcile()
    assert web.restarted is None
    assert {resource for _, resource, _ in api.cluster.denied} == {"deployments.apps"}, "it has asked, and no more"
    PodEvents(client, store, "raftsafe", SERVED).sidecars()
    (event,) = api.cluster.list("", "events", "shop")
    assert event["reason"] == "RestartsOff" and "safe install --restart-workloads" in event["message"]


def test_unavailable_store_is_retried(restarts, server):
    server.stop()
    with pytest.raises(UnavailableError, match="restarts"):
        restarts.reconcile()


def said(api):
    return [(each["involvedObject"]["name"], each["message"]) for each in api.cluster.list("", "events", "shop")]


@pytest.mark.parametrize(
    ("report", "cause"),
    [
        (Report(notify=RESTART_DUE, missing=("shop/key",)), "they would wait for shop/key"),
        (Report(".environ is removed: it is made of shop/key", RESTART_DUE), ".environ is removed"),  # as of 0.2.0
    ],
)
def test_workload_is_not_restarted_if_new_pods_would_not_start(api, server, restarts, caplog, report, cause):
    web = Workload(api, server)
    web.pod("old", due=True)
    server.node.sidecars.add("old", {}, namespace="shop", report=report)
    restarts.reconcile()
    restarts.reconcile()
    [(pod, message)] = said(api)
    assert web.restarted is None and pod == "old" and cause in message and caplog.text.count(cause) == 1
    web.tells("old", due=True)
    restarts.reconcile()
    assert web.restarted is not None


@pytest.mark.parametrize("denied", [{}, {"shop/db": "not_granted"}])
def test_new_pod_that_has_written_nothing_yet_is_an_obstacle_only_if_it_is_denied(api, server, restarts, denied):
    web = Workload(api, server)
    web.pod("old", due=True)
    restarts.reconcile()
    web.pod("new", due=False)
    server.node.sidecars.add("new", {}, namespace="shop", want=frozenset({"shop/db"}), index=0, denied=denied)
    restarts.reconcile()
    assert bool(said(api)) == bool(denied)


def test_pods_of_a_newer_replica_set_that_do_not_start_count_too(api, server, restarts):
    web = Workload(api, server)
    web.pod("old", due=True)
    owner = {"kind": "Deployment", "name": "web", "controller": True}
    api.cluster.put(
        "apps", "replicasets", {"metadata": {"name": "next", "namespace": "shop", "ownerReferences": [owner]}}
    )
    owned(api, "new", "ReplicaSet", "next")
    web.tells("new", due=False, want=frozenset({"shop/db", "shop/key"}))
    restarts.reconcile()
    assert web.restarted is None


@pytest.mark.parametrize(
    ("kind", "spec", "cause"),
    [
        ("Deployment", {"paused": True}, "it is paused"),
        ("StatefulSet", {"updateStrategy": {"type": "OnDelete"}}, "OnDelete"),
        ("DaemonSet", {"updateStrategy": {"type": "OnDelete"}}, "OnDelete"),
        ("StatefulSet", {"updateStrategy": {"rollingUpdate": {"partition": 1}}}, "partition"),
    ],
)
def test_workload_that_would_replace_no_pod_is_skipped_and_reported(api, server, restarts, caplog, kind, spec, cause):
    caplog.set_level("INFO")
    web = Workload(api, server, kind)
    web.pod("web-0", due=True)
    api.cluster.patch(("apps", web.plural, "shop", "web"), {"spec": spec})
    restarts.reconcile()
    [(_, message)] = said(api)
    assert web.restarted is None and cause in message and cause in caplog.text and "is restarted" not in caplog.text
    api.cluster.patch(("apps", web.plural, "shop", "web"), {"spec": dict.fromkeys(spec)})
    restarts.reconcile()
    assert web.restarted is not None and api.cluster.denied == []


def test_pods_above_a_partition_are_restarted(api, server, restarts):
    web = Workload(api, server, "StatefulSet")
    spec = {"updateStrategy": {"rollingUpdate": {"partition": 1}}, "ordinals": {"start": 5}}
    api.cluster.patch(("apps", "statefulsets", "shop", "web"), {"spec": spec})
    web.pod("web-5", due=True)
    web.pod("web-6", due=True)
    restarts.reconcile()
    assert web.restarted is not None and [pod for pod, _ in said(api)] == ["web-5"]


def owned(api, pod, kind, name):
    owners = [{"kind": kind, "name": name, "controller": True}] if kind else []
    about = {"name": pod, "namespace": "shop", "labels": {"raftsafe.io/injected": "true"}, "ownerReferences": owners}
    api.cluster.put("", "pods", {"metadata": about, "spec": {}})


@pytest.mark.parametrize(
    ("kind", "above", "cause"),
    [
        ("", "", "no workload would replace"),
        ("ReplicaSet", "", "delete the pods of this ReplicaSet"),
        ("ReplicaSet", "Rollout", "kubectl argo rollouts restart shop-web"),
        ("StatefulSet", "", "does not exist in the API group apps"),  # as that of OpenKruise
    ],
)
def test_unsupported_kinds_get_an_event_and_a_log_line(api, server, restarts, clock, caplog, kind, above, cause):
    owners = [{"kind": above, "name": "shop-web", "controller": True}] if above else []
    api.cluster.put("apps", "replicasets", {"metadata": {"name": "x", "namespace": "shop", "ownerReferences": owners}})
    owned(api, "pod", kind, "x")
    server.node.sidecars.add("pod", {"shop/db": 1}, namespace="shop", report=Report(notify=RESTART_DUE))
    for passed in (0, 10, REPEAT_SECONDS):
        clock.seconds += passed
        restarts.reconcile()
    [(_, message)] = said(api)
    assert cause in message and caplog.text.count("is not restarted") == 2 and api.cluster.denied == []


def test_receipts_that_are_behind_the_store_restart_nothing(api, server, store, restarts):
    store.change("PUT", "/v1/secrets/shop/db", {"fields": {"value": "b25l"}})
    store.change("DELETE", "/v1/secrets/shop/db")
    web = Workload(api, server)
    web.pod("old", due=True)
    restarts.reconcile()
    assert web.restarted is None
