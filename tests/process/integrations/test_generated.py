"""Generated fields against a real API server: admission of a SafeSecret, the controller, and the list of pods."""

import contextlib
import json

import pytest
import yaml

from raftsafe.client.connection import Connection
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.control.controller.store import Store as Nodes
from raftsafe.install.installation import ADMIN_AUDIENCE
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model import patterns
from raftsafe.model.api import routes
from raftsafe.model.errors import Rejected

from .control_plane import Store, control_plane
from .programs import HOST, until

pytestmark = pytest.mark.slow

RESOURCES = "/apis/raftsafe.io/v1alpha1/namespaces/shop/safesecrets"
PODS = "/api/v1/namespaces/shop/pods"
MERGE = {"Content-Type": "application/merge-patch+json"}
PATTERNS = (
    *(
        "[A-Za-z0-9]{32}",
        "bytes:32",
        "bytes:4096",
        "sk_[a-f0-9]{8}-[a-z-_]",
        r"[\]\\\-]{9}",
        r"\[z-a\][ab]",
        "[ -~]{64}",
    ),
    *("base64:32", "base64:3072", "base64:3073", "base64:0", '[^/@" ]{32}', "[^a]{32}", "^[a-z]{32}$"),
    *("bytes:0", "bytes:4097", "bytes:x", "secret", "[a]{32}", "[ab]{0}", "[z-a]{32}", "[a-z", "[a-z]{3,5}", "[]"),
    *(r"\d{8}", r"[\w]{8}", "[äö]{32}", "[ab]{4000}[cd]{97}", "", r"\[ab\]{32}"),
)


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("plane")) as made:
        policy = [each for each in made.install() if "ValidatingAdmissionPolicy" in each["kind"]]
        (made.folder / "policy.yaml").write_text(yaml.safe_dump_all(policy))
        made.shell("kubectl apply -f policy.yaml")
        made.token("shop", "web")
        until(lambda: submit(made, {"generate": {"key": "a"}}, "?dryRun=All").status_code == 422, lambda: "no policy")
        yield made


def submit(plane, spec, query=""):
    body = {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret", "metadata": {"name": "key"}, "spec": spec}
    return plane.http.post(RESOURCES + query, json=body)


def test_admission_refuses_what_the_store_would(plane):
    def valid(pattern):
        with contextlib.suppress(Rejected):
            return bool(patterns.make(pattern))
        return False

    admitted = {each: submit(plane, {"generate": {"key": each}}, "?dryRun=All").is_success for each in PATTERNS}
    assert admitted == {each: valid(each) for each in PATTERNS}
    sealed, generate = {"sealed": {"key": "safe1.AAAA"}}, {"generate": {"key": "bytes:32"}}
    for spec in ({}, sealed | generate, sealed | {"overlap": "1h"}, generate | {"rotateEvery": "0d"}):
        assert submit(plane, spec, "?dryRun=All").status_code == 422, spec


def test_admission_accepts_durations_as_go_prints_them_and_times_with_a_space(plane):
    def admitted(**spec):
        return submit(plane, {"generate": {"key": "bytes:32"}} | spec, "?dryRun=All").is_success

    assert admitted(rotateEvery="720h0m0s", overlap="1.5h")
    for moment in ("2030-01-31 13:00:00.5 +0100", "2030-01-31 12:00:00Z"):
        assert admitted(notBefore="2030-01-01", expires=moment), moment
    assert not admitted(expires="2030-01-31 12:00:00") and not admitted(rotateEvery="0h0m0s")


@pytest.mark.parametrize("key", ["notBefore", "expires"])
def test_admission_names_a_missing_time_zone(plane, key):
    def answer(moment):
        return submit(plane, {"generate": {"key": "bytes:32"}, key: moment}, "?dryRun=All")

    for moment in ("2030-01-31T12:00:00", "2030-01-31 12:00:00.5"):
        refused = answer(moment)
        assert refused.status_code == 422 and "has no time zone" in refused.text, moment
    assert answer("2030-01-31 12:00:00 CST").status_code == 422
    for moment in ("2030-01-31T12:00:00Z", "2030-01-31T12:00:00-05:00", "2030-01-31"):
        assert answer(moment).is_success, moment


def add_pod(plane, name, account="web", scheduled=True, secrets=""):
    """No kubelet runs it, so it never connects."""
    env = [{"name": "SAFE_TARGET", "value": "/files"}, {"name": "SAFE_SECRETS", "value": secrets}]
    spec = {"serviceAccountName": account, "containers": [{"name": "sidecar", "image": "sidecar", "env": env}]}
    plane.create(PODS, metadata={"name": name}, spec=spec | ({"nodeName": "one"} if scheduled else {}))


def test_a_safesecret_is_generated_once_and_its_rotation_waits_for_a_pod_that_exists(plane, tmp_path):
    (tmp_path / "token").write_text(plane.token("raftsafe", "safe-control"))
    (tmp_path / "ca.crt").write_bytes(plane.ca_file.read_bytes())
    environ = {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": plane.url.rpartition(":")[2]}
    with Store(plane) as store:
        (tmp_path / "for-store").write_text(plane.token("raftsafe", "safe-control", ADMIN_AUDIENCE))
        connection = Connection(store.servers(), store.folders.ca_file, tmp_path / "for-store")
        with Nodes(connection, store.servers()[0], 20.0) as nodes:
            controller, client = SecretReconciler(Api(in_cluster(tmp_path, environ)), nodes), store.client(20.0)

            def status():
                controller.reconcile("shop/key")
                return plane.http.get(f"{RESOURCES}/key").json().get("status")

            def value():
                return client.get(routes.VALUE, "shop/key").data.fields

            spec = {"generate": {"key": "[0-9]{8}"}, "rotateEvery": "30d", "overlap": "1s", "canary": True}
            spec |= {"grants": ["shop/web"], "deletionPolicy": "Retain"}
            assert submit(plane, spec).is_success
            assert "less than 64 bits" in status()["conditions"][0]["message"]
            assert "WeakPattern" in plane.shell("kubectl get events -n shop")
            first = value()
            assert plane.http.delete(f"{RESOURCES}/key").is_success and status() == "Failure"  # it is gone
            assert submit(plane, spec).is_success
            assert (status()["version"], status()["rotation"]["step"], value()) == (1, "Idle", first)
            patch = {"spec": {"generate": {"key": "bytes:32"}, "canary": None}}
            assert plane.http.patch(f"{RESOURCES}/key", content=json.dumps(patch), headers=MERGE).is_success
            assert (status()["version"], value()) == (1, first)

            plane.token("shop", "other")
            add_pod(plane, "silent")
            add_pod(plane, "unscheduled", scheduled=False)
            add_pod(plane, "not-granted", account="other")
            add_pod(plane, "takes-another", secrets="shop/db")
            assert store.safe("rotate", "shop/key").code == 0
            until(lambda: "waiting" in status()["rotation"]["message"], status)
            assert status()["rotation"]["message"].endswith("waiting: shop/silent is not connected")
            assert "Next" in plane.shell("kubectl get safesecrets -n shop -o wide").splitlines()[1]
            assert value()["key"] == first["key"]
            plane.shell("kubectl delete pod -n shop silent --force --grace-period=0")
            until(lambda: status()["rotation"]["step"] == "Idle", status)
            assert (len(value()["key"]), status()["conditions"][0]["status"], status()["version"]) == (32, "True", 4)
