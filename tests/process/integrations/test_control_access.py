"""Two replicas of safe-control lose their access to a real API server. The test plays the kubelet, and no store runs.

Each replica's Service leads to the other one.
"""

import base64
import contextlib
import ssl
import subprocess
import sys
from collections.abc import Iterator
from types import SimpleNamespace

import httpx
import pytest
import trustme

from raftsafe.cli.doctor.gathering.webhook import Handshakes
from raftsafe.kube.pod_status import SERVER_UNTRUSTED, TOKEN_REJECTED
from raftsafe.kube.transport.stream import dial

from ...fakes.reserved_port import reserved_ports
from .control_plane import ControlPlane, control_plane
from .programs import HOST, PATH, until

LEASE = "/apis/coordination.k8s.io/v1/namespaces/raftsafe/leases/safe-control"
SECRET = "/api/v1/namespaces/raftsafe/secrets/raftsafe-webhook"
OK = (200, "ok")


class Replica:
    def __init__(self, plane: ControlPlane, name: str, port: int, other: int, store: int) -> None:
        self.plane, self.port, self.folder = plane, port, plane.folder / name
        self.folder.mkdir()
        self.project()
        env = {
            "PATH": PATH,
            "KUBERNETES_SERVICE_HOST": HOST,
            "KUBERNETES_SERVICE_PORT": plane.url.rpartition(":")[2],
            "SAFE_ACCOUNT_DIR": str(self.folder),
            "SAFE_NAME": name,
            "SAFE_NAMESPACE": "raftsafe",
            "SAFE_SIDECAR_IMAGE": "localhost/raftsafe/sidecar:0.12.0",
            "SAFE_SERVER": f"https://{HOST}:{store}",
            "SAFE_SERVER_TEMPLATE": f"https://{HOST}:{store}",
            "SAFE_CA_FILE": str(plane.ca_file),
            "SAFE_TOKEN_FILE": str(self.folder / "token"),
            "SAFE_WEBHOOK_PORT": str(port),
            "SAFE_REPLICAS_ADDRESS": f"{HOST}:{other}",
        }
        with (self.folder / "log").open("wb") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "raftsafe.control", "run"], env=env, stdout=log, stderr=log
            )

    def project(self) -> None:
        """Write the current token and CA, as the kubelet does."""
        (self.folder / "token").write_text(self.plane.token("raftsafe", "safe-control"))
        (self.folder / "ca.crt").write_bytes(self.plane.ca_file.read_bytes())

    def send(self, method: str, path: str, body: object = None) -> httpx.Response:
        """Send a request, and verify the replica's certificate as the API server does."""
        context = ssl.create_default_context(cadata=base64.b64decode(self.bundle()).decode())
        with httpx.Client(base_url=f"https://{HOST}:{self.port}", verify=context, timeout=60, trust_env=False) as http:
            return http.request(method, path, json=body, extensions={"sni_hostname": "safe-control.raftsafe.svc"})

    def bundle(self) -> str:
        return self.plane.http.get(SECRET).json()["data"]["ca.crt"]

    def diagnosis(self) -> str | None:
        """Return the trouble that `safe doctor` gathers. A direct connection takes the place of its port-forward."""
        user = SimpleNamespace(dial=lambda *_: dial(HOST, self.port, 60))
        pod = {"metadata": {"name": "pod"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}
        configuration = {"webhooks": [{"clientConfig": {"caBundle": self.bundle()}}]}
        handshakes = Handshakes(user, "raftsafe", [pod], configuration, 60)
        assert handshakes.results(60) == ({"pod": None}, [])
        return handshakes.troubles.get("pod")

    def readiness(self) -> tuple[int, str] | None:
        assert self.process.poll() is None, (self.folder / "log").read_text()
        with contextlib.suppress(httpx.TransportError, KeyError):
            answer = self.send("GET", "/readyz")
            return answer.status_code, answer.text.strip()
        return None

    def injects(self) -> bool:
        metadata = {"name": "web", "annotations": {"raftsafe.io/inject": "true"}}
        pod = {"metadata": metadata, "spec": {"containers": [{"name": "web", "image": "web"}]}}
        request = {"uid": "1", "namespace": "shop", "operation": "CREATE", "kind": {"kind": "Pod"}, "object": pod}
        review = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request}
        return "patch" in self.send("POST", "/mutate", review).json()["response"]

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


@pytest.fixture
def replicas(tmp_path) -> Iterator[tuple[Replica, Replica]]:
    with control_plane(tmp_path) as plane, contextlib.ExitStack() as stack:
        plane.install()
        first, second, store = reserved_ports(3)
        stack.callback((one := Replica(plane, "one", first, second, store)).stop)
        stack.callback((two := Replica(plane, "two", second, first, store)).stop)
        until(lambda: one.readiness() == two.readiness() == OK)
        yield one, two


def test_rejected_replicas_admit_pods_until_one_works_and_are_never_restarted(replicas):
    one, two = replicas
    plane = one.plane
    plane.shell("kubectl -n raftsafe delete serviceaccount safe-control && kubectl apply -f install.yaml")
    trustme.CA().cert_pem.write_to_path(two.folder / "ca.crt")
    until(lambda: (one.readiness(), two.readiness()) == ((200, TOKEN_REJECTED), (200, SERVER_UNTRUSTED)))
    assert one.injects() and two.injects()
    assert (one.diagnosis(), two.diagnosis()) == (TOKEN_REJECTED, SERVER_UNTRUSTED)

    two.project()
    until(lambda: (one.readiness(), two.readiness()) == ((503, TOKEN_REJECTED), OK))
    until(lambda: plane.http.get(LEASE).json()["spec"]["holderIdentity"] == "two")
    assert one.send("GET", "/livez").is_success

    two.stop()
    until(lambda: one.readiness() == (200, TOKEN_REJECTED))
    assert one.injects()

    one.project()
    until(lambda: one.readiness() == OK)
    assert one.diagnosis() is None
