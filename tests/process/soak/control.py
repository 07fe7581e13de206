"""Two real replicas of safe-control, with the rights and objects of the manifests in an API server in memory."""

import base64
import contextlib
import http.client
import json
import os
import random
import socket
import ssl
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import jsonpatch

from raftsafe.control.injector.serving.certificate import SECRET
from raftsafe.dev import ports
from raftsafe.install import installation
from raftsafe.version import VERSION

from ...fakes import installation as installed
from ...fakes.cluster import Cluster, Document
from .cluster import NAMESPACE, Failure, SoakCluster, until

STORE: Final = "raftsafe"
REPLICAS: Final = ("safe-control-a", "safe-control-b")
SERVICE: Final = f"safe-control.{STORE}.svc"
WEBHOOK: Final = ("admissionregistration.k8s.io", "mutatingwebhookconfigurations", "", "raftsafe")


class Control:
    """What the API server does with safe-control. `objects` are those of the Kubernetes cluster."""

    def __init__(self, objects: Cluster, webhook_ports: list[int]) -> None:
        self.objects, self._ports = objects, webhook_ports
        self._wait_until_trusted()

    def admit(self, pod: Document, replica: int) -> Document:
        """Return a pod as a replica's webhook changes it. Raise Failure if it is denied."""
        request = {"uid": "1", "kind": {"kind": "Pod"}, "operation": "CREATE", "namespace": NAMESPACE, "object": pod}
        review = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request}
        port = self._ports[replica % len(self._ports)]
        with contextlib.closing(http.client.HTTPConnection(SERVICE)) as connection:
            connection.sock = until(lambda: self._connect(port), "the webhook's certificate to be trusted")
            connection.request("POST", "/mutate", json.dumps(review), {"Content-Type": "application/json"})
            response = json.load(connection.getresponse())["response"]
        if not response["allowed"] or "patch" not in response:
            raise Failure(f"{pod['metadata']['name']} was not injected: {response}")
        return jsonpatch.apply_patch(pod, json.loads(base64.b64decode(response["patch"])))

    def renew_certificates(self) -> int:
        """Delete the webhook's CA, wait until all replicas serve a certificate of a new one, and return their number."""
        before = self._authority()
        self.objects.delete(("", "secrets", STORE, SECRET))
        until(lambda: self._authority() != before, "the webhook's new CA")
        self._wait_until_trusted()
        return len(self._ports)

    def _wait_until_trusted(self) -> None:
        for port in self._ports:
            until(lambda port=port: self._connect(port), "the webhook's certificate to be trusted").close()

    def _authority(self) -> str:
        return base64.b64decode(self.objects.get(WEBHOOK)["webhooks"][0]["clientConfig"]["caBundle"]).decode()

    def _connect(self, port: int) -> ssl.SSLSocket | None:
        """Return a connection to a replica, or None if the webhook configuration does not trust its certificate."""
        context = ssl.create_default_context(cadata=self._authority())
        try:
            return context.wrap_socket(socket.create_connection(("127.0.0.1", port), 30), server_hostname=SERVICE)
        except ssl.SSLError, ConnectionError:
            return None


@contextlib.contextmanager
def running(cluster: SoakCluster, folder: Path) -> Iterator[Control]:
    """Start the API server and the replicas. The cluster's supervisor stops the replicas."""
    nodes = {name: node.admin for name, node in zip(cluster.names, cluster.ports.nodes, strict=True)}
    with (
        installed.installation(folder, nodes, cluster.folders.ca_file.read_text()) as api,
        contextlib.ExitStack() as reservations,
    ):
        api.cluster.put("", "namespaces", {"metadata": {"name": NAMESPACE}})
        cluster.issuer.api.bind("raftsafe-operator", f"system:serviceaccount:{STORE}:safe-control")

        def sign(lifetime: float) -> str:
            return cluster.issuer.token(STORE, "safe-control", audience=installation.ADMIN_AUDIENCE, lifetime=lifetime)

        cluster.tokens.add(token_file := cluster.folders.tokens / "safe-control", 0, sign)
        _, env = api.account(f"{STORE}/safe-control")
        env |= {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "SAFE_NAMESPACE": STORE,
            "SAFE_SIDECAR_IMAGE": f"localhost/raftsafe/sidecar:{VERSION}",
            "SAFE_SERVER": ",".join(cluster.servers()),
            "SAFE_SERVER_TEMPLATE": cluster.servers()[0],  # a template cannot vary the port
            "SAFE_CA_FILE": str(cluster.folders.ca_file),
            "SAFE_TOKEN_FILE": str(token_file),
        }
        chosen = ports.choose(len(REPLICAS), random.SystemRandom(), reservations=reservations)
        webhook_ports = [free.admin for free in chosen.nodes]
        for name, port in zip(REPLICAS, webhook_ports, strict=True):
            own = {"SAFE_NAME": name, "SAFE_WEBHOOK_PORT": str(port)}
            cluster.start_process(name, (sys.executable, "-m", "raftsafe.control", "run"), env | own)
        yield Control(api.cluster, webhook_ports)
