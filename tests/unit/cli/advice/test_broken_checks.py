"""What users are told about a check that fails with the present value, in pods that are Ready."""

import json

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

from ..in_cluster import api
from ..node_view import NAME, kubernetes

__all__ = ["api", "kubernetes"]  # fixtures

pytestmark = pytest.mark.slow

CHECK = "GET http://127.0.0.1:8080/pay"
BROKEN = "its check already fails with the present value"
BAD_REQUEST = f"{CHECK}: the answer was 400"
REMEDY = "correct `raftsafe.io/verify`"


def add_web(kubernetes, unwell=BAD_REQUEST, **pod):
    for _ in range(2):
        kubernetes.add(**{"notify": "restart", "verify": True, "unwell": unwell, **pod})


@pytest.fixture
def safesecret(kubernetes, api, server, tmp_path):
    """Declare a new value with a canary. The result reconciles it, and returns its Ready condition."""
    resource = manifest(NAME, seal(kubernetes.node.sealing.public, NAME, {"value": b"two"}), ("*/api",), KEPT, "Delete")
    resource["spec"]["canary"] = True
    api.cluster.put("raftsafe.io", "safesecrets", resource)
    connection = Connection((server.url,), tmp_path / "ca.pem", tmp_path / "token")
    with Store(connection, server.url, 30) as store:
        reconciler = SecretReconciler(Api(in_cluster(*api.account("raftsafe/safe-control"))), store)

        def ready():
            reconciler.reconcile(NAME)
            (stored,) = api.cluster.list("raftsafe.io", "safesecrets", "payments")
            return reconcile.ready_condition(stored["status"])

        yield ready


def test_the_put_and_doctor_name_the_pod_its_answer_and_the_remedy(safe, kubernetes):
    answer = "the answer was 400"
    add_web(kubernetes, f"{CHECK}: {answer}", holds=True)
    (finding,) = (line for line in safe("doctor", "--json").text.split("}") if answer in line)
    assert "payments/web-0" in finding
    assert REMEDY in finding

    said = safe("put", NAME, "--canary", stdin=b"two").error
    (warning,) = (line for line in said.splitlines() if BROKEN in line)
    assert f"payments/web-0: {CHECK}: {answer}" in warning
    assert REMEDY in warning
    assert "promote" not in said


@pytest.mark.parametrize("pod", [{"holds": True}, {}, {"notify": "signal"}], ids=["holds", "restarts", "reloads"])
@pytest.mark.parametrize("command", ["put", "patch", "apply"])
def test_every_write_names_it_and_does_not_advise_to_promote(safe, kubernetes, tmp_path, command, pod):
    add_web(kubernetes, f"{CHECK}: the answer was 500", **pod)
    (tmp_path / "value").write_text("two")
    if command == "apply":
        declared = {"secrets": {NAME: {"value": "two", "canary": True}}}
        done = safe("apply", "-f", "-", stdin=json.dumps(declared).encode())
    else:
        done = safe(command, NAME, "--canary", "--from-file", f"value={tmp_path / 'value'}")
    assert done.code == 0
    assert f"{BROKEN} (payments/web-0: {CHECK}: the answer was 500)" in done.error
    assert "promote" not in done.error


@pytest.mark.parametrize("pod", [{"ready": False}, {"held": BAD_REQUEST}, {"verify": False}])
def test_a_pod_that_shows_nothing_about_the_check_is_not_named(safe, kubernetes, pod):
    add_web(kubernetes, **pod)
    assert BROKEN not in safe("put", NAME, "--canary", stdin=b"two").error


def test_the_status_names_it_once(safe, kubernetes):
    add_web(kubernetes, holds=True)
    assert safe("put", NAME, "--canary", stdin=b"two").code == 0
    assert safe("rollout", "status", NAME).error.count(REMEDY) == 1


def test_a_safesecret_names_it_during_the_canary_and_after_the_undo(safe, kubernetes, safesecret):
    add_web(kubernetes, holds=True)
    running = safesecret()
    assert safe("rollout", "undo", NAME).code == 0
    add_web(kubernetes, holds=True, version=3)  # these have received the undo
    undone = safesecret()
    assert [running["reason"], undone["reason"]] == ["Canary", "CanaryUndone"]
    for ready, pod in (running, "web-0"), (undone, "web-2"):
        assert f"{BROKEN} (payments/{pod}: {BAD_REQUEST})" in ready["message"]
        assert REMEDY in ready["message"]
        assert "promote" not in ready["message"]
    assert safesecret() == undone


def test_a_safesecret_does_not_name_the_pods_of_other_namespaces(kubernetes, safesecret):
    add_web(kubernetes, name="till", namespace="rival", holds=True)
    message = safesecret()["message"]
    assert BROKEN in message
    assert not any(word in message for word in ("rival", "till", "/pay:"))


def test_a_safesecret_does_not_advise_to_promote_if_no_pod_is_ready(kubernetes, safesecret):
    add_web(kubernetes, ready=False)
    assert "promote" not in safesecret()["message"]
