"""Helm releases on a real API server, with a real store and the real webhook. No pod runs."""

import base64
import contextlib
import json
import shutil
import ssl
import sys
from collections.abc import Iterator
from pathlib import Path

from raftsafe.client.connection import Connection
from raftsafe.client.http import Client
from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.control.injector.serving.changes import ChangeFinder
from raftsafe.control.injector.serving.execs import PrefixFinder
from raftsafe.control.injector.serving.policies import PolicyReader
from raftsafe.control.injector.serving.server import application
from raftsafe.install import installation, manifests
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import Endpoint, Login
from raftsafe.model.api import routes

from ...fakes.installation import READY
from ...lab import host
from ..cluster.webhook import serving
from . import kubelet
from .control_plane import ISSUER, ControlPlane, Store, control_plane
from .programs import PATH, need, shell, until

PLAIN_POD = {"containers": [{"name": "app", "image": "app"}]}


@contextlib.contextmanager
def admitting_cluster(folder: Path) -> Iterator[ControlPlane]:
    need(*map(str, host.HELM.values()))
    with control_plane(folder, "--disable-admission-plugins=Priority") as plane:
        plane.install()
        token = plane.token("ops", "admin", ISSUER)
        api = Api(Endpoint(plane.url, lambda: Login(f"Bearer {token}"), authority=plane.ca_file.read_text()))
        (context := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)).load_cert_chain(folder / "server.pem")
        with Store(plane) as store, kubelet.as_pod(store), _as_safe_control(plane, store) as client:
            changes = ChangeFinder(api.get, lambda name: client.get(routes.HISTORY, name).data)
            injector = InjectorSettings("sidecar", "node:8400")
            finders = {"find_changed": changes, "find_prefix": PrefixFinder(api)}
            app = application(injector, "raftsafe", lambda: True, PolicyReader(api), **finders)
            with serving(app, context) as url:
                _register_webhook(plane, url)
                yield plane


def _as_safe_control(plane: ControlPlane, store: Store) -> Client:
    token = plane.folder / "safe-control.token"
    token.write_text(plane.token("raftsafe", "safe-control", installation.ADMIN_AUDIENCE))
    env = store.client_env()
    return Client(Connection(tuple(env["SAFE_SERVER"].split(",")), Path(env["SAFE_CA_FILE"]), token), 5)


def _register_webhook(plane: ControlPlane, url: str) -> None:
    hooks, bundle = manifests.webhook("raftsafe"), base64.b64encode(plane.ca_file.read_bytes()).decode()
    hooks["webhooks"] = [hook for hook in hooks["webhooks"] if not hook["name"].startswith(("updates.", "quorum."))]
    validating = manifests.webhook("raftsafe", installation.VALIDATING)
    for hook in (*hooks["webhooks"], *validating["webhooks"]):
        hook["clientConfig"] = {"url": url + hook["clientConfig"]["service"]["path"], "caBundle": bundle}
    plane.create("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", **validating)
    plane.create("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", **hooks)
    (template,) = (each["spec"]["template"] for each in manifests.load() if each["kind"] == "Deployment")
    pods = "/api/v1/namespaces/raftsafe/pods"
    control = plane.create(pods, metadata=template["metadata"] | {"name": "control"}, spec=template["spec"])
    plane.http.put(f"{pods}/control/status", json=control | {"status": READY}).raise_for_status()
    spec = PLAIN_POD | {"serviceAccountName": "admin"}
    pod = {"metadata": {"name": "app", "annotations": {"raftsafe.io/inject": "true"}}, "spec": spec}
    until(lambda: "raftsafe-sidecar" in plane.http.post("/api/v1/namespaces/ops/pods?dryRun=All", json=pod).text)


class Terminal:
    """A shell in a new folder and a new namespace. Its PATH has no program that could contact a registry."""

    def __init__(self, plane: ControlPlane, folder: Path, namespace: str, helm: int = 4) -> None:
        self.plane, self.folder, self.namespace, self.bin = plane, folder, namespace, folder / "bin"
        plane.token(namespace, "default")
        self.bin.mkdir(parents=True)
        (self.bin / "helm").symlink_to(host.HELM[helm])
        (self.bin / "safe").symlink_to(Path(sys.executable).with_name("safe"))
        for name in ("bash", "kubectl"):
            (self.bin / name).symlink_to(shutil.which(name, path=PATH))
        self.log_in("ops", "admin")

    def log_in(self, namespace: str, account: str) -> None:
        config = json.loads(self.plane.kubeconfig.read_text())
        config["clusters"][0]["cluster"]["certificate-authority"] = str(self.plane.ca_file)
        config["users"][0]["user"] = {
            "token": self.plane.token(namespace, account, installation.ADMIN_AUDIENCE, ISSUER)
        }
        config["contexts"][0]["context"]["namespace"] = self.namespace
        (self.folder / "kubeconfig").write_text(json.dumps(config))

    def run(self, script: str, code: int | None = 0) -> str:
        """Return all that the script prints. With None, any exit code is accepted."""
        env = {"KUBECONFIG": self.folder / "kubeconfig", "PATH": self.bin, "COLUMNS": 500}
        done = shell(f"exec 2>&1; {script}", self.folder, check=False, **env)
        assert code in (None, done.returncode), f"{script}\n{done.stdout}"
        return done.stdout
