"""A complete installation in the in-memory API server, for `safe doctor`: every object of the base manifests, two
webhook replicas that complete TLS handshakes, and the addresses of store nodes that the test runs.
"""

import base64
import contextlib
import socket
import ssl
import threading
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import trustme

from raftsafe.cli.doctor.gathering.gather import path_of
from raftsafe.install import manifests

from .apiserver import ApiServer, parse_path
from .cluster import Cluster

NODE = {"app.kubernetes.io/name": "raftsafe", "app.kubernetes.io/component": "node"}
CONTROL = {**NODE, "app.kubernetes.io/component": "control"}
READY = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
EVERYTHING = [
    {
        "kind": "ClusterRole",
        "metadata": {"name": "all"},
        "rules": [
            {"apiGroups": [g], "resources": ["*"], "verbs": ["*"]}
            for g in (
                "",
                "apps",
                "batch",
                "policy",
                "scheduling.k8s.io",
                "networking.k8s.io",
                "rbac.authorization.k8s.io",
                "apiextensions.k8s.io",
                "admissionregistration.k8s.io",
                "authorization.k8s.io",
                "monitoring.coreos.com",
                "raftsafe.io",
            )
        ],
    },
    {
        "kind": "ClusterRoleBinding",
        "metadata": {"name": "all"},
        "subjects": [{"kind": "ServiceAccount", "namespace": "ops", "name": "admin"}],
        "roleRef": {"kind": "ClusterRole", "name": "all"},
    },
]


class Webhook:
    """A server that only completes TLS handshakes."""

    def __init__(self) -> None:
        self.ca = trustme.CA()
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.ca.issue_cert("safe-control.raftsafe.svc").configure_cert(self.context)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self) -> None:
        while True:
            try:
                raw, _ = self._listener.accept()
            except OSError:
                return
            with contextlib.suppress(OSError), self.context.wrap_socket(raw, server_side=True) as shaken:
                shaken.recv(1)

    def bundle(self) -> str:
        return base64.b64encode(self.ca.cert_pem.bytes()).decode()

    def stop(self) -> None:
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()


def placed(cluster: Cluster, document: dict[str, Any]) -> None:
    group, namespace, plural, name, _ = parse_path(path_of(document))
    state = document.pop("status", None)
    cluster.put(group, plural, document)
    if state is not None:
        cluster.patch((group, plural, namespace, name), {"status": state}, "status")


@contextlib.contextmanager
def installation(folder: Path, nodes: Mapping[str, int], authority: str) -> Iterator[ApiServer]:
    """`nodes` maps each pod to the local port of its admin API, and `authority` is their CA in PEM. The account
    ops/admin has all permissions, but the caller must add its token to `tokens`."""
    documents = manifests.load()
    cluster = Cluster(EVERYTHING + [each for each in documents if "Role" in each["kind"]])
    running, hook = ApiServer(folder, cluster), Webhook()
    for document in documents:
        if document["kind"] == "Deployment":
            document["status"] = {"readyReplicas": 2}
            control = document["spec"]["template"]["spec"]
        if document["kind"].endswith("WebhookConfiguration"):
            for each in document["webhooks"]:
                each["clientConfig"]["caBundle"] = hook.bundle()
        if document["kind"] == "StatefulSet":
            document["spec"]["replicas"] = len(nodes)
            spec = document["spec"]["template"]["spec"]
        placed(cluster, document)
    named = {"namespace": "raftsafe", "name": "raftsafe-identity"}
    placed(cluster, {"apiVersion": "v1", "kind": "Secret", "metadata": named})
    placed(cluster, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": named, "data": {"ca.crt": authority}})
    for name, port in nodes.items():
        meta = {"namespace": "raftsafe", "labels": NODE}
        placed(
            cluster,
            {"apiVersion": "v1", "kind": "Pod", "metadata": {**meta, "name": name}, "spec": spec, "status": READY},
        )
        claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {**meta, "name": f"data-{name}"}}
        placed(cluster, {**claim, "spec": {}, "status": {"phase": "Bound"}})
        running.ports[f"raftsafe/{name}", 8500] = port
    for name, port, spec in (("safe-control-a", 10250, control), ("safe-control-b", 9443, {})):  # while it is upgraded
        meta = {"namespace": "raftsafe", "name": name, "labels": CONTROL}
        placed(cluster, {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec, "status": READY})
        running.ports[f"raftsafe/{name}", port] = hook.port
    try:
        yield running
    finally:
        running.stop()
        hook.stop()
