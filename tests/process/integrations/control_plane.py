"""A real kube-apiserver on loopback, and real store nodes that rely on it for tokens and permissions. No pod runs."""

import contextlib
import json
import ssl
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import httpx
import trustme
import yaml

from raftsafe.dev.harness import DevCluster, Options
from raftsafe.install import installation
from raftsafe.kube.pod_status import condition

from ...fakes.reserved_port import reserved_ports
from .programs import HOST, need, serving, shell, until

PASSIVE = ("Namespace", "ServiceAccount", "Role", "CustomResourceDefinition", "PriorityClass")
"""Kinds that work without pods. `Role` also matches the other RBAC kinds."""
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
ISSUER, KEY = "https://kubernetes.default.svc", "tokens.key"


class ControlPlane:
    def __init__(self, folder: Path, port: int) -> None:
        self.folder, self.url = folder, f"https://{HOST}:{port}"
        self.ca_file, self.kubeconfig = folder / "ca.crt", folder / "kubeconfig"
        trustme.CA(key_type=trustme.KeyType.RSA).private_key_pem.write_to_path(folder / KEY)
        self.authority = trustme.CA()
        self.certify(self.authority)
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": self.url, "certificate-authority": "ca.crt"}}],
            "users": [{"name": "test", "user": {"client-certificate": "admin.pem", "client-key": "admin.pem"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.kubeconfig.write_text(json.dumps(config))

    def certify(self, ca: trustme.CA, *also_trusted: trustme.CA) -> None:
        """Writes the cluster's CA bundle, and certificates from `ca` for the API server and the admin."""
        self.ca_file.write_bytes(b"".join(each.cert_pem.bytes() for each in (ca, *also_trusted)))
        ca.issue_cert(HOST).private_key_and_cert_chain_pem.write_to_path(self.folder / "server.pem")
        admin = ca.issue_cert("admin", common_name="admin", organization_name="system:masters")
        admin.private_key_and_cert_chain_pem.write_to_path(self.folder / "admin.pem")
        context = ssl.create_default_context(cafile=self.ca_file)
        context.load_cert_chain(self.folder / "admin.pem")
        self.http = httpx.Client(base_url=self.url, verify=context, timeout=60, trust_env=False)

    def ready(self) -> bool:
        with contextlib.suppress(httpx.TransportError):
            return self.http.get("/readyz").is_success
        return False

    def shell(self, script: str) -> str:
        """As the cluster admin."""
        return shell(script, self.folder, KUBECONFIG=self.kubeconfig).stdout

    def create(self, path: str, **body: Any) -> dict[str, Any]:
        response = self.http.post(path, json=body)
        assert response.is_success, response.text
        return response.json()

    def install(self, command: str = "safe install") -> list[dict[str, Any]]:
        """Applies the passive objects that the command prints, and returns all of them."""
        documents = list(yaml.safe_load_all(self.shell(command)))
        passive = [each for each in documents if any(kind in each["kind"] for kind in PASSIVE)]
        (self.folder / "install.yaml").write_text(yaml.safe_dump_all(passive))
        self.shell("kubectl apply -f install.yaml")
        self.wait_for_crds()
        return documents

    def wait_for_crds(self) -> None:
        """Wait until they are established. `kubectl wait` fails at once for a CRD that has no conditions yet."""

        def is_established(crd: dict[str, Any]) -> bool:
            return condition(crd, "Established").get("status") == "True"

        until(lambda: all(map(is_established, self.http.get(CRDS).json()["items"])), "the CRDs are established")

    def token(self, namespace: str, account: str, *audiences: str) -> str:
        """Creates the service account if it is missing."""
        accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
        self.http.post("/api/v1/namespaces", json={"metadata": {"name": namespace}})
        self.http.post(accounts, json={"metadata": {"name": account}})
        return self.create(f"{accounts}/{account}/token", spec={"audiences": audiences})["status"]["token"]


def etcd_command(client: str, peer: str) -> list[str]:
    return f"""etcd --unsafe-no-fsync --listen-client-urls={client} --advertise-client-urls={client}
        --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}""".split()


def api_command(etcd: str, port: int, issuers: Sequence[str] = (ISSUER,), keys: Sequence[str] = (KEY,)) -> list[str]:
    """New tokens get the first issuer and the first key. The others are only accepted."""
    server = f"""kube-apiserver --etcd-servers={etcd} --bind-address={HOST} --advertise-address={HOST}
        --secure-port={port} --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/16
        --tls-cert-file=server.pem --tls-private-key-file=server.pem --client-ca-file=ca.crt --authorization-mode=RBAC
        --service-account-signing-key-file={keys[0]}"""
    return [
        *server.split(),
        *(f"--service-account-key-file={each}" for each in keys),
        *(f"--service-account-issuer={each}" for each in issuers),
    ]


@contextlib.contextmanager
def control_plane(folder: Path, *flags: str) -> Iterator[ControlPlane]:
    need("etcd", "kube-apiserver", "kubectl")
    port, *others = reserved_ports(3)
    client, peer = (f"http://{HOST}:{each}" for each in others)
    plane = ControlPlane(folder, port)
    with (
        plane.http,
        serving(folder, etcd_command(client, peer), lambda: True),
        serving(folder, [*api_command(client, port), *flags], plane.ready),
    ):
        plane.shell("kubectl create clusterrolebinding admin --clusterrole cluster-admin --serviceaccount ops:admin")
        yield plane


class Store(DevCluster):
    """The nodes run as the installation's service account, and `safe()` as a cluster admin."""

    def __init__(self, plane: ControlPlane, namespace: str = "raftsafe", nodes: int = 1) -> None:
        self.plane = plane
        token = plane.folder / f"{namespace}.token"
        token.write_text(plane.token(namespace, "safe-node"))
        settings = {
            "SAFE_API_SERVER": plane.url,
            "SAFE_API_CA": str(plane.ca_file),
            "SAFE_API_TOKEN_FILE": str(token),
            "SAFE_SERVER_NAMES": f"safe-admin,localhost,{HOST}",
            "SAFE_REQUIRE_POD_TOKENS": "false",  # the tests' sidecars have no pod
        }
        super().__init__(Options(nodes=nodes, workloads=0, port=0, private=True, restart=False, settings=settings))

    def _admin_token(self, person: str, lifetime: float) -> str:
        return self.plane.token("ops", "admin", installation.ADMIN_AUDIENCE)
