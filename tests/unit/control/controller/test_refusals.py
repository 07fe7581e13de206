"""A request that the API server refuses leaves an Event with the reason. Those of restarts are tested with them."""

import contextlib
from types import SimpleNamespace

import pytest

from raftsafe.client.errors import REFUSED, UNAVAILABLE, ClientError
from raftsafe.control.controller.pod_events.events import PodEvents
from raftsafe.control.controller.refusals import INTERVAL_SECONDS
from raftsafe.control.controller.restarting.api import ObstacleReporter
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.control.controller.tasks import BundleTask, PeriodicTask, SecretTask, Tasks
from raftsafe.control.controller.webhook import Webhooks
from raftsafe.kube import pod_status
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api.answers import LoginRisks

from ....fakes.answers import made
from ....fakes.cluster import Refusal
from ...cli.doctor import healthy

WEB = {"name": "web", "namespace": "shop", "labels": {"raftsafe.io/injected": "true"}}
DB = {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret", "metadata": {"name": "db", "namespace": "shop"}}


@pytest.mark.parametrize(
    ("task", "method", "plural", "subject", "consequence"),
    [
        (BundleTask("shop"), "POST", "configmaps", "Pod web", "raftsafe-ca is not written"),
        (SecretTask("shop", "db"), "PATCH", "safesecrets", "SafeSecret db", "is not reconciled"),
        (PeriodicTask.SERVICES, "GET", "services", "StatefulSet safe", "Services are not recreated"),
        (PeriodicTask.WEBHOOK, "PUT", "mutatingwebhook", "StatefulSet safe", "is not kept up to date"),
        (PeriodicTask.MEMBERS, "GET", "pods", "StatefulSet safe", "holds up the update"),
        (PeriodicTask.MACHINES, "GET", "safe-replacement", "StatefulSet safe", "are not replaced"),
        (PeriodicTask.NAMESPACES, "GET", "safe-namespaces", "StatefulSet safe", "are not revoked"),
    ],
    ids=str,
)
def test_a_refused_task_has_an_event(api, store, monkeypatch, task, method, plural, subject, consequence):
    api.cluster.put("", "pods", {"metadata": WEB})
    api.cluster.put("raftsafe.io", "safesecrets", {**DB, "spec": {"generate": {"key": "bytes:32"}}})
    client = Api(in_cluster(*api.found))
    webhooks, certificate = Webhooks(client, "raftsafe"), SimpleNamespace(authority="a new CA")
    webhooks.refresh("a CA")
    secrets = SecretReconciler(client, store)
    tasks = Tasks(client, secrets, None, store, certificate, webhooks, None, "raftsafe", lambda: "a certificate")
    answer, refused = api.answer, []

    def refuse(verb, path, *more):
        if verb == method and plural in path:
            refused.append(path)
            raise Refusal(403, f"a freeze, request {len(refused)}")
        return answer(verb, path, *more)

    monkeypatch.setattr(api, "answer", refuse)
    for _ in range(2):
        with contextlib.suppress(ForbiddenError):
            tasks.do(task)
    (event,) = api.cluster.list("", "events", "")
    assert (event["reason"], "{kind} {name}".format_map(event["involvedObject"])) == ("RequestRefused", subject)
    assert consequence in event["message"] and len(refused) == 2
    assert event["message"].endswith("status 403: a freeze, request 1"), "the repetition is not reported so soon"


def test_a_reason_that_keeps_changing_is_reported_once_a_minute(api):
    clock = SimpleNamespace(now=0.0)
    obstacles, messages = ObstacleReporter(Api(in_cluster(*api.found)), lambda: clock.now), []
    for number, clock.now in enumerate((0.0, 1.0, INTERVAL_SECONDS)):
        obstacles.refresh()
        obstacles.report_refusal("shop", ("Deployment", "web"), [WEB], "it failed", ForbiddenError(f"request {number}"))
        messages += [event["message"].rpartition(": ")[2] for event in api.cluster.list("", "events", "shop")]
    assert messages == ["request 0", "request 0", "request 2"]


def tasks_at(clock, api, store):
    client = Api(in_cluster(*api.found))
    events = PodEvents(client, store, "raftsafe", {"shop"}, lambda: clock.now)
    tasks = Tasks(client, None, events, store, None, None, None, "raftsafe", lambda: "a CA", lambda: clock.now)
    while tasks.due():
        pass
    return tasks


def test_doctor_names_a_lasting_refusal_of_the_token_and_not_a_short_one(api, store, tmp_path):
    clock = SimpleNamespace(now=0.0)
    tasks = tasks_at(clock, api, store)

    def refusals_after(seconds, token):
        clock.now += seconds
        (tmp_path / "store.token").write_text(token)
        with contextlib.suppress(UnavailableError):
            tasks.do(PeriodicTask.MEMBERS)
        return [event for event in api.cluster.list("", "events", "") if event["reason"] == "TokenRefused"]

    assert not any(refusals_after(INTERVAL_SECONDS, token) for token in ("refused", "good-token", "refused"))
    (event,) = refusals_after(INTERVAL_SECONDS, "refused")

    def facts_after(seconds):
        now_ms = pod_status.ms(event["lastTimestamp"]) + 1000 * seconds
        return healthy.facts(installed=healthy.installed(warnings=[event]), now_ms=now_ms)

    assert healthy.levels(facts_after(70), "webhook") == ["FAIL"] and healthy.levels(facts_after(200), "webhook") == [
        "ok"
    ]
    assert "the store refuses the token of safe-control" in healthy.said(facts_after(70), "webhook")


@pytest.mark.parametrize("failure", ["unavailable", "token_key_unknown", "internal", "the Event", "forbidden"])
def test_one_failed_request_does_not_delay_the_events_about_logins(api, store, monkeypatch, failure):
    clock, answer, failures = SimpleNamespace(now=0.0), api.answer, [failure]
    tasks = tasks_at(clock, api, store)

    def login_risks():
        if failures and failure != "the Event":
            raise ClientError("no", code=failures.pop(), exit_code=UNAVAILABLE if failure == "unavailable" else REFUSED)
        return {"shop/db": made(LoginRisks, suspected_fields=("url",))}

    def fail_once(verb, path, *more):
        if failures and verb == "POST" and failures.pop():
            raise Refusal(500, "etcd has no leader")
        return answer(verb, path, *more)

    monkeypatch.setattr(store, "login_risks", login_risks)
    monkeypatch.setattr(api, "answer", fail_once)
    tasks.do(PeriodicTask.LOGINS)
    assert not api.cluster.list("", "events", "shop")
    clock.now += 20
    while task := tasks.due():
        tasks.do(task)
    assert bool(api.cluster.list("", "events", "shop")) == (failure != "forbidden"), "a missing permission is audited"
