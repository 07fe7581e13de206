"""The Events about pods and nodes, with a real client, a real admin API and the manifests' permissions. controller/test_run.py
tests the whole process.
"""

import socket
from typing import Any

import pytest

from raftsafe.control.controller.event_schedule import REPEAT_SECONDS
from raftsafe.control.controller.pod_events import events
from raftsafe.control.controller.pod_events.events import PodEvents
from raftsafe.control.controller.store import Store
from raftsafe.control.controller.trouble import LONG_DELAY_SECONDS, SHORT_DELAY_SECONDS
from raftsafe.install.installation import NODE_SELECTOR
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.errors import UnavailableError
from raftsafe.sidecar.wire.messages import Report

from .....fakes.cluster import Refusal
from ..leader import started

LABELS = {"raftsafe.io/injected": "true"}


class Every:
    """One store in the cluster serves every namespace."""

    def __contains__(self, namespace: object) -> bool:
        return True


class Clock:
    """`step`: how far each reading moves it."""

    def __init__(self) -> None:
        self.now, self.step = 1000.0, 0.0

    def __call__(self) -> float:
        self.now += self.step
        return self.now


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def pod_events(api: Any, store: Store, clock: Clock) -> PodEvents:
    return another(api, store, clock)


def another(api: Any, store: Store, clock: Clock) -> PodEvents:
    """A replica: it remembers nothing of what others have said."""
    return PodEvents(Api(in_cluster(*api.found)), store, "raftsafe", Every(), clock)


def make_pod(api: Any, name: str, **more: Any) -> dict[str, Any]:
    document = {"metadata": {"name": name, "namespace": "shop", "labels": LABELS}, "spec": {"nodeName": "machine"}}
    found: dict[str, Any] = api.cluster.put("", "pods", {**document, **more})
    return found


def told(api: Any) -> dict[str, tuple[int, str]]:
    """Reason -> how often, and what."""
    return {each["reason"]: (each["count"], each["message"]) for each in api.cluster.list("", "events", "")}


def look(pod_events: PodEvents, clock: Clock, seconds: float = 0.0) -> None:
    clock.now += seconds
    pod_events.sidecars()


def test_pod_without_a_grant_gets_an_event(api, pod_events, clock, server):
    pod = make_pod(api, "web")
    more = {"namespace": "shop", "serviceaccount": "web"}
    server.node.sidecars.add("web", {}, want=frozenset({"shop/db"}), **more)
    look(pod_events, clock)
    assert told(api) == {}, "secret and grant may be on their way"
    look(pod_events, clock, SHORT_DELAY_SECONDS)
    (event,) = api.cluster.list("", "events", "shop")
    assert event["involvedObject"]["uid"] == pod["metadata"]["uid"] and event["type"] == "Warning"
    assert event["reason"] == "SecretNotFound" and "this pod does not receive shop/db" in event["message"]
    look(pod_events, clock, REPEAT_SECONDS - 1)
    assert told(api)["SecretNotFound"][0] == 1
    look(pod_events, clock, 2.0)
    (event,) = api.cluster.list("", "events", "shop")
    assert event["count"] == 2 and event["firstTimestamp"] <= event["lastTimestamp"]
    server.node.sidecars.all.clear()
    server.node.sidecars.add("web", {"shop/db": 1}, want=frozenset({"shop/db"}), **more)
    look(pod_events, clock, REPEAT_SECONDS)
    assert told(api)["SecretNotFound"][0] == 2, "it is over"
    assert api.cluster.denied == []


def test_replica_that_takes_over_continues_the_event_count(api, pod_events, store, clock, server):
    make_pod(api, "web")
    server.node.sidecars.add("web", {}, namespace="shop", report=Report("app.env: no field `user`", "", 0, 0, 0))
    look(pod_events, clock)
    look(pod_events, clock, SHORT_DELAY_SECONDS)
    look(pod_events, clock, REPEAT_SECONDS)
    assert told(api)["RenderFailed"][0] == 2
    second = another(api, store, clock)
    for seconds in (0.0, SHORT_DELAY_SECONDS, REPEAT_SECONDS):
        look(second, clock, seconds)
    assert told(api)["RenderFailed"] == (3, told(api)["RenderFailed"][1])
    assert "no field `user`" in told(api)["RenderFailed"][1]
    assert len(api.cluster.list("", "events", "")) == 1 and api.cluster.denied == []


