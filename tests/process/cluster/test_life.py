"""Runs the functions of tests/e2e in order against real nodes, sidecars and safe-control, with an in-memory API server.

This finds bugs in those tests before they run on a real cluster. It omits the tests that need PVCs or a fourth node,
`safe chaos pods` (see test_chaos_pods.py), and doctor, because safe-control has no pods here.
"""

import contextlib
import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsafe.dev import issuer, programs
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.install import installation

from ...e2e import driver as hands
from ...e2e import test_life as life
from ...e2e.documents import APP, STORE, is_ready
from ...e2e.driver import Driver
from ...e2e.steps import uninstalls_completely
from ...fakes.apiserver import ApiServer, parse_path
from ...fakes.cluster import Cluster, Document, Refusal
from ...fakes.kubelet import Kubelet, admitted, process
from .machine import Machine, Pod

pytestmark = pytest.mark.slow

MOUNT = "/run/secrets/raftsafe"
WEBHOOK = ("admissionregistration.k8s.io", "mutatingwebhookconfigurations", "", "raftsafe")
SET = ("apps", "statefulsets", STORE, "safe")


class Workloads(Machine):
    """Also pods of any command; what a pod has at its mount is in a folder here."""

    def start(self, pod: Document, log: Path) -> Any:
        name, (container,) = pod["metadata"]["name"], pod["spec"]["containers"]
        account = pod["spec"]["serviceAccountName"]
        workload = self._cluster.add_workload(name, namespace=APP, serviceaccount=account)
        self._cluster._wait_complete(workload)
        return Pod(self._cluster, name, process(self.here(name, container["command"]), log, self._env))

    def here(self, name: str, command: list[str]) -> list[str]:
        mount = str(self._cluster.workloads[name].mount)
        return [sys.executable, *(each.replace(MOUNT, mount) for each in command[1:])]

    def run(self, pod: str, command: list[str]) -> bytes:
        """kubectl exec."""
        namespace, _, name = pod.partition("/")
        env = self._env | {"KUBERNETES_SERVICE_HOST": "127.0.0.1"}
        if namespace == APP:
            command = self.here(name, command)
        elif command[0] == "safe":
            env["SAFE_ADMIN_SOCKET"] = str(self._cluster.sockets()[int(name.rpartition("-")[2])])
            command = [*programs.command("safe"), *command[1:]]
        done = subprocess.run(command, env=env, capture_output=True, check=False)
        return done.stdout + done.stderr


class Objects(Cluster):
    """Like an API server, it creates no ConfigMap in a deleted namespace. Here, safe-control outlives its own."""

    def create(self, group: str, plural: str, namespace: str, document: Document) -> Document:
        if plural != "configmaps":
            return super().create(group, plural, namespace, document)
        with self.changed:
            changes = [kind for _, kind, key, _ in self.history if key == ("", "namespaces", "", namespace)]
            if changes[-1:] == ["DELETED"]:
                raise Refusal(404, f'namespaces "{namespace}" not found')
            return super().create(group, plural, namespace, document)


class Controllers:
    """Those of StatefulSets, Deployments and Jobs, as far as these tests need them."""

    def __init__(self, cluster: Cluster, kubelet: Kubelet) -> None:
        self._cluster, self._kubelet = cluster, kubelet
        self._template: Any = None
        self._rolling: set[str] = set()
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._ended.set()
        self._thread.join(30)

    def _run(self) -> None:
        while not self._ended.wait(0.05):
            with contextlib.suppress(Refusal):  # somebody else was first
                self._nodes()
                for each in self._cluster.list("apps", "deployments", ""):
                    self._deployment(each)
                for each in self._cluster.list("batch", "jobs", ""):
                    self._job(each)

    def _nodes(self) -> None:
        found = self._cluster.read(*SET)
        self._kubelet.nodes = tuple(f"safe-{n}" for n in range(found["spec"]["replicas"])) if found else ()
        if found is None:
            return
        pods = self._cluster.list("", "pods", STORE)
        if self._template not in (None, found["spec"]["template"]):
            self._rolling = {each["metadata"]["uid"] for each in pods}
        self._template = found["spec"]["template"]
        old = [each for each in pods if each["metadata"]["uid"] in self._rolling]
        if old and len(pods) == 3 and all(map(is_ready, pods)) and "deletionTimestamp" not in old[0]["metadata"]:
            self._cluster.delete(("", "pods", STORE, old[-1]["metadata"]["name"]))

    def _deployment(self, found: Document) -> None:
        name, namespace = found["metadata"]["name"], found["metadata"]["namespace"]
        if namespace == STORE:  # the replicas of safe-control: one process, ready when the API server trusts it
            hooks = (self._cluster.read(*WEBHOOK) or {}).get("webhooks") or [{"clientConfig": {}}]
            ready = 2 if hooks[0]["clientConfig"].get("caBundle") else 0
            if (found.get("status") or {}).get("readyReplicas") != ready:
                self._cluster.patch(
                    ("apps", "deployments", STORE, name), {"status": {"readyReplicas": ready}}, "status"
                )
        elif not self._cluster.list("", "pods", namespace, f"app={name}"):
            self._pod(found["spec"]["template"], name, namespace)

    def _job(self, found: Document) -> None:
        name, namespace = found["metadata"]["name"], found["metadata"]["namespace"]
        pods = self._cluster.list("", "pods", namespace, f"app={name}")
        if not pods:
            self._pod(found["spec"]["template"], name, namespace)
        elif (pods[0].get("status") or {}).get("phase") == "Succeeded" and not found.get("status"):
            self._cluster.patch(("batch", "jobs", namespace, name), {"status": {"succeeded": 1}}, "status")

    def _pod(self, template: Document, name: str, namespace: str) -> None:
        metadata = {**template["metadata"], "generateName": f"{name}-", "namespace": namespace}
        self._cluster.create("", "pods", namespace, {"metadata": metadata, "spec": template["spec"]})


