"""The task queue against an in-memory API server, with only the permissions in the manifests."""

import asyncio
import dataclasses
import os
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from raftsafe.control.controller import bundle_creator, loop, run
from raftsafe.control.controller.tasks import CONFIG_MAPS, BundleTask, PeriodicTask, SecretTask, Tasks
from raftsafe.control.injector.serving.certificate import Certificate
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.errors import ForbiddenError, UnavailableError

from ....fakes.cluster import Refusal
from .control_process import until

PODS = ("", "pods")
WEB = {"metadata": {"name": "web", "namespace": "leaving", "labels": {"raftsafe.io/injected": "true"}}}


@pytest.fixture
def tasks(api: Any) -> Iterator[Tasks]:
    """Of a controller that has nothing to do but publish bundles; namespace `leaving` takes nothing new."""

    def admission(plural: str, document: dict[str, Any]) -> dict[str, Any]:
        if plural == "configmaps" and document["metadata"]["namespace"] == "leaving":
            raise Refusal(403, "it is being terminated")
        return document

    api.cluster.admission = admission
    unused = cast(Any, None)
    client = Api(in_cluster(*api.found))
    every: Any = {"shop", "leaving", "new", "full"}
    yield Tasks(client, unused, unused, unused, unused, every, unused, "raftsafe", lambda: "a certificate")


def test_bundle_task_runs_before_queued_secrets(tasks: Tasks) -> None:
    while tasks.due():
        pass
    for number in range(1000):
        tasks.add(SecretTask("shop", f"s{number}"))
    tasks.add(BundleTask("shop"))
    assert tasks.due() == BundleTask("shop")
    assert tasks.due() == SecretTask("shop", "s0")


def test_slow_periodic_tasks_do_not_starve_a_safesecret() -> None:
    """Each takes 3 s, so another one is due whenever one ends."""
    unused, clock = cast(Any, None), SimpleNamespace(now=0.0)
    tasks = Tasks(*[unused] * 7, "raftsafe", lambda: "a certificate", lambda: clock.now)
    tasks.add(SecretTask("shop", "db"))
    while isinstance(task := tasks.due(), PeriodicTask) and clock.now < 60:
        clock.now += 3
        tasks.add(task, 5)
    assert (task, clock.now) == (SecretTask("shop", "db"), 6)


def test_the_safesecrets_of_namespaces_take_turns(tasks: Tasks) -> None:
    while tasks.due():
        pass
    lab = [SecretTask("lab", f"s{number}") for number in range(1000)]
    shop = [SecretTask("shop", "a"), SecretTask("shop", "b")]
    for task in (*lab, *shop):
        tasks.add(task)
    assert [tasks.due() for _ in range(4)] == [lab[0], shop[0], lab[1], shop[1]]


def test_a_new_namespace_has_its_bundle_at_once(api: Any, tasks: Tasks, monkeypatch: pytest.MonkeyPatch) -> None:
    """And not when the worker next looks whether there is something to do."""
    while tasks.due():
        pass
    monkeypatch.setattr(loop, "PAUSE_SECONDS", 3600.0)
    ended = threading.Event()
    worker = threading.Thread(target=loop.Loop(Api(in_cluster(*api.found)), "me", "raftsafe", tasks, ended).run)
    worker.start()
    try:
        until(lambda: api.cluster.read("coordination.k8s.io", "leases", "raftsafe", "safe-control"), "it works")
        worker.join(0.5)  # it has nothing to do by now
        api.cluster.put(*PODS, {"metadata": {**WEB["metadata"], "namespace": "new"}})
        until(lambda: api.cluster.read("", "configmaps", "new", "raftsafe-ca"), "the bundle is there")
    finally:
        ended.set()
        tasks.wake()
        worker.join(30)
    assert not worker.is_alive()


@pytest.mark.parametrize("event", ["ADDED", "MODIFIED", "DELETED"])
def test_the_bundle_is_read_for_a_new_pod_and_for_any_change_of_its_own(tasks: Tasks, event: str) -> None:
    """A pod changes several times while it starts, which is when the API server is busy."""
    while tasks.due():
        pass
    seen = {path: call for path, call, _ in tasks.watches()}
    seen["/api/v1/pods"](event, {"metadata": {"name": "web", "namespace": "shop"}})
    assert tasks.due() == (BundleTask("shop") if event == "ADDED" else None)
    seen[CONFIG_MAPS](event, {"metadata": {"name": "raftsafe-ca", "namespace": "shop"}})
    assert tasks.due() == BundleTask("shop")


