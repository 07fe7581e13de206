"""Every program reads a pod in the same way."""

import pytest

from node.clock import SystemClock
from node.rotations import pod_status
from node.rotations.census import Census
from statefulset.doctor.moves import charges
from statefulset.kube import pod_health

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
    """The names in the log are those of 0.7.0, and must not change."""
    pod = pod_of(owner)
    assert pod_health.observe(pod, 0).workload == pod_health.workload_name(pod["metadata"]) == workload
    assert charges.of_live_pod(pod).workload == tuple(workload.split())
    assert in_node(pod).group == f"team/{in_log}"
    assert in_node(pod).workload == pod_status.workload(pod["metadata"]) == (in_log if is_restartable else "")