def test_expired_event_is_recreated(api, pod_events, clock, server):
    make_pod(api, "web")
    server.node.sidecars.add("web", {}, namespace="shop", error="no_space")
    look(pod_events, clock)
    look(pod_events, clock, SHORT_DELAY_SECONDS)
    (event,) = api.cluster.list("", "events", "")
    api.cluster.delete(("", "events", "shop", event["metadata"]["name"]))
    look(pod_events, clock, REPEAT_SECONDS)
    assert told(api)["VolumeFull"][0] == 1


def test_only_pods_that_need_a_connection_are_reported_as_disconnected(api, pod_events, clock):
    make_pod(api, "lost")
    make_pod(api, "done", status={"phase": "Succeeded"})
    done = api.cluster.read("", "pods", "shop", "done")
    api.cluster.put("", "pods", {**done, "status": {"phase": "Succeeded"}})
    make_pod(api, "nowhere", spec={})
    look(pod_events, clock)
    look(pod_events, clock, LONG_DELAY_SECONDS - 1)
    assert told(api) == {}
    look(pod_events, clock, 1.0)
    (event,) = api.cluster.list("", "events", "")
    assert (event["reason"], event["involvedObject"]["name"]) == ("SidecarNotConnected", "lost")


def test_pod_in_mode_init_is_reported_only_while_it_waits_without_a_connection(api, pod_events, clock, server):
    running, done = {"running": {}}, {"terminated": {"exitCode": 0}}
    for name, state in {"lost": running, "connected": running, "has-files": done, "pulling": {"waiting": {}}}.items():
        metadata = {"name": name, "namespace": "shop", "labels": LABELS, "annotations": {"raftsafe.io/mode": "init"}}
        status = {"phase": "Pending", "initContainerStatuses": [{"name": "raftsafe-init", "state": state}]}
        api.cluster.put("", "pods", make_pod(api, name, metadata=metadata) | {"status": status})
    server.node.sidecars.add("connected", {}, namespace="shop", mode="init")
    look(pod_events, clock)
    look(pod_events, clock, LONG_DELAY_SECONDS)
    events = [each for each in api.cluster.list("", "events", "") if each["reason"] == "SidecarNotConnected"]
    assert [each["involvedObject"]["name"] for each in events] == ["lost"]


def test_known_troubles_are_reported_without_a_quorum(api, pod_events, clock, server):
    make_pod(api, "web")
    server.node.sidecars.add("web", {}, namespace="shop")
    look(pod_events, clock)
    server.node.raft.quorum = server.node.raft.ready = False
    look(pod_events, clock)
    look(pod_events, clock, LONG_DELAY_SECONDS)
    assert set(told(api)) == {"Stale"} and "no quorum" in told(api)["Stale"][1]


@pytest.mark.parametrize(
    ("condition", "cause"),
    [
        (None, "scaled to 0"),
        ({"type": "PodScheduled", "status": "False"}, "cannot be scheduled"),
        ({"type": "Ready", "status": "True"}, "cluster DNS"),
    ],
)
def test_waiting_pod_learns_why_the_store_is_unreachable(api, pod_events, clock, monkeypatch, condition, cause):
    resolve = socket.getaddrinfo

    def without_cluster_dns(host, *args, **options):
        if host.startswith("safe-delivery"):
            raise socket.gaierror
        return resolve(host, *args, **options)

    monkeypatch.setattr(socket, "getaddrinfo", without_cluster_dns)
    api.cluster.put("", "pods", make_pod(api, "web") | {"status": {"phase": "Pending"}})
    if condition:
        labels = dict(pair.split("=") for pair in NODE_SELECTOR.split(","))
        metadata = {"name": "safe-0", "namespace": "raftsafe", "labels": labels}
        api.cluster.put("", "pods", make_pod(api, "", metadata=metadata) | {"status": {"conditions": [condition]}})
    look(pod_events, clock)
    assert told(api) == {}
    look(pod_events, clock, SHORT_DELAY_SECONDS)
    assert cause in told(api)["StoreUnreachable"][1]


def test_unavailable_store_is_retried(api, pod_events, server):
    server.stop()
    with pytest.raises(UnavailableError, match="sidecars"):
        pod_events.sidecars()


def test_a_refused_token_is_retried_like_an_outage(pod_events, tmp_path):
    (tmp_path / "store.token").write_text("signed-with-another-key")
    with pytest.raises(UnavailableError, match="token"):
        pod_events.sidecars()


def test_missing_permission_is_logged_once_per_pass(api, pod_events, server, caplog):
    """Not again and again in between: each refusal is a line in the audit log of a node."""
    make_pod(api, "web")
    server.node.authorizer.rights.clear()
    pod_events.sidecars()
    assert [each.message for each in caplog.records if "manifests as new as this image" in each.message]
    assert told(api) == {}