@pytest.mark.parametrize(("last_event", "checks"), [("ADDED", 0), ("DELETED", 20)])
def test_a_burst_of_pods_does_not_read_an_existing_bundle_for_each(tasks: Tasks, last_event: str, checks: int) -> None:
    seen = {path: call for path, call, _ in tasks.watches()}
    for event in ("ADDED", last_event):
        seen[CONFIG_MAPS](event, {"metadata": {"name": "raftsafe-ca", "namespace": "shop"}})
    while tasks.due():
        pass
    due = []
    for number in range(20):
        seen["/api/v1/pods"]("ADDED", {"metadata": {"name": f"web-{number}", "namespace": "shop"}})
        due.append(tasks.due())
    assert due.count(BundleTask("shop")) == checks


@pytest.mark.parametrize("task", [BundleTask("new"), SecretTask("new", "db")])
def test_a_namespace_that_was_just_labeled_for_this_store_is_served_once_that_is_known(
    task: BundleTask | SecretTask,
) -> None:
    """Otherwise, its first pod would wait four minutes for the next watch."""

    class Served(set[str]):
        has_missing = False

        def refresh(self, authority: str) -> None:
            self.add("new")

    unused, certificate, served = cast(Any, (None, SimpleNamespace(authority="a CA"), Served()))
    tasks = Tasks(unused, unused, unused, unused, certificate, served, unused, "raftsafe", unused)
    while tasks.due():
        pass
    tasks.do(task)
    tasks.do(dataclasses.replace(task, namespace="foreign"))
    tasks.do(PeriodicTask.WEBHOOK)
    assert [tasks.due(), tasks.due()] == [task, None]


async def test_api_server_gets_the_ca_as_soon_as_there_is_a_certificate(api: Any, monkeypatch: Any) -> None:
    """The first look at the webhook comes too early for it, and pods are denied until the next one."""
    monkeypatch.setenv("PATH", os.path.dirname(sys.executable))
    unused, certificate = cast(Any, None), Certificate(Api(in_cluster(*api.found)), "raftsafe", ["localhost"])
    tasks = Tasks(unused, unused, unused, unused, certificate, unused, unused, "raftsafe", unused, lambda: 0.0)
    while tasks.due():
        pass
    renewing = asyncio.create_task(run.renew(certificate, tasks))
    assert (
        await asyncio.to_thread(until, tasks.due, "a look at the webhook") == PeriodicTask.WEBHOOK
        and certificate.authority
    )
    renewing.cancel()


def test_standby_replica_dequeues_deleted_resources(api: Any, tasks: Tasks) -> None:
    """It takes nothing out of the queue, for months, and would begin with all that ever was."""
    while tasks.due():
        pass
    ended, kind = threading.Event(), ("raftsafe.io", "safesecrets")

    def queued() -> set[Any]:
        return (tasks._queue.tasks() | tasks._edited.tasks()) - {PeriodicTask.NAMESPACES}

    for path, seen, query in tasks.watches():
        loop.Watch(Api(in_cluster(*api.found)), path, seen, ended, **query).start()
    try:
        for name in ("first", "second", "kept"):
            api.cluster.put(*kind, {"metadata": {"name": name, "namespace": "shop"}, "spec": {}})
        until(lambda: len(queued()) == 3, "all are noted")
        for name in ("first", "second"):
            api.cluster.delete((*kind, "shop", name))
        until(lambda: queued() == {SecretTask("shop", "kept")}, "what is gone is forgotten")
    finally:
        ended.set()


def test_bundle_refusal_in_a_terminating_namespace_is_ignored(api: Any, tasks: Tasks) -> None:
    """Its pods' last events come when it takes no bundle any more, and when it is gone nothing ever will be."""
    api.cluster.put(*PODS, WEB)
    api.cluster.delete((*PODS, "leaving", "web"))
    tasks.do(BundleTask("leaving"))  # does not raise: done
    api.cluster.put(*PODS, {**WEB, "metadata": {**WEB["metadata"], "deletionTimestamp": "2026-11-24T12:00:00Z"}})
    tasks.do(BundleTask("leaving"))
    assert api.cluster.read("", "configmaps", "leaving", "raftsafe-ca") is None
    assert api.cluster.denied == []


