"""What a SafeSecret, the doctor and a patch say about a canary with a held pod."""

import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.cli.sealing import seal
from raftsafe.client.connection import Connection
from raftsafe.control.controller.safesecrets import reconcile
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.control.controller.store import Store
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.attributes import KEPT
from raftsafe.model.canaries import Gap, Step, Way

from ..in_cluster import api
from ..leader import entry, held, reloading
from ..node_view import NAME, kubernetes

__all__ = ["api", "kubernetes"]  # fixtures

pytestmark = pytest.mark.slow


def test_a_safesecret_names_a_workload_whose_hold_keeps_no_old_pod(kubernetes, api, server, tmp_path):
    kubernetes.spec = {"replicas": 1}
    kubernetes.add(notify="restart", verify=True, holds=True)
    kubernetes.leader.will_plan(held())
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
    assert "its update stops its only pod" in reconcile.ready_condition(stored["status"])["message"]


def version_of_cache(node):
    record = node.store.get(NAME)
    return record if record.trying.plan.admits("payments/cache-0", "") else record.former()


@pytest.mark.parametrize("command", [["patch"], ["patch", "--canary"]])
def test_a_patch_is_refused_until_the_canary_has_ended(safe, kubernetes, command):
    assert safe("put", NAME, "--canary", stdin=b"two").code == 0
    kubernetes.leader.advance(reloading(step=Step.WATCHED, pod="payments/cache-0"))
    done = safe(*command, NAME, stdin=b"three")
    assert done.code == 1
    assert "(conflict)" in done.error
    assert version_of_cache(kubernetes.node).version == 2
    assert safe("rollout", "undo", NAME).code == 0
    assert safe(*command, NAME, stdin=b"three").code == 0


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
        kubernetes.leader.will_plan(is_blocked=True)
        assert safe("rotate", NAME).code == 3
        kubernetes.leader.will_plan()
        kubernetes.leader.advance(reloading(step=Step.WATCHED, pod="payments/cache-0"))
        step = node.store.get(NAME).version

        declare(b"three", 2)
        for _ in range(2):
            retry_seconds = reconciler.reconcile(NAME)
            assert version_of_cache(node).version == step
            assert retry_seconds <= 5
        (stored,) = api.cluster.list("raftsafe.io", "safesecrets", "payments")
        assert "canary" in reconcile.ready_condition(stored["status"])["message"]
        assert "Stalled" not in [condition["type"] for condition in stored["status"]["conditions"]]

        assert safe("rollout", "promote", NAME).code == 0
        reconciler.reconcile(NAME)
    assert node.store.get(NAME).trying.version == step + 1
    assert version_of_cache(node).version == step


def test_the_doctor_names_a_held_pod_and_the_gaps_of_the_plan(safe, kubernetes):
    kubernetes.leader.will_plan(held(), entry("payments/Deployment/worker", Way.NONE, obstacle=Gap.NO_RESTART))
    assert "will not try" not in safe("doctor").text
    assert safe("put", NAME, "--canary", stdin=b"two").code == 0
    kubernetes.add(notify="restart", verify=True, holds=True, ready=False, version=2, held="the answer was 500")
    said = safe("doctor", "--json").text
    assert "payments/web-0 is held, and not Ready until verify passes" in said
    assert "payments/db: Deployment payments/worker will not try the value" in said
