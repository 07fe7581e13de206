"""Pods crash after a change: what `safe doctor`, `safe rollout status` and the Event say about it."""

import json
import re
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from raftsafe.client.connection import Connection
from raftsafe.client.rollouts import crashes
from raftsafe.control.controller.pod_events.events import PodEvents
from raftsafe.control.controller.pod_events.pod_memory import PodMemory
from raftsafe.control.controller.store import Store
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.pod_health import observe
from raftsafe.model.api.answers import Canary, History, Version
from raftsafe.model.canaries import Cause, Step
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.plan import Plan
from raftsafe.node.store.verdict import Undone
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire.messages import Report

from ....fakes import machines
from ....fakes.installation import installation, placed
from ..leader import entry

SECRET = "payments/db"
CHANGE = -1000
"""When the wrong value was put. All times are seconds from now."""


def ms(seconds: int) -> int:
    return (int(time.time()) + seconds) * 1000


def stamp(seconds: int) -> str:
    return datetime.fromtimestamp(ms(seconds) / 1000, UTC).isoformat()


def healthy(name: str = "old", created: int = -5000, image: str = "web:1", **settings: str) -> dict[str, Any]:
    pod = machines.workload(name, "m1", **settings)
    pod["metadata"] |= {
        "uid": name,
        "creationTimestamp": stamp(created),
        "labels": {"raftsafe.io/injected": "true", "pod-template-hash": name},
        "ownerReferences": [{"kind": "ReplicaSet", "name": f"web-{name}", "controller": True}],
    }
    pod["spec"]["containers"][0]["image"] = image
    pod["spec"]["initContainers"] += [{"name": "migrate"}, {"name": "proxy", "restartPolicy": "Always"}]
    running = {"state": {"running": {"startedAt": stamp(created)}}, "imageID": "web@sha256:1"}
    pod["status"] |= {
        "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": stamp(created)}],
        "containerStatuses": [{"name": "app", **running}],
        "initContainerStatuses": [{"name": each["name"], **running} for each in pod["spec"]["initContainers"]],
    }
    return pod


def crashing(
    name: str = "new",
    created: int = CHANGE + 20,
    container: str = "app",
    image: str = "web:1",
    reason: str = "Error",
    **status: Any,
) -> dict[str, Any]:
    """A pod whose container ran for 45 s. It is Ready if `status` gives it a state."""
    pod = healthy(name, created, image)
    ended = {"exitCode": 1, "reason": reason, "startedAt": stamp(-245), "finishedAt": stamp(-200)}
    for state in pod["status"]["containerStatuses"] + pod["status"]["initContainerStatuses"]:
        if state["name"] == container:
            state |= {"state": {"waiting": {}}, "lastState": {"terminated": ended}, "restartCount": 3} | status
    pod["status"]["conditions"][0]["status"] = str("state" in status)
    return pod


def remembered(*timeline: tuple[int, dict[str, Any], int]) -> PodMemory:
    """Each entry is when a pod was seen, the pod, and when it was deleted (0 if it was not)."""
    memory = PodMemory()
    for seen, pod, deleted in timeline:
        memory.record(observe(pod, ms(seen)))
        if deleted:
            memory.record(observe(pod, ms(deleted)), deleted=True)
    return memory


def working(*pods: Any, past: Any = (), versions: Any = None, undone: int = 0, canary: Any = None) -> int | None:
    """Return the version to roll back to, or None if the secret is not blamed."""
    entries = [
        Version(version=number, created_ms=ms(at), fields=(), mark="undone" if number == undone else "")
        for number, at in reversed((versions or {1: -9000, 2: CHANGE}).items())
    ]
    history = History(name=SECRET, deleted=False, versions=tuple(entries), canary=canary)
    for current, earlier in remembered(*past, *((0, pod, 0) for pod in pods)).crashing(ms(0)):
        uses = {pod.name: crashes.Use(entries[0].version, None, False) for pod in current}
        if failure := crashes.blame(history, current, uses, earlier):
            assert crashes.blame(history, failure.pods, uses, records=[failure.describe()]) == failure
            return failure.working
    return None


