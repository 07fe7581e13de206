"""Clusters whose applications share a database. The API servers, store nodes, sidecars and reconciler are real.

A thread of each cluster stands in for the kubelet and the Deployment controller, and runs the SafeSecret reconciler.
The database is a set of passwords, and its appliers follow the contract of docs/reference/own-applier.md.
"""

import contextlib
import json
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import urlsplit

from raftsafe.client.connection import Connection
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.control.controller.store import Store as Nodes
from raftsafe.control.identity.start import IdentityInstaller
from raftsafe.dev import programs
from raftsafe.dev.harness import Workload
from raftsafe.install import installation
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.objects import Objects

from ...fakes import folders
from .control_plane import ControlPlane, Store
from .kubelet import as_pod
from .programs import HOST

NAMESPACE, APPLIER, APPLICATION = "till", "keyholder", "front"
SLOTS = ("", ".previous", ".next")


def account(plane: ControlPlane, name: str) -> tuple[Path, dict[str, str]]:
    """Return the service account directory and the environment of a pod in the store's namespace."""
    folder = plane.folder / name
    folder.mkdir(exist_ok=True)
    (folder / "token").write_text(plane.token("raftsafe", name))
    (folder / "ca.crt").write_bytes(plane.ca_file.read_bytes())
    return folder, {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": str(urlsplit(plane.url).port)}


@contextlib.contextmanager
def control_client(store: Store) -> Iterator[Nodes]:
    """A connection to the store, with safe-control's permissions."""
    token = store.plane.folder / "control.token"
    token.write_text(store.plane.token("raftsafe", "safe-control", installation.ADMIN_AUDIENCE))
    with Nodes(Connection(store.servers(), store.folders.ca_file, token), store.servers()[0], 20.0) as nodes:
        yield nodes


@contextlib.contextmanager
def reconciler(store: Store) -> Iterator[SecretReconciler]:
    """The part of safe-control that writes SafeSecrets to the store, with safe-control's permissions."""
    with control_client(store) as nodes:
        yield SecretReconciler(Api(in_cluster(*account(store.plane, "safe-control"))), nodes)


@contextlib.contextmanager
def repeating(action: Callable[[], object], pause: float) -> Iterator[None]:
    done = threading.Event()

    def repeat() -> None:
        while not done.wait(pause):
            action()

    with ThreadPoolExecutor() as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
            running.result()


def kubeconfig(path: Path, planes: dict[str, ControlPlane]) -> Path:
    """Write one with a context for each cluster, and no current one."""
    config = {"apiVersion": "v1", "kind": "Config", "clusters": [], "users": [], "contexts": []}
    for name, plane in planes.items():
        pem, server = (
            str(plane.folder / "admin.pem"),
            {"server": plane.url, "certificate-authority": str(plane.ca_file)},
        )
        config["clusters"].append({"name": name, "cluster": server})
        config["users"].append({"name": name, "user": {"client-certificate": pem, "client-key": pem}})
        config["contexts"].append({"name": name, "context": {"cluster": name, "user": name}})
    path.write_text(json.dumps(config))
    return path


class Database:
    def __init__(self) -> None:
        self.passwords: set[bytes] = set()
        self.lock = threading.Lock()


class Cluster(Store):
    """Its node takes the keys that the init container finds or creates."""

    def __init__(self, plane: ControlPlane, database: Database) -> None:
        super().__init__(plane)
        self.database = database

    def _start_node(self, name: str) -> None:
        objects = Objects("raftsafe", *account(self.plane, "safe-node"))
        data = self.folders.node_data(name)
        assert IdentityInstaller(objects, "raftsafe", programs.CLUSTER, self.folders.identity, data, "").run() is None
        # `as_pod` publishes the CA itself.
        self.plane.http.delete(f"/api/v1/namespaces/raftsafe/configmaps/{installation.IDENTITY}")
        super()._start_node(name)

    @contextlib.contextmanager
    def serving(self) -> Iterator[Cluster]:
        apply = self._apply_logins

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                self.send_response(204 if apply() else 503)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        with self, as_pod(self), reconciler(self) as control, HTTPServer((HOST, 0), Handler) as applier:
            verify = f"http POST http://{HOST}:{applier.server_port}/ timeout=20"
            threading.Thread(target=applier.serve_forever, daemon=True).start()
            try:
                with repeating(lambda: self._follow_objects(control, verify), 0.5):
                    yield self
            finally:
                applier.shutdown()

    def fields(self, pod: str, secret: str) -> dict[str, bytes]:
        """Return one version of a pod's files, or nothing if the pod or the secret is missing."""
        workload = self.workloads.get(pod)
        return folders.fields(workload.mount / secret) if workload else {}

    def logs_in(self) -> bool:
        with self.database.lock:
            return self.fields(APPLICATION, "ledger").get("pass") in self.database.passwords

    def _apply_logins(self) -> bool:
        with self.database.lock:
            if fields := self.fields(APPLIER, "ledger"):
                self.database.passwords = {fields[f"pass{slot}"] for slot in SLOTS}
        return bool(fields)

    def _follow_objects(self, control: SecretReconciler, verify: str) -> None:
        for each in self._names("/apis/raftsafe.io/v1alpha1", "safesecrets"):
            control.reconcile(f"{NAMESPACE}/{each}")
        for name, deployment in self._names("/apis/apps/v1", "deployments").items():
            is_wanted = deployment["spec"]["replicas"] > 0
            if is_wanted and name not in self.workloads:
                applier = {"SAFE_SECRETS": f"{NAMESPACE}/ledger", "SAFE_VERIFY": verify}
                self._start_pod(name, applier if name == APPLIER else {"SAFE_NOTIFY": "none"})
            elif not is_wanted and name in self.workloads:
                self.end_workload(name)
                self.plane.http.delete(f"/api/v1/namespaces/{NAMESPACE}/pods/{name}?gracePeriodSeconds=0")

    def _names(self, group: str, plural: str) -> dict[str, dict]:
        items = self.plane.http.get(f"{group}/namespaces/{NAMESPACE}/{plural}").json()["items"]
        return {each["metadata"]["name"]: each for each in items}

    def _start_pod(self, name: str, settings: dict[str, str]) -> None:
        inside, token = f"/api/v1/namespaces/{NAMESPACE}", self.folders.tokens / name
        self.plane.token(NAMESPACE, name)
        mount = self.folders.mount(f"{name}-{len(self.supervisor.pids)}")  # a new pod has an empty volume
        env = programs.sidecar_env(self.ports, self.folders.ca_file, token, mount, name) | settings
        sidecar = {"name": "sidecar", "image": "sidecar", "restartPolicy": "Always"}
        sidecar["env"] = [{"name": key, "value": value} for key, value in env.items()]
        spec = {"serviceAccountName": name, "nodeName": "local", "initContainers": [sidecar]}
        spec["containers"] = [{"name": "main", "image": "main"}]
        self.plane.create(f"{inside}/pods", metadata={"name": name, "labels": {"app": name}}, spec=spec)
        bound = {"audiences": [installation.DELIVERY_AUDIENCE], "boundObjectRef": {"kind": "Pod", "name": name}}
        token.write_text(self.plane.create(f"{inside}/serviceaccounts/{name}/token", spec=bound)["status"]["token"])
        self.workloads[name] = workload = Workload(name, NAMESPACE, name, mount, token, f"sidecar-{name}")
        command = (*programs.command("safe-sidecar"), "run")
        self.supervisor.start(self._program(workload.process, command, env, self.folders.logs))
