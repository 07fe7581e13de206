"""What a write with a canary says about workloads with `hold=yes`."""

import json

import pytest

from raftsafe.cli.advice.canary_notes import _describe_hold
from raftsafe.cli.commands.seal import manifest
from raftsafe.cli.sealing import seal
from raftsafe.client.connection import Connection
from raftsafe.client.together import BackgroundCall
from raftsafe.control.controller.safesecrets import reconcile
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.control.controller.store import Store
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.attributes import KEPT
from raftsafe.node.delivery import policy
from raftsafe.node.store import commands
from raftsafe.node.store.canary import FirstPod
from raftsafe.node.store.command_bytes import encode

from ....waiting import until
from ..in_cluster import api
from ..node_view import NAME, kubernetes

__all__ = ["api", "kubernetes"]  # fixtures

pytestmark = pytest.mark.slow

PLAN = "must pass verify with it before any other pod gets it"
REFUSAL = "would get this change before a pod with `hold=yes` has verified it"
UNVERIFIED = "cannot try the value first, so other workloads get it unverified despite the hold"
RECREATE = {"strategy": {"type": "Recreate"}}


def add_web(kubernetes, replicas=1, kind="Deployment", notify="restart", holds=True, **spec):
    kubernetes.spec = {"replicas": replicas, **spec}
    for _ in range(replicas):
        kubernetes.add(notify=notify, verify=True, holds=holds)
        pod = kubernetes.lists["pods"][-1]
        pod["spec"]["initContainers"][0]["env"].append({"name": "SAFE_HOLD", "value": "true"})
        if kind == "Deployment":
            pod["metadata"]["labels"] = {"pod-template-hash": "5d8f"}
            pod["metadata"]["ownerReferences"][0].update(kind="ReplicaSet", name="web-5d8f")


def admit(node, **pods):
    node.raft.index += 1
    origin = {"rid": node.raft.index.to_bytes(16, "big"), "t": 1, "actor": "node safe-0"}
    command = commands.Admit(**origin, name=NAME, index=node.store.get(NAME).index, wave=1, **pods)
    node.store.apply(node.raft.index, encode(command, node.store.level))


@pytest.fixture
def put_and_begin(safe, kubernetes):
    """Returns a function that puts a value, and lets the leader take the given first step while the put waits."""

    def put(**step):
        command = BackgroundCall(lambda: safe("put", NAME, "--canary", stdin=b"two"))
        until(lambda: kubernetes.node.store.get(NAME).trying, "the canary is stored")
        admit(kubernetes.node, **step)
        return command.result().error

    return put


@pytest.mark.parametrize("web", [{}, {"replicas": 3}, {"replicas": 2, "kind": "StatefulSet"}])
def test_a_workload_that_can_be_held_gets_only_the_plan(put_and_begin, kubernetes, web):
    add_web(kubernetes, **web)
    kind = web.get("kind", "Deployment")
    said = put_and_begin(first_pods=(FirstPod(f"payments/{kind}/web", "payments/api", 0),), has_hold=True)
    plan = f"one new pod of {kind} payments/web {PLAN}"
    assert said.splitlines() == [plan, f"follow it: safe rollout status {NAME} --wait"]


def test_no_hold_is_promised_if_the_leader_begins_elsewhere(put_and_begin, kubernetes):
    add_web(kubernetes)
    said = put_and_begin(first_pods=(FirstPod("payments/Deployment/worker", "payments/api", 0),))
    assert PLAN not in said
    assert "warning: the canary has begun without a held pod of Deployment payments/web" in said


def test_no_hold_is_promised_for_a_field_that_only_a_worker_reads():
    def plan(worker_field):
        common = {"namespace": "payments", "kind": "Deployment", "gets_all_fields": False}
        common |= {"pod": "pod", "notify_kind": "restart", "no_first_pod": ""}
        web = Consumer(**common, workload="web", named_fields=("key",), holds=True)
        worker = Consumer(**common, workload="worker", named_fields=(worker_field,))
        return _describe_hold([web], Consumers(consumers=(web, worker)))

    assert plan("key") == f"one new pod of Deployment payments/web {PLAN}"
    assert plan("queue").startswith("if it changes a field that the held pod reads (key), ")


for_each_obstacle = pytest.mark.parametrize(
    ("web", "why"),
    [
        (RECREATE, "its update stops all its pods"),
        (RECREATE | {"replicas": 3}, "its update stops all its pods"),
        ({"kind": "StatefulSet"}, "its update stops all its pods"),
        ({"notify": "signal"}, "its running pods reload the value"),
        ({"holds": False}, "its sidecar is older than 0.10.0"),
    ],
)