@pytest.mark.parametrize("container", ["app", "proxy", "migrate"])
def test_every_container_of_the_application_counts(container: str) -> None:
    assert working(healthy(), crashing(container=container)) == 1
    assert working(crashing(container=container), past=[(CHANGE, healthy(), CHANGE + 10)]) == 1


def test_a_pod_that_is_ready_between_crashes_counts_until_it_has_recovered() -> None:
    assert working(healthy(), crashing(state={"running": {"startedAt": stamp(-30)}})) == 1
    assert working(healthy(), crashing(state={"running": {"startedAt": stamp(-190)}})) is None


@pytest.mark.parametrize(
    "other",
    [
        {"image": "web:2"},
        {"imageID": "web@sha256:2"},
        {"reason": "OOMKilled"},
        {"reason": "Unknown"},
        {"container": "raftsafe-sidecar"},
        {"restartCount": 0},
    ],
)
def test_other_causes_are_not_blamed_on_the_secret(other: dict[str, Any]) -> None:
    assert working(healthy(), crashing(**other)) is None
    assert working(crashing(**other), past=[(CHANGE, healthy(), CHANGE + 10)]) is None


def test_a_workload_that_was_not_healthy_before_is_not_blamed() -> None:
    assert working(crashing()) is None
    assert working(healthy(), crashing("broken", -5000), crashing()) is None
    assert working(crashing(), past=[(-3000, healthy(), -2900)]) is None


def test_an_old_pod_whose_container_restarts_with_the_value_counts() -> None:
    assert working(crashing("old", -5000), past=[(-300, healthy(), 0)]) == 1


def test_a_version_that_works_in_another_pod_is_not_blamed() -> None:
    assert working(healthy(), healthy("fine", CHANGE + 20), crashing()) is None


def test_the_rollback_skips_versions_that_never_worked() -> None:
    twice = {1: -9000, 2: -1200, 3: CHANGE}
    assert working(healthy(), crashing(), versions=twice) == 1
    past = [(-1200, healthy(), -1190), (CHANGE, healthy("doomed", CHANGE - 20), CHANGE + 10)]
    assert working(crashing(), past=past, versions=twice) == 1
    assert working(healthy(), crashing(), versions={1: -9000, 2: -5010, 3: -4900, 4: CHANGE}, undone=2) == 1
    assert working(healthy(), crashing(), versions={8: -1200, 9: CHANGE}) == 0


def test_the_rollback_keeps_what_the_application_has_reloaded() -> None:
    versions = {1: -9000, 2: -4000, 3: CHANGE - 30, 4: CHANGE}
    assert working(healthy(SAFE_NOTIFY="signal HUP nginx"), crashing(), versions=versions) == 2


def test_a_crash_from_before_the_rollback_is_not_blamed_on_it() -> None:
    assert working(healthy(), crashing(), versions={1: -9000, 2: CHANGE, 3: -10}) is None


@pytest.mark.parametrize("state", ["running", "undone"])
def test_a_canary_handles_its_own_failure(state: str) -> None:
    canary = Canary(version=2, before=1, wave=1, waves=3, pod="", since_ms=0, state=state, why="")
    assert working(healthy(), crashing(), canary=canary) is None


@pytest.fixture
def api(tmp_path: Path, tls: Any, server: Any) -> Iterator[Any]:
    for number, at in enumerate((-9000, CHANGE), start=1):
        server.node.raft.index += 1
        command = commands.Put(
            rid=bytes([number]) * 16, t=ms(at), actor="x", name=SECRET, fields=(("value", 1),), generation=1,
            write_id=b"w", sealed=b"s", grants=("payments/api",),
        )  # fmt: skip
        server.node.store.apply(server.node.raft.index, encode(command, server.node.store.level))
    with installation(tmp_path, {"safe-0": int(server.url.rpartition(":")[2])}, tls.ca.cert_pem.bytes().decode()) as up:
        up.tokens["good-token"] = "ops/admin"
        yield up


