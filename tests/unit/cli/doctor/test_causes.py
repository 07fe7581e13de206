"""The first finding names the cause when the cluster is in trouble, and nothing is blamed without evidence."""

import datetime
import socket
from typing import Any

import pytest

from raftsafe.cli.doctor.facts import Facts, Unknown
from raftsafe.cli.doctor.findings import examine
from raftsafe.model.api.answers import Canary
from raftsafe.sidecar.link.stream import describe_error

from ....fakes.answers import made
from .healthy import NOW, facts, installed, levels, node, pod, said, sidecar

NO_STORE = {"nodes": Unknown("no pod runs"), "sidecars": Unknown("no pod runs")}
NO_NAME = describe_error(socket.gaierror(socket.EAI_AGAIN, "away"))
FULL = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "4 Insufficient cpu."}
PREEMPTED = {"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}
LOST = {"name": "node", "state": {"terminated": {"reason": "Unknown", "exitCode": 255}}}


def ago(seconds: int) -> str:
    return datetime.datetime.fromtimestamp(NOW / 1000 - seconds, datetime.UTC).isoformat()


def first(found: Facts) -> str:
    return examine(found)[0].what


def pods(prefix: str = "safe", age: int = 600, **status: Any) -> list[Any]:
    conditions = [{"type": kind, "status": "True", "lastTransitionTime": ago(age)} for kind in ("Initialized", "Ready")]
    made = [pod(f"{prefix}-{i}", status={"phase": "Running", "conditions": conditions} | status) for i in range(3)]
    for each in made:
        each["metadata"] |= {"uid": each["metadata"]["name"], "creationTimestamp": ago(age)}
        each["spec"]["nodeName"] = "m1"
    return made


def waiting(log: str = NO_NAME, **spec: Any) -> list[Any]:
    return [({"metadata": {"namespace": "shop", "name": "new", "creationTimestamp": ago(60)}, "spec": spec}, log)]


def event(name: str, reason: str, message: str = "", age: int = 5) -> dict[str, Any]:
    about = {"namespace": "shop", "name": name, "uid": name}
    return {"involvedObject": about, "reason": reason, "message": message, "lastTimestamp": ago(age)}


def test_dns_is_blamed_for_a_waiting_pod() -> None:
    assert first(facts(installed=installed(pods=pods(), pending_pods=waiting()))).startswith("cluster DNS fails: shop/")


@pytest.mark.parametrize(
    "other_cause",
    [
        {"pods": []},
        {"pods": pods(age=10)},
        {"absent": ["Service safe-delivery"]},
        {"blocking_policies": {"shop/new": "deny"}},
        {"pending_pods": waiting(hostNetwork=True)},
    ],
)
def test_dns_is_not_blamed_for_another_cause(other_cause: dict[str, Any]) -> None:
    assert not levels(facts(installed=installed(**{"pods": pods(), "pending_pods": waiting()} | other_cause)), "dns")


def test_dns_is_blamed_only_for_the_name_of_a_running_member() -> None:
    others = [node(f"safe-{i}", connected=["safe-1", "safe-2"], unresolved=["safe-0"]) for i in (1, 2)]
    assert not levels(facts(nodes=others, installed=installed(pods=pods())), "dns")
    found = facts(nodes=[node(connected=[]), *others], installed=installed(pods=pods()))
    assert "cluster DNS" in first(found)
    assert "firewall" not in said(found, "network")


@pytest.mark.parametrize(
    ("status", "more", "cause"),
    [
        ({"conditions": [PREEMPTED]}, {}, "preempted"),
        ({"conditions": [FULL]}, {"preemptions": [event("safe-0", "Preempted")]}, "preempted"),
        ({"conditions": [FULL]}, {"preemptions": [event("safe-0", "Preempted", age=900)]}, "safe-2: Unschedulable"),
        ({"conditions": [FULL]}, {"warnings": [event("safe-0", "Evicted", "low on memory")]}, "low on memory"),
        ({"reason": "Evicted", "message": "low on memory"}, {}, "low on memory"),
        ({"containerStatuses": [LOST]}, {}, "reboot"),
        (
            {},
            {"machines": {"m1": {"status": {"conditions": [{"type": "MemoryPressure", "status": "True"}]}}}},
            "memory",
        ),
        ({}, {"warnings": [event("safe-0", "Unhealthy", "context deadline exceeded")]}, "starved of CPU"),
        ({}, {"warnings": [event("safe-0", "Unhealthy", "statuscode: 503")]}, "not ready"),
    ],
)
def test_why_the_members_are_down_comes_first(status: Any, more: Any, cause: str) -> None:
    cluster = installed(pods=pods(**{"conditions": []} | status), pending_pods=waiting(), **more)
    assert cause in first(facts(installed=cluster, **NO_STORE))


@pytest.mark.parametrize(("owner", "field"), [("StatefulSet safe", "pods"), ("Deployment safe-control", "control")])
def test_scaling_to_zero_comes_first(owner: str, field: str) -> None:
    cluster = installed(pending_pods=waiting(), **{field: []})
    cluster.documents[owner]["spec"]["replicas"] = 0
    assert "scaled to 0" in first(facts(installed=cluster, **NO_STORE))


@pytest.mark.parametrize(("store", "age", "expected"), [("raftsafe", 5, ["warn"]), ("raftsafe", 90, []), ("b", 5, [])])
def test_recent_timeouts_of_this_webhook_are_reported(store: str, age: int, expected: list[str]) -> None:
    message = f'Post "https://safe-control.{store}.svc:443/mutate?timeout=10s": context deadline exceeded'
    cluster = installed(failed_creations=[event("web", "FailedCreate", message, age)])
    assert levels(facts(installed=cluster), "load") == expected


def test_a_policy_comes_first() -> None:
    cluster = installed(absent=["NetworkPolicy safe-node"], pending_pods=waiting("timed out"))
    assert "NetworkPolicy safe-node" in first(facts(installed=cluster))
    cluster = installed(blocking_policies={"shop/web": "deny"})
    assert "NetworkPolicy deny" in first(facts(installed=cluster, sidecars=[sidecar(connected=False)]))


@pytest.mark.parametrize(("members", "control", "level"), [(7, 7, "ok"), (6, 8, "warn"), (8, 6, "warn")])
def test_a_client_must_not_outrank_the_store(members: int, control: int, level: str) -> None:
    cluster: Any = installed(client_priorities={"shop/web": 7})
    for each in (*cluster.pods, *cluster.control):
        each["spec"]["priority"] = control if each in cluster.control else members
    assert levels(facts(installed=cluster), "priority") == [level]


@pytest.mark.parametrize(("workload", "wave", "level"), [("web", 1, "ok"), ("web", 2, "FAIL"), ("other", 1, "FAIL")])
def test_a_new_pod_that_waits_for_a_first_pod_is_no_failure(workload: str, wave: int, level: str) -> None:
    ((new, log),) = waiting("waiting: a first pod tries a new value (canary_wait)", nodeName="m1")
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "controller": True}
    new["metadata"] |= {"ownerReferences": [owner], "creationTimestamp": ago(600)}
    plan = [{"workload": f"shop/StatefulSet/{workload}"}]
    canary = made(Canary, state="running", wave=wave, waves=2, first_pods=plan)
    found = facts(installed=installed(pending_pods=[(new, log)]), canaries={"shop/db": canary})
    assert levels(found, "sidecars") == [level]