@pytest.mark.parametrize("command", ["put", "apply"])
@for_each_obstacle
def test_what_cannot_be_held_is_named(safe, kubernetes, command, web, why):
    add_web(kubernetes, **web)
    if command == "put":
        done = safe("put", NAME, "--canary", stdin=b"two")
    else:
        declared = {"secrets": {NAME: {"value": "two", "canary": True}}}
        done = safe("apply", "-f", "-", stdin=json.dumps(declared).encode())
    assert done.code == 0
    assert f"payments/web can fail requests despite the hold: {why}" in done.error


@for_each_obstacle
def test_a_safesecret_names_what_cannot_be_held(kubernetes, api, server, tmp_path, web, why):
    add_web(kubernetes, **web)
    sealed = seal(kubernetes.node.sealing.public, NAME, {"value": b"two"})
    resource = manifest(NAME, sealed, ("*/api",), KEPT, "Delete")
    resource["spec"]["canary"] = True
    api.cluster.put("raftsafe.io", "safesecrets", resource)
    connection = Connection((server.url,), tmp_path / "ca.pem", tmp_path / "token")
    with Store(connection, server.url, 30) as store:
        reconciler = SecretReconciler(Api(in_cluster(*api.account("raftsafe/safe-control"))), store)
        reconciler.reconcile(NAME)  # writes the value
        reconciler.reconcile(NAME)  # follows its canary
    (stored,) = api.cluster.list("raftsafe.io", "safesecrets", "payments")
    message = reconcile.ready_condition(stored["status"])["message"]
    assert f"payments/web can fail requests despite the hold: {why}" in message


def add_skipped_web(kubernetes, cause):
    if cause == "scaled to zero":
        kubernetes.add_workload("deployments", "web", replicas=0)
        annotations = kubernetes.lists["deployments"][0]["spec"]["template"]["metadata"]["annotations"]
        annotations["raftsafe.io/verify"] = "http GET http://127.0.0.1:8080/checkout hold=yes"
        return
    spec = {"paused": {"paused": True}, "recreated": RECREATE}.get(cause, {})
    add_web(kubernetes, replicas=3 if cause == "failed deployment" else 1, **spec)
    kubernetes.permits_restarts = cause != "no permission"
    if cause in ("unready", "failed deployment"):
        pod = kubernetes.lists["pods"][-1]
        pod["metadata"]["labels"] = {"pod-template-hash": "7c9b"}
        pod["metadata"]["ownerReferences"][0]["name"] = "web-7c9b"
        pod["spec"]["nodeName"] = "worker"
        pod["status"]["conditions"][0]["status"] = "False"
        pod["status"]["containerStatuses"][0].update(ready=False, state={"running": {}})


@pytest.mark.parametrize(
    "cause", ["paused", "scaled to zero", "unready", "failed deployment", "no permission", "recreated"]
)
def test_a_skipped_hold_is_named_and_not_promised(safe, kubernetes, cause):
    add_skipped_web(kubernetes, cause)
    kubernetes.add("cache", notify="signal", verify=True)
    said = safe("put", NAME, "--canary", stdin=b"two").error
    assert PLAN not in said
    assert f"Deployment payments/web {UNVERIFIED}" in said


def test_a_workload_that_has_its_first_pod_is_not_called_skipped(safe, kubernetes, server, tmp_path):
    add_skipped_web(kubernetes, "recreated")
    kubernetes.add("cache", notify="signal", verify=True)
    assert safe("put", NAME, "--canary", stdin=b"two").code == 0
    connection = Connection((server.url,), tmp_path / "ca.pem", tmp_path / "token")
    with Store(connection, server.url, 30) as store:
        assert UNVERIFIED in " ".join(store.canary_gaps(NAME))
        admit(kubernetes.node, first_pods=(FirstPod("payments/Deployment/web", "payments/api", 0),))
        assert UNVERIFIED not in " ".join(store.canary_gaps(NAME))


def test_one_workload_that_holds_is_enough(safe, kubernetes):
    add_skipped_web(kubernetes, "scaled to zero")
    add_web(kubernetes, replicas=2, kind="StatefulSet")
    kubernetes.add("cache", notify="signal", verify=True)
    said = safe("put", NAME, "--canary", stdin=b"two").error
    assert PLAN in said
    assert UNVERIFIED not in said


