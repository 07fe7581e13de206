"""`safe doctor` does not succeed if one of its requests went unanswered. A missing permission is no such case."""

import json
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from click.testing import CliRunner

from raftsafe.cli.commands.doctor import doctor
from raftsafe.client import discovery
from raftsafe.client.connection import ClusterOptions
from raftsafe.client.errors import ClientError
from raftsafe.client.tunnel import open_kubeconfig
from raftsafe.install.installation import CONTROL_SELECTOR
from raftsafe.kube import session

from .....fakes.apiserver import Refusal
from .....fakes.installation import placed
from ..documents import WEB, manifest
from ..one_node import api

__all__ = ["api"]  # fixtures

pytestmark = pytest.mark.slow
DRY_RUN = "POST /api/v1/namespaces/shop/pods"
POLICY = "admissionregistration.k8s.io/v1"
EVERY_REQUEST = (
    WEB.replace("Deployment", "DaemonSet")
    + manifest("ResourceQuota", "team", "spec: {hard: {pods: 100}}")
    + manifest("ValidatingAdmissionPolicyBinding", "images", "spec: {policyName: images}", POLICY)
    + manifest("Secret", "db", "stringData: {password: a}")
)


class Cluster:
    """An API server that admits every pod with a sidecar, and fails the requests in `failing`."""

    def __init__(self, server, safe):
        self.server, self.safe, self.requests, self.failing = server, safe, {}, {}
        kubeconfig = server.kubeconfig("k", {"token": "good-token"})
        safe.env = {"PATH": safe.env["PATH"], "KUBECONFIG": str(kubeconfig), **safe.alone}
        self._answer, server.answer = server.answer, self.answer

    def answer(self, method, target, token, content, body, *more):
        request = f"{method} {urlsplit(target).path}"
        self.requests[request] = None
        if failure := self.failing.get(request):
            failure()
        if target.startswith("/apis/keda.sh"):
            raise Refusal(404)
        if request != DRY_RUN:
            return self._answer(method, target, token, content, body, *more)
        pod = json.loads(body)
        pod["spec"]["initContainers"] = [{"name": "raftsafe-sidecar"}]
        return pod


def refusing(status, message=""):
    def refuse():
        raise Refusal(status, message)

    return refuse


@pytest.fixture
def cluster(api, make_safe):
    placed(api.cluster, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})
    for pod in api.cluster.list("", "pods", "raftsafe", CONTROL_SELECTOR, ""):
        spec = {"containers": [{"name": "control", "image": "control"}]} | pod["spec"]
        spec["containers"][0].setdefault("image", "control")
        api.cluster.patch(("", "pods", "raftsafe", pod["metadata"]["name"]), {"spec": spec})
    found = Cluster(api, make_safe())
    done = found.safe("put", "shop/db", "--field", "password", "--for", "shop/default", stdin=b"a")
    assert done.code == 0, done.text + done.error
    found.requests.clear()
    return found


def run(env, *arguments):
    """Run it in this process, because a new one takes a second to import the Kubernetes client."""
    done = CliRunner().invoke(doctor, ["-n", "shop", *arguments], env={"SAFE_SERVER": None, **env})
    code = done.exception.exit_code if isinstance(done.exception, ClientError) else done.exit_code
    return SimpleNamespace(code=code, text=done.stdout, error=repr(done.exception))


def check(cluster, *options, text=WEB):
    (path := Path(cluster.safe.env["KUBECONFIG"]).with_name("in.yaml")).write_text(text)
    return run(cluster.safe.env, "-f", str(path), *options)


def test_no_request_of_the_check_may_fail(cluster):
    done = check(cluster, text=EVERY_REQUEST)
    assert done.code == 0, done.text + done.error
    asked = [each for each in cluster.requests if "/raftsafe/" not in each]  # the way to the store has retries
    assert {DRY_RUN, "GET /api/v1/nodes", f"GET /apis/{POLICY}/validatingadmissionpolicybindings/images"} < set(asked)
    for request in asked:
        cluster.failing = {request: refusing(500)}
        assert check(cluster, text=EVERY_REQUEST).code == 3, request


@pytest.mark.parametrize(
    ("status", "message", "code"),
    [
        (504, "Timeout: request did not complete within requested timeout", 3),
        (500, 'Internal error occurred: failed calling webhook "policy.example.com"', 3),
        (401, "Unauthorized", 3),
        (405, "a proxy allows only reads", 3),
        (403, 'User "ci" cannot create resource "pods"', 0),
        (403, 'serviceaccount "default" not found', 0),
    ],
)
def test_dry_run_without_a_verdict_is_never_called_passed(cluster, status, message, code):
    cluster.failing = {DRY_RUN: refusing(status, message)}
    done, as_json = check(cluster), json.loads(check(cluster, "--json").text)
    assert (done.code, as_json["ok"]) == (code, not code)
    assert "skipped  admission: only predicted" in done.text and "\npassed" not in done.text
    assert {tuple(each) for each in as_json["checks"]} == {("check", "level", "what", "remedy", "subject")}


def test_failure_outranks_an_outage(cluster):
    cluster.failing = {DRY_RUN: refusing(504)}
    assert check(cluster, text=WEB.replace("key: password", "key: other")).code == 1


def test_dry_run_waits_longer_than_a_read(cluster, monkeypatch):
    monkeypatch.setattr(session, "READ_TIMEOUT_SECONDS", 0.05)
    cluster.failing = {DRY_RUN: lambda: cluster.server.hang.wait(0.2)}
    user = open_kubeconfig(discovery.kubeconfig(cluster.safe.env), ClusterOptions())
    assert user.session.dry_run(DRY_RUN.split()[1], {"spec": {}})[0] < 300


@pytest.mark.parametrize(
    "path",
    [
        "/apis/batch/v1/namespaces/shop/cronjobs",
        "/apis/apps/v1/namespaces/raftsafe/statefulsets/safe",
    ],
)
def test_plain_doctor_tells_an_outage_from_a_missing_permission(cluster, path):
    for status, code in ((500, 3), (403, 0)):
        cluster.failing = {f"GET {path}": refusing(status)}
        done = run(cluster.safe.env)
        assert done.code == code, done.text + done.error


def test_store_without_its_cluster_passes_only_if_it_was_chosen(server, make_safe, monkeypatch, tmp_path):
    safe, arguments = make_safe(server.url), ("-n", "shop", "-f", "-")
    assert safe("put", "shop/db", "--field", "password", "--for", "shop/default", stdin=b"a").code == 0
    done = safe("doctor", *arguments, stdin=WEB.encode())
    assert done.code == 0 and "not proved: admission" in done.text
    as_if_dev = discovery.find(safe.env, 0)
    monkeypatch.setattr(discovery, "find", lambda *_, **__: as_if_dev)
    (path := tmp_path / "web.yaml").write_text(WEB)
    done = run({}, "-f", str(path))
    assert done.code == 3 and "no cluster was asked" in done.error
