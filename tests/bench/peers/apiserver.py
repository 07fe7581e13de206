"""A real Kubernetes API server on loopback with one etcd, for the rows about puts and safe-control.

A write involves the same work as ours: TLS, a service account token, RBAC, encryption at rest and fsync. But it keeps
one copy of the data instead of three, and writes no audit log.

KUBE_APISERVER is the path of a kube-apiserver, or a command with arguments. No limit on in-flight requests restricts
the load.
"""

import asyncio
import base64
import contextlib
import dataclasses
import json
import os
import shlex
import shutil
import ssl
import subprocess
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import trustme
import uvloop
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from raftsafe.dev.processes import bound

from ...fakes.reserved_port import reserved_port
from ...waiting import until
from ..children import HOST, BenchError, end
from ..load.api import Kube, client_context
from ..load.wire import Wire
from ..runner import LeftOut
from ..tools import need
from . import etcd

VARIABLE = "KUBE_APISERVER"
READY = 90.0
INFLIGHT = 4000
NAMESPACE, ACCOUNT = "bench", "client"
PRESENT = 1000
CLIENTS = 16
CREATED = 201


def command() -> list[str]:
    """What KUBE_APISERVER names. Raises LeftOut."""
    told = shlex.split(os.environ.get(VARIABLE, ""))
    if not told:
        raise LeftOut(f"{VARIABLE} is not set; it is the path of a kube-apiserver, or a command that starts one")
    if shutil.which(told[0]) is None:
        raise LeftOut(f"{VARIABLE}: {told[0]} is no program")
    return told


@dataclasses.dataclass(frozen=True)
class Server:
    """One that is ready. `pids`: its own and its etcd's. `admin`: presents a certificate of system:masters."""

    port: int
    pids: tuple[int, ...]
    folder: Path
    admin: ssl.SSLContext = dataclasses.field(repr=False)

    @property
    def ca_file(self) -> Path:
        return self.folder / "ca.crt"

    def post(self, path: str, body: dict[str, Any]) -> Any:
        """Create something as its admin. Raises BenchError."""
        url, data = f"https://{HOST}:{self.port}{path}", json.dumps(body).encode()
        asked = urllib.request.Request(url, data, {"Content-Type": "application/json"})
        try:
            with urllib.request.urlopen(asked, timeout=10, context=self.admin) as found:
                return json.loads(found.read())
        except urllib.error.HTTPError as error:
            raise BenchError(f"POST {path}: {error.code} {error.read()[:300]!r}") from None

    def token(self, namespace: str, account: str, audience: str = "") -> str:
        """Of a service account that is there, for the API server itself or for `audience`."""
        spec = {"expirationSeconds": 3600, "audiences": [audience] if audience else []}
        path = f"/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token"
        return str(self.post(path, {"spec": spec})["status"]["token"])

    def kubeconfig(self) -> Path:
        """Of its admin."""
        path, pair = self.folder / "kubeconfig", str(self.folder / "admin.pem")
        cluster = {"server": f"https://{HOST}:{self.port}", "certificate-authority": str(self.ca_file)}
        found = {
            "apiVersion": "v1", "kind": "Config", "current-context": "bench",
            "clusters": [{"name": "bench", "cluster": cluster}],
            "users": [{"name": "bench", "user": {"client-certificate": pair, "client-key": pair}}],
            "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
        }  # fmt: skip
        path.write_text(json.dumps(found), "utf-8")
        return path


@contextlib.contextmanager
def server(folder: Path, said: Callable[[str], None]) -> Iterator[Server]:
    """Its process and that of its etcd, in `folder`, which is on a disk. Raises LeftOut, Missing, BenchError."""
    start, database = command(), need("etcd", "etcd-server", said)
    (folder / "etcd").mkdir()
    with etcd.cluster(database, folder / "etcd", ("etcd-0",)) as store:
        _secrets(folder)
        port = reserved_port()
        log = folder / "apiserver.log"
        options = _options(folder, port, store.ports["etcd-0"])
        with log.open("wb") as out:
            process = subprocess.Popen(bound([*start, *options]), stdout=out, stderr=out)
        try:
            admin = client_context(folder / "ca.crt")
            admin.load_cert_chain(folder / "admin.pem")
            _wait(process, port, admin, log)
            yield Server(port, (process.pid, *store.pids), folder, admin)
        finally:
            end(process)