def version_of_cache(node):
    record = node.store.get(NAME)
    return policy.version_for(record, "payments", "api", "cache-0", False, record.updated_ms)


@pytest.mark.parametrize("command", [["patch"], ["patch", "--canary"]])
@pytest.mark.parametrize(
    ("has_hold", "in_wave", "value", "is_refused"),
    [(True, True, "three", True), (True, True, "two", False), (True, False, "three", False), (False, True, "3", False)],
)
def test_a_patch_reaches_no_pod_before_a_held_pod(
    safe, kubernetes, tmp_path, command, has_hold, in_wave, value, is_refused
):
    node = kubernetes.node
    assert safe("put", NAME, "--canary", stdin=b"two").code == 0
    admit(node, first_pods=(FirstPod("payments/Deployment/web", "payments/api", 0, uid="new"),), has_hold=has_hold)
    if in_wave:
        admit(node, pod="payments/cache-0")
    (tmp_path / "value").write_text(value)
    source = ["--from-file", f"value={tmp_path / 'value'}"]
    done = safe(*command, NAME, *source)
    assert (done.code != 0) == is_refused
    if is_refused:
        assert REFUSAL in done.error
        assert version_of_cache(node).version == 2
        assert f"safe rollout undo {NAME}" in done.error
        assert safe("rollout", "undo", NAME).code == 0
        assert safe("patch", NAME, "--canary", *source).code == 0


def test_a_safesecret_waits_for_the_canary_of_a_rotation_step(safe, kubernetes, api, server, tmp_path):
    node = kubernetes.node

    def declare(value, generation):
        resource = manifest(NAME, seal(node.sealing.public, NAME, {"value": value}), ("*/api",), KEPT, "Delete")
        resource["spec"] |= {
            "canary": True,
            "generate": {"key": "bytes:16"},
            "rotateEvery": "30d",
        }
        for stored in api.cluster.list("raftsafe.io", "safesecrets", "payments"):
            resource = stored | {"spec": resource["spec"]}
        resource["metadata"]["generation"] = generation
        api.cluster.put("raftsafe.io", "safesecrets", resource)

    connection = Connection((server.url,), tmp_path / "ca.pem", tmp_path / "token")
    with Store(connection, server.url, 30) as store:
        reconciler = SecretReconciler(Api(in_cluster(*api.account("raftsafe/safe-control"))), store)
        declare(b"two", 1)
        reconciler.reconcile(NAME)
        assert safe("rollout", "promote", NAME).code == 0
        reconciler.reconcile(NAME)
        assert safe("rotate", NAME).code == 0
        admit(node, pod="payments/cache-0", has_hold=True)
        step = node.store.get(NAME).version

        declare(b"three", 2)
        for _ in range(2):
            retry_seconds = reconciler.reconcile(NAME)
            assert version_of_cache(node).version == step
            assert retry_seconds <= 5
        (stored,) = api.cluster.list("raftsafe.io", "safesecrets", "payments")
        assert REFUSAL in reconcile.ready_condition(stored["status"])["message"]
        assert "Stalled" not in [condition["type"] for condition in stored["status"]["conditions"]]

        assert safe("rollout", "promote", NAME).code == 0
        reconciler.reconcile(NAME)
    assert node.store.get(NAME).trying.version == step + 1
    assert version_of_cache(node).version == step


def test_a_workload_without_a_check_is_advised_to_hold(safe, kubernetes):
    kubernetes.add(notify="restart", probe=False)
    said = safe("put", NAME, "--canary", stdin=b"two").error
    assert '`raftsafe.io/verify: ":PORT/PATH"`' in said
    assert "`ports`" in said  # the pod may have the annotation already, and lack only that


def test_a_check_that_fails_with_the_old_value_is_no_gap(safe, kubernetes):
    kubernetes.add(notify="restart", verify=True, holds=True, unwell="the answer was 500")
    assert "may not try" not in safe("put", NAME, "--canary", stdin=b"two").error


def test_the_doctor_names_a_held_pod_and_does_not_blame_its_update(safe, kubernetes):
    add_web(kubernetes, replicas=2, kind="StatefulSet")
    assert safe("put", NAME, "--canary", stdin=b"two").code == 0
    kubernetes.add(notify="restart", verify=True, holds=True, ready=False, version=2, held="the answer was 500")
    kubernetes.lists["pods"][-1]["metadata"]["labels"] = {"controller-revision-hash": "new"}
    said = safe("doctor", "--json").text
    assert "payments/web-2 is held, and not Ready until verify passes" in said
    assert "may not try" not in said
