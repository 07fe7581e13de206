"""Every program reads a pod in the same way."""

import copy
import logging

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from raftsafe.cli.doctor.moves import charges
from raftsafe.client.rollouts import census
from raftsafe.client.rollouts.cut_off import RunningPod
from raftsafe.kube import pod_health
from raftsafe.model.kube.pod import decode
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.kube.census import Census

LABELS = {"web-abc": {"pod-template-hash": "abc"}, "shop-abc": {"rollouts-pod-template-hash": "abc"}}


def pod_of(owner):
    metadata = {"namespace": "team", "name": "one", "creationTimestamp": "2026-01-01T00:00:00Z"}
    if owner:
        version, kind, name = owner.split()
        controller = {"apiVersion": version, "kind": kind, "name": name, "controller": True}
        metadata |= {"ownerReferences": [{"kind": "Other", "name": "x"}, controller], "labels": LABELS.get(name, {})}
    return {"metadata": metadata, "spec": {"containers": [{"name": "sidecar", "env": [{"name": "SAFE_TARGET"}]}]}}


def in_node(pod):
    return Census(None, "", SystemClock())._parse_pod(pod)


@pytest.mark.parametrize(
    ("owner", "workload", "in_log", "is_restartable"),
    [
        ("", "Pod one", "Pod/one", False),
        ("apps/v1 ReplicaSet web-abc", "Deployment web", "Deployment/web", True),
        ("apps/v1 ReplicaSet bare", "ReplicaSet bare", "ReplicaSet/bare", False),
        ("apps/v1 ReplicaSet shop-abc", "Rollout shop", "ReplicaSet/shop-abc", False),
        ("apps/v1 Deployment web", "Deployment web", "Deployment/web", False),
        ("apps/v1 StatefulSet db", "StatefulSet db", "StatefulSet/db", True),
        ("apps/v1 DaemonSet agent", "DaemonSet agent", "DaemonSet/agent", True),
        ("apps.kruise.io/v1 StatefulSet db", "StatefulSet db", "StatefulSet.apps.kruise.io/db", False),
        ("batch/v1 Job report-29000000", "CronJob report", "CronJob/report", False),
        ("batch/v1 Job migrate-20270131", "Job migrate-20270131", "CronJob/migrate", False),
        ("batch/v1 Job migrate-1800000000", "Job migrate-1800000000", "Job/migrate-1800000000", False),
        ("example.com/v1 Job run-29000000", "Job run-29000000", "Job.example.com/run-29000000", False),
    ],
)
def test_workload_of_a_pod(owner, workload, in_log, is_restartable):
    """Users see the names in the log, so they must not change."""
    pod = pod_of(owner)
    assert pod_health.observe(pod, 0).workload == workload
    assert charges.of_live_pod(pod).workload == tuple(workload.split())
    assert in_node(pod).group == f"team/{in_log}"
    assert in_node(pod).workload == (in_log if is_restartable else "")


def at(minute):
    return f"2026-01-01T00:{minute:02}:00Z"


def running_pod(reason="Error"):
    """Its application has crashed twice, and its sidecar is down."""
    pod = pod_of("apps/v1 ReplicaSet web-abc")
    probe = {"periodSeconds": 5, "failureThreshold": 2, "terminationGracePeriodSeconds": 1, "tcpSocket": {}}
    app = {"name": "app", "image": "app", "args": ["run"], "volumeMounts": [{"name": "files", "mountPath": "/run"}]}
    app |= {
        "readinessProbe": probe,
        "livenessProbe": dict(probe),
        "lifecycle": {"postStart": {"sleep": {"seconds": 1}}},
    }
    pod["spec"] |= {"nodeName": "machine", "initContainers": [app | {"name": "proxy", "restartPolicy": "Always"}]}
    pod["spec"]["containers"].append(copy.deepcopy(app))
    ended = {"exitCode": 137, "reason": reason, "startedAt": at(1), "finishedAt": at(2)}
    state = {"name": "app", "ready": True, "restartCount": 2, "imageID": "app@sha256:1"}
    state |= {"state": {"running": {"startedAt": at(3)}}, "lastState": {"terminated": ended}}
    conditions = [{"type": "Ready", "status": "True", "lastTransitionTime": at(4)}]
    states = [state, {"name": "sidecar", "ready": False}]
    return pod | {"status": {"phase": "Running", "conditions": conditions, "containerStatuses": states}}


def paths_in(value):
    if isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from ((key, *rest) for rest in ((), *paths_in(item)))


def parent_of(path, pod):
    for key in path[:-1]:
        pod = pod[key]
    return pod


SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5)
EXTREMES = st.sampled_from([10**400, "\ud800", {"\ud800": 1}, "0000-01-01T00:00:00Z"])
ODD = st.recursive(
    SCALARS | EXTREMES,
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(["name", "x"]), inner),
    max_leaves=3,
)
PATHS = list(paths_in(running_pod()))
PERIOD = ("spec", "containers", 1, "readinessProbe", "periodSeconds")


@settings(max_examples=150, suppress_health_check=list(HealthCheck))
@given(st.sampled_from(PATHS), ODD)
@example(PERIOD, "often")
@example(PERIOD, 10**400)
@example(("status", "conditions", 0), {"\ud800": 1})
def test_one_odd_field_leaves_the_rest_of_a_pod_readable(caplog, path, value):
    pod = running_pod()
    parent_of(path, pod)[path[-1]] = value
    decoded, whole = decode(pod), decode(running_pod())
    for part in {"metadata", "spec", "status"} - {path[0]}:
        assert getattr(decoded, part) == getattr(whole, part)
    for read in (in_node, census.Pod.of, lambda _: RunningPod.of(pod, "")):
        read(pod)
    assert pod_health.observe(pod, 0).name == decoded.metadata.name
    assert not [record for record in caplog.records if record.levelno >= logging.ERROR]


def test_a_field_of_the_wrong_type_counts_as_absent():
    for path in PATHS:
        odd, without = running_pod(), running_pod()
        parent_of(path, odd)[path[-1]] = 0.5 if isinstance(parent_of(path, odd)[path[-1]], str) else "often"
        del parent_of(path, without)[path[-1]]
        assert decode(odd) == decode(without), path


@pytest.mark.parametrize(("reason", "is_reported"), [("Error", True), ("OOMKilled", False)])
def test_only_a_canary_counts_a_lack_of_memory_as_a_crash(reason, is_reported):
    pod = running_pod(reason)
    assert in_node(pod).status.crashes == 2
    assert (pod_health.observe(pod, 0).crash is not None) is is_reported