@pytest.fixture
def driver(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Driver]:
    """What is looked at before an installation is tried in tests/unit/e2e."""
    objects = Objects()
    _serve_safesecrets_to_nodes(objects, monkeypatch)
    with (
        contextlib.ExitStack() as closing,
        DevCluster(Options(workloads=0, port=0, private=True, restart=False)) as dev,
    ):
        objects.admission = lambda plural, document: admitted(STORE, plural, document)
        api = ApiServer(tmp_path, objects)
        closing.callback(api.stop)
        machine = Workloads(dev, tmp_path)
        api.run = machine.run
        kubelet = Kubelet(api, machine, tmp_path, (), STORE, second=0.3)
        kubelet.start()
        closing.callback(kubelet.stop)
        closing.callback(Controllers(objects, kubelet).stop)
        for name, ports in zip(dev.names, dev.ports.nodes, strict=True):
            api.ports[f"{STORE}/{name}", 8500] = ports.admin
        for account in (f"{APP}:admin", f"{STORE}:safe-control"):
            dev.issuer.api.bind("raftsafe-operator", f"system:serviceaccount:{account}")
        api.issued[f"{APP}/admin"] = _token(dev, APP, "admin")
        published = {"metadata": {"name": "raftsafe-identity", "namespace": STORE}, "data": {}}
        published["data"]["ca.crt"] = dev.folders.ca_file.read_text()
        objects.put("", "configmaps", published)
        closing.callback(_control(dev, api, tmp_path).terminate)
        user = {"token": "token-of-cluster-admin"}
        api.tokens[user["token"]] = "cluster-admin"
        dev.issuer.api.add_user(user["token"], "cluster-admin")
        dev.issuer.api.bind("raftsafe-revealer", "cluster-admin")
        for name in [name for name in os.environ if name.startswith("SAFE_")]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig("kubeconfig", user)))
        monkeypatch.setattr(hands, "PATIENCE", 60.0)
        monkeypatch.setattr(Driver, "install", _apply_each)
        found = Driver()
        closing.callback(found.close)
        found.make({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": APP}})
        found.storage = hands.storage.Storage(("--ephemeral",), 0, "none")
        yield found
        assert kubelet.problems == []


def _serve_safesecrets_to_nodes(objects: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The nodes' API server is the development issuer, which has no SafeSecrets of its own."""
    serve_others = issuer._Handler.do_GET

    def serve(handler: Any) -> None:
        if "/safesecrets/" not in handler.path:
            serve_others(handler)
            return
        group, namespace, plural, name, _ = parse_path(handler.path)
        found = objects.read(group, plural, namespace, name)
        handler._respond(200 if found else 404, json.dumps(found or {"kind": "Status", "reason": "NotFound"}).encode())

    monkeypatch.setattr(issuer._Handler, "do_GET", serve)


def _apply_each(driver: Driver, documents: list[Document]) -> None:
    """Replaces `kubectl apply`, which needs schemas that the in-memory API server does not serve."""
    for document in documents:
        document["metadata"].setdefault("labels", {})[hands.MARK] = "true"
        driver.apply(document)


def _token(dev: DevCluster, namespace: str, account: str) -> str:
    return dev.issuer.token(namespace, account, audience=installation.ADMIN_AUDIENCE, lifetime=3600)


def _control(dev: DevCluster, api: ApiServer, folder: Path) -> subprocess.Popen[bytes]:
    """safe-control as its pod runs it, with one node's address for those of all."""
    _, env = api.account(f"{STORE}/safe-control")
    (folder / "control-token").write_text(_token(dev, STORE, "safe-control"))
    env |= {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "SAFE_NAME": "safe-control-0",
        "SAFE_NAMESPACE": STORE,
        "SAFE_SIDECAR_IMAGE": "localhost/raftsafe/sidecar:0.12.0",
        "SAFE_SERVER": dev.servers()[0],
        "SAFE_SERVER_TEMPLATE": dev.servers()[0],
        "SAFE_CA_FILE": str(dev.folders.ca_file),
        "SAFE_TOKEN_FILE": str(folder / "control-token"),
        "SAFE_WEBHOOK_PORT": "0",
    }
    return process([sys.executable, "-m", "raftsafe.control", "run"], folder / "control.log", env)


@pytest.mark.timeout(600)
def test_the_life_of_an_installation_as_far_as_it_goes_without_a_cluster(driver: Driver) -> None:
    began = time.monotonic()
    life.test_install_from_nothing(driver)
    life.test_put(driver)
    life.test_an_injected_deployment_sees_its_file(driver)
    life.test_an_injected_job_sees_its_file_before_it_runs_and_ends(driver)
    life.test_a_rotation_arrives(driver)
    life.test_a_wrong_annotation_denies_the_pod_and_is_named(driver)
    life.test_each_node_is_deleted(driver, 1, 0)
    life.test_a_drain_takes_one_node_at_a_time(driver)
    life.test_a_rolling_restart(driver)
    life.test_nodes_that_cannot_reach_the_api_server_go_on(driver)
    life.test_the_life_of_a_safesecret(driver)
    uninstalls_completely(driver)
    print(f"\n{time.monotonic() - began:.0f} s")