@pytest.mark.slow
def test_event_is_postponed_if_the_store_cannot_explain_it(api, pod_events, clock, server):
    make_pod(api, "web")
    server.node.sidecars.add(
        "web", {}, namespace="shop", want=frozenset({"shop/db"}), report=Report("a: no", "", 0, 0, 0)
    )
    look(pod_events, clock)
    server.node.services.explainer.explain_secret = None  # type: ignore[method-assign]  # breaks the route
    look(pod_events, clock, SHORT_DELAY_SECONDS)
    assert set(told(api)) == {"RenderFailed"}
    del server.node.services.explainer.explain_secret
    look(pod_events, clock, 60.0)
    assert set(told(api)) == {"RenderFailed", "SecretNotFound"}


def test_namespace_that_rejects_events_does_not_block_others(api, pod_events, clock, monkeypatch):
    make_pod(api, "early", metadata={"name": "early", "namespace": "ending", "labels": LABELS})
    make_pod(api, "web")
    create = api.cluster.create

    def ending(group: str, plural: str, namespace: str, document: Any) -> Any:
        if (plural, namespace) == ("events", "ending"):
            raise Refusal(403, "the namespace is being terminated")
        return create(group, plural, namespace, document)

    monkeypatch.setattr(api.cluster, "create", ending)
    look(pod_events, clock)
    look(pod_events, clock, LONG_DELAY_SECONDS)
    assert [each["involvedObject"]["name"] for each in api.cluster.list("", "events", "")] == ["web"]


def test_slow_pass_continues_in_the_next(api, pod_events, clock):
    for number in range(6):
        make_pod(api, f"web-{number}")
    look(pod_events, clock)
    clock.step = events.TIME_BUDGET_SECONDS / 5
    look(pod_events, clock, LONG_DELAY_SECONDS)
    first = len(api.cluster.list("", "events", ""))
    assert 0 < first < 6
    clock.step = 0.0
    look(pod_events, clock, 60.0)
    assert len(api.cluster.list("", "events", "")) == 6


def test_pods_of_one_workload_share_one_explain_request(api, pod_events, clock, server, monkeypatch):
    for number in range(20):
        make_pod(api, f"web-{number}")
        server.node.sidecars.add(f"web-{number}", {}, namespace="shop", want=frozenset({"shop/db"}))
    asked = []
    get = Store.get
    monkeypatch.setattr(
        Store, "get", lambda self, route, name, query: asked.append(name) or get(self, route, name, query)
    )
    look(pod_events, clock)
    look(pod_events, clock, SHORT_DELAY_SECONDS)
    assert len(api.cluster.list("", "events", "")) == 20 and asked == ["shop/api"]


def test_a_failed_notification_check_is_an_event_only_once_the_application_has_started(api, pod_events, clock, server):
    problem = "no process ngnix is running in the pod; to fix it, use a name that `ps` shows"
    server.node.sidecars.add("web", {}, namespace="shop", report=Report(notify_check=problem))
    make_pod(api, "web", status={"phase": "Pending"})
    look(pod_events, clock)
    look(pod_events, clock, LONG_DELAY_SECONDS)
    assert told(api) == {}
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z"}
    make_pod(api, "web", status={"phase": "Running", "conditions": [ready]})
    look(pod_events, clock)
    assert told(api) == {"CannotNotify": (1, f"the application cannot be notified when its secrets change: {problem}")}


@pytest.mark.parametrize(
    ("phase", "owner", "plan", "is_reported"),
    [
        ("Pending", "web", {}, False),
        ("Pending", "other", {}, True),
        ("Running", "web", {}, True),
        ("Pending", "web", {"is_blocked": True}, True),
        ("Pending", "web", {"released_ms": 1}, True),
    ],
)
def test_pod_that_waits_for_a_canary_is_not_called_disconnected(
    api, pod_events, clock, store, leader, phase, owner, plan, is_reported
):
    for value in ("b25l", "dHdv"):
        store.change("PUT", "/v1/secrets/shop/db", {"fields": {"value": value}, "canary": True})
    leader.plan(started(), **plan)
    owners = [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": f"{owner}-abc", "controller": True}]
    metadata = {"name": "new", "namespace": "shop", "labels": LABELS | {"pod-template-hash": "abc"}}
    make_pod(api, "new", metadata=metadata | {"ownerReferences": owners})
    api.cluster.patch(("", "pods", "shop", "new"), {"status": {"phase": phase}}, "status")
    look(pod_events, clock)
    look(pod_events, clock, LONG_DELAY_SECONDS)
    assert ("SidecarNotConnected" in told(api)) == is_reported
