"""What a real API server allows while safe-control is down.

No controller runs, so the tests create the pods themselves, and impersonate the StatefulSet controller.
"""

import pytest

from raftsafe.install import manifests
from raftsafe.install.installation import NODE_LABELS, pod_names

from ...lab import host
from .control_plane import Store, control_plane
from .helm_cluster import Cluster
from .programs import need, until

PODS = "/api/v1/namespaces/raftsafe/pods"
CONTROLLER = {"Impersonate-User": "system:serviceaccount:kube-system:statefulset-controller"}
RUNNING, CRASHING = {"running": {}}, {"waiting": {"reason": "CrashLoopBackOff"}}


@pytest.fixture
def plane(tmp_path):
    need(*map(str, host.HELM.values()))
    # With this flag, a Service without endpoints fails at once, and its cluster IP is never dialed.
    with control_plane(tmp_path, "--enable-aggregator-routing") as started:
        started.create("/api/v1/namespaces", metadata={"name": "raftsafe"})
        yield started


def create_member(plane, name, state, *, ready=False, **metadata):
    owner = plane.http.get("/apis/apps/v1/namespaces/raftsafe/statefulsets/safe").json()
    spec = owner["spec"]["template"]["spec"]
    spec["volumes"].append({"name": "data", "emptyDir": {}})
    pod = plane.create(PODS, metadata={"name": name, "labels": NODE_LABELS, **metadata}, spec=spec)
    conditions, containers = [{"type": "Ready", "status": str(ready)}], [{"name": "node", "state": state}]
    pod["status"] = {"phase": "Running", "conditions": conditions, "containerStatuses": containers}
    assert plane.http.put(f"{PODS}/{name}/status", json=pod).is_success


def delete(plane, name, headers=CONTROLLER):
    return plane.http.delete(f"{PODS}/{name}", params={"dryRun": "All"}, headers=headers)


def wait_for_deletion(plane, name, *, allowed):
    until(lambda: delete(plane, name).is_success == allowed, lambda: delete(plane, name).text)


def test_without_safe_control_only_the_update_of_a_running_member_waits(plane):
    cluster = Cluster(plane.kubeconfig)
    cluster.kubectl("apply", "-f", "-", stdin=manifests.render(manifests.load()))
    create_member(plane, "safe-0", RUNNING)
    create_member(plane, "safe-1", CRASHING)
    wait_for_deletion(plane, "safe-0", allowed=False)
    assert 'failed calling webhook \\"updates.raftsafe.io\\"' in delete(plane, "safe-0").text
    assert delete(plane, "safe-1").is_success and delete(plane, "safe-0", {}).is_success

    cluster.kubectl("-n", "raftsafe", "delete", "pdb/safe")  # no controller computes its status
    plane.create(f"{PODS}/safe-0/eviction", apiVersion="policy/v1", kind="Eviction", metadata={"name": "safe-0"})
    create_member(plane, "safe-2", RUNNING)
    assert plane.http.delete(PODS).is_success and plane.http.get(PODS).json()["items"] == []


INJECT, REPLACE = "raftsafe.io/inject", "raftsafe.io/replace-secrets"
MOVED = {INJECT: "true", REPLACE: "db, api"}


@pytest.mark.parametrize("kind", ["Deployment", "CronJob"])
def test_without_safe_control_only_an_update_that_says_so_goes_back_to_a_secret(plane, kind):
    Cluster(plane.kubeconfig).kubectl("apply", "-f", "-", stdin=manifests.render(manifests.load()))
    path = f"/apis/{'apps' if kind == 'Deployment' else 'batch'}/v1/namespaces/default/{kind.lower()}s"

    def workload(name, annotations, labels, image="app:1"):
        pod = {"containers": [{"name": "app", "image": image}]}
        template = {"metadata": {"labels": {"app": name, **labels}, "annotations": annotations}, "spec": pod}
        spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
        if kind == "CronJob":
            pod["restartPolicy"] = "Never"
            spec = {"schedule": "@daily", "jobTemplate": {"spec": {"template": template}}}
        return {"metadata": {"name": name}, "spec": spec}

    def is_admitted(name, annotations, labels=None):
        answer = plane.http.put(f"{path}/{name}?dryRun=All", json=workload(name, annotations, labels or {}, "app:2"))
        assert answer.is_success or "omissions.raftsafe.io" in answer.text
        return answer.is_success

    for name, annotations in {"moved": MOVED, "plain": None, "back": MOVED | {INJECT: "false"}}.items():
        plane.create(path, **workload(name, annotations, {}))
    plane.create(path, **workload("labeled", {REPLACE: "db"}, {INJECT: "true"}))
    until(lambda: not is_admitted("moved", None))
    assert not is_admitted("moved", MOVED | {REPLACE: "db"}) and not is_admitted("moved", {REPLACE: MOVED[REPLACE]})
    assert not is_admitted("moved", {INJECT: "false", REPLACE: "-db@1, -api@1"})  # as in a rollback to a move back
    assert is_admitted("moved", MOVED) and is_admitted("moved", MOVED | {INJECT: "false"})
    assert is_admitted("plain", None) and is_admitted("plain", MOVED) and is_admitted("back", None)
    assert not is_admitted("labeled", {REPLACE: "db"})
    assert all(is_admitted("labeled", {REPLACE: "db"}, {INJECT: setting}) for setting in ("true", "false"))


class StoreInPods(Store):
    """Nodes that know their namespace, as they do in a pod."""

    def settings_of(self, name):
        return {"SAFE_NAMESPACE": "raftsafe"}


def test_without_safe_control_a_store_that_is_scaled_to_zero_stops(plane):
    cluster = Cluster(plane.kubeconfig)
    cluster.kubectl("apply", "-f", "-", stdin=manifests.render(manifests.load()))
    uid = cluster.kubectl("-n", "raftsafe", "get", "statefulset/safe", "-o", "jsonpath={.metadata.uid}")
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "safe", "uid": uid, "controller": True}
    for name in pod_names(3):
        create_member(plane, name, RUNNING, ready=True, ownerReferences=[owner])
    create_member(plane, "safe-debug", RUNNING)

    def pods():
        return [pod["metadata"]["name"] for pod in plane.http.get(PODS).json()["items"]]

    with StoreInPods(plane):
        wait_for_deletion(plane, "safe-0", allowed=False)
        cluster.kubectl("-n", "raftsafe", "scale", "statefulset/safe", "--replicas", "0")
        until(lambda: pods() == ["safe-debug"], pods)