def _secrets(folder: Path) -> None:
    """Authority, certificates, the key of tokens, and the key of values at rest."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(str(folder / "ca.crt"))
    authority.issue_cert(HOST, "localhost").private_key_and_cert_chain_pem.write_to_path(str(folder / "server.pem"))
    admin = authority.issue_cert("admin", common_name="admin", organization_name="system:masters")
    admin.private_key_and_cert_chain_pem.write_to_path(str(folder / "admin.pem"))
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    (folder / "accounts.pem").write_bytes(key.private_bytes(*form))
    keys = [{"name": "bench", "secret": base64.b64encode(os.urandom(32)).decode()}]
    sealed = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": keys}}]}],
    }
    (folder / "encryption.json").write_text(json.dumps(sealed), "ascii")


def _options(folder: Path, port: int, etcd_port: int) -> list[str]:
    return [
        f"--etcd-servers=https://{HOST}:{etcd_port}", f"--etcd-cafile={folder / 'etcd' / 'ca.crt'}",
        f"--bind-address={HOST}", f"--secure-port={port}", f"--advertise-address={HOST}",
        "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/16",
        f"--tls-cert-file={folder / 'server.pem'}", f"--tls-private-key-file={folder / 'server.pem'}",
        f"--client-ca-file={folder / 'ca.crt'}", "--authorization-mode=RBAC",
        f"--service-account-key-file={folder / 'accounts.pem'}",
        f"--service-account-signing-key-file={folder / 'accounts.pem'}",
        "--service-account-issuer=https://kubernetes.default.svc",
        f"--encryption-provider-config={folder / 'encryption.json'}",
        f"--max-requests-inflight={INFLIGHT}", f"--max-mutating-requests-inflight={INFLIGHT}",
    ]  # fmt: skip


def _wait(process: subprocess.Popen[bytes], port: int, admin: ssl.SSLContext, log: Path) -> None:
    def is_ready() -> bool:
        if process.poll() is not None:
            raise BenchError(f"the API server exited: {tail()}")
        with urllib.request.urlopen(f"https://{HOST}:{port}/readyz", timeout=5, context=admin):
            return True

    def tail() -> str:
        return log.read_text("utf-8", "replace")[-1500:]

    until(
        is_ready,
        lambda: f"the API server is ready: {tail()}",
        seconds=READY,
        pause=0.2,
        ignore=OSError,
        error=BenchError,
    )


def api(made: Server) -> Kube:
    """Its Secrets, for a service account that may write those of one namespace and nothing else."""
    made.post("/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
    inside = f"/namespaces/{NAMESPACE}"
    made.post(f"/api/v1{inside}/serviceaccounts", {"metadata": {"name": ACCOUNT}})
    group = "rbac.authorization.k8s.io"
    rules = [{"apiGroups": [""], "resources": ["secrets"], "verbs": ["get", "create", "update"]}]
    made.post(f"/apis/{group}/v1{inside}/roles", {"metadata": {"name": ACCOUNT}, "rules": rules})
    binding = {
        "metadata": {"name": ACCOUNT},
        "roleRef": {"apiGroup": group, "kind": "Role", "name": ACCOUNT},
        "subjects": [{"kind": "ServiceAccount", "namespace": NAMESPACE, "name": ACCOUNT}],
    }
    made.post(f"/apis/{group}/v1{inside}/rolebindings", binding)
    token = made.token(NAMESPACE, ACCOUNT)
    found = Kube({"apiserver": made.port}, client_context(made.ca_file), token, PRESENT, pids=made.pids)
    uvloop.run(_create(found))
    return found


async def _create(found: Kube) -> None:
    """The secrets that are replaced later. Raises BenchError."""
    numbers = iter(range(found.present))

    async def client() -> None:
        wire = await Wire.dial(found.ports["apiserver"], found.context)
        for number in numbers:
            status, body = await wire.ask(found.create(number))
            if status != CREATED:
                raise BenchError(f"the API server answered a POST with {status} {body[:300]!r}")
        wire.close()

    await asyncio.gather(*(client() for _ in range(CLIENTS)))