@pytest.mark.slow
@pytest.mark.parametrize("strategy", ["RollingUpdate", "Recreate"])
def test_doctor_rollout_status_and_the_event_agree(api, server, tls, make_safe, tmp_path, strategy) -> None:
    placed(api.cluster, crashing())
    server.node.sidecars.add("new", {SECRET: 2}, report=Report())
    if strategy == "RollingUpdate":
        placed(api.cluster, healthy())
        server.node.sidecars.add("old", {SECRET: 2}, report=Report(notify=RESTART_DUE, started={SECRET: 1}))
    safe = make_safe()
    safe.env = {"PATH": safe.env["PATH"], "KUBECONFIG": str(api.kubeconfig("k", {"token": "good-token"})), **safe.alone}
    before = safe("rollout", "status", SECRET)
    assert ("safe rollback" in before.error) == (strategy == "RollingUpdate"), before.error

    memory = remembered((CHANGE, healthy(), CHANGE + 10), (0, api.cluster.read("", "pods", "payments", "new"), 0))
    (tmp_path / "token").write_text("good-token")
    with (
        tls.ca.cert_pem.tempfile() as ca,
        Store(Connection((server.url,), Path(ca), tmp_path / "token"), server.url, 30) as store,
    ):
        PodEvents(Api(in_cluster(*api.account("raftsafe/safe-control"))), store, "raftsafe", {"payments"}).crashes(
            memory
        )

    (event,) = api.cluster.list("", "events", "payments")
    status, doctor = safe("rollout", "status", SECRET), safe("doctor", "--json")
    for text in (event["message"], status.error, doctor.text):
        assert "Deployment web in payments crashes with version 2" in text
        assert re.findall("`(safe rollback .*?)`", text) == [f"safe rollback {SECRET} --to 1"]
    assert status.code == before.code and "restart them" not in doctor.text
    assert [each["level"] for each in json.loads(doctor.text)["checks"] if each["check"] == "crashes"] == ["warn"]


@pytest.mark.slow
@pytest.mark.parametrize(("wave", "named"), [(1, "first hung"), (2, "first hung ready")])
def test_pod_that_keeps_the_value_of_an_undone_canary_is_named(api, server, make_safe, wave, named) -> None:
    def apply(kind: Any, at: int, **more: Any) -> None:
        server.node.raft.index += 1
        command = kind(rid=b"%16d" % at, t=ms(at), actor="x", name=SECRET, **more)
        server.node.store.apply(server.node.raft.index, encode(command, server.node.store.level))

    content = {"fields": (("value", 1),), "generation": 1, "write_id": b"x", "sealed": b"t"}
    apply(commands.Put, -500, canary=True, grants=("payments/api",), **content)
    first = entry(step=Step.WATCHED, pod="payments/first")
    plan = Plan(participants=(first,), has_admitted=True, released_ms=ms(-450) if wave > 1 else 0)
    apply(commands.Advance, -490, index=server.node.raft.index, plan=plan)
    apply(commands.Undo, -300, why="it was not Ready", verdict=Undone(Cause.NEVER_READY, pod=first.pod))
    for name in ("hung", "replaced", "first", "ready", "reloads", "earlier", "later"):
        created = {"earlier": -600, "later": -200}.get(name, -400)
        pod = healthy(name, created, SAFE_NOTIFY="signal HUP nginx" if name == "reloads" else "none")
        pod["status"]["conditions"][0]["status"] = str(name in ("first", "ready", "reloads"))
        placed(api.cluster, pod)
        pinned = {SECRET: 3} if name == "replaced" else {}
        server.node.sidecars.add(name, {SECRET: 4}, report=Report(started=pinned), pinned=frozenset(pinned))
    safe = make_safe()
    safe.env = {"PATH": safe.env["PATH"], "KUBECONFIG": str(api.kubeconfig("k", {"token": "good-token"})), **safe.alone}
    for text in (safe("rollout", "status", SECRET).error, safe("doctor", "--json").text):
        assert "may still use version 3 of payments/db" in text and f"`kubectl -n payments delete pod {named}`" in text