def test_bundle_refusal_is_retried_while_a_pod_waits(api: Any, tasks: Tasks) -> None:
    api.cluster.put(*PODS, WEB)
    with pytest.raises(ForbiddenError):
        tasks.do(BundleTask("leaving"))
    api.cluster.admission = lambda _, document: document
    tasks.do(BundleTask("leaving"))
    assert api.cluster.read("", "configmaps", "leaving", "raftsafe-ca")["data"]["ca.crt"] == "a certificate"


def test_quota_conflict_does_not_count_as_a_published_bundle(
    api: Any, tasks: Tasks, caplog: pytest.LogCaptureFixture
) -> None:
    """Two creations that a ResourceQuota counts at once: one is answered 409, and its object is not there."""
    api.cluster.put(*PODS, {**WEB, "metadata": {**WEB["metadata"], "namespace": "full"}})

    def admission(plural: str, document: dict[str, Any]) -> dict[str, Any]:
        raise Refusal(409, "Operation cannot be fulfilled on resourcequotas: the object has been modified")

    api.cluster.admission = admission
    with caplog.at_level("INFO"), pytest.raises(UnavailableError):
        tasks.do(BundleTask("full"))
    assert "published" not in caplog.text
    api.cluster.admission = lambda _, document: document
    tasks.do(BundleTask("full"))
    assert api.cluster.read("", "configmaps", "full", "raftsafe-ca")["data"]["ca.crt"] == "a certificate"


def test_failed_task_is_logged_without_the_exception_message(api: Any, caplog: pytest.LogCaptureFixture) -> None:
    retried: list[SecretTask] = []
    failing: Any = SimpleNamespace(do=lambda _: int("hunter2"), retry=retried.append)
    worker = loop.Loop(Api(in_cluster(*api.found)), "me", "raftsafe", failing, threading.Event())
    worker._run_task(SecretTask("shop", "db"))
    assert "hunter2" not in caplog.text and "ValueError at test_tasks.py:" in caplog.text
    assert retried == [SecretTask("shop", "db")]


def test_failed_watch_is_retried_and_logged_without_the_exception_message(
    api: Any, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(loop, "PAUSE_SECONDS", 0.0)
    monkeypatch.setattr(loop, "WATCH_SECONDS", 1)  # the object comes again with the next resync
    api.cluster.put(*PODS, WEB)
    stop, values = threading.Event(), ["hunter2", "1"]

    def on_event(*_: object) -> None:
        int(values.pop(0))
        stop.set()

    loop.Watch(Api(in_cluster(*api.found)), "/api/v1/pods", on_event, stop).run()
    assert not values
    assert "hunter2" not in caplog.text and "ValueError at test_tasks.py:" in caplog.text


@pytest.mark.parametrize("data", [{}, {"ca.crt": ""}])
def test_identity_configmap_without_a_ca_never_yields_an_empty_one(api: Any, tmp_path: Path, data: Any) -> None:
    """An empty CA would replace the CA bundle of every namespace."""
    api.cluster.put("", "configmaps", {"metadata": {"name": run.IDENTITY, "namespace": "raftsafe"}, "data": data})
    client, mounted = Api(in_cluster(*api.found)), tmp_path / "ca.crt"
    settings: Any = SimpleNamespace(namespace="raftsafe", ca_file=mounted)
    mounted.write_text("the mounted CA")
    assert run._read_store_ca(client, settings) == "the mounted CA"
    mounted.write_text("")
    with pytest.raises(UnavailableError):
        run._read_store_ca(client, settings)


@pytest.mark.usefixtures("tasks")
async def test_admissions_wait_for_one_bundle_and_survive_a_refusal(api: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bundle_creator, "_WAIT_SECONDS", 60)
    certificates = iter(("first", "refused"))
    create = bundle_creator.BundleCreator(Api(in_cluster(*api.found)), lambda: next(certificates))
    await asyncio.gather(*(create("new") for _ in range(20)))
    assert api.cluster.read("", "configmaps", "new", "raftsafe-ca")["data"]["ca.crt"] == "first"
    await create("leaving")
    assert api.cluster.read("", "configmaps", "leaving", "raftsafe-ca") is None
