"""A node with its identity, and the in-memory cluster that holds the store's identity Secret."""

from __future__ import annotations

from pathlib import Path

from node.audit.audit_log import NodeAudit
from node.clock import SystemClock
from node.crypto.identity import create_identity
from node.keys.identity_keeper import NAME, IdentityKeeper
from node.keys.node_keys import NodeKeys
from node.kube.kube_api import KubeApi
from statefulset import manifests

from ....fakes.apiserver import ApiServer
from ....fakes.cluster import Cluster

AUDIT = NodeAudit("safe-0", SystemClock())
SECRET, MARK = ("", "secrets", "raftsafe", NAME), ("", "configmaps", "raftsafe", NAME)


class Place:
    """A node with its identity, in a cluster that has been told of it."""

    def __init__(self, folder: Path) -> None:
        rights = [each for each in manifests.load() if "Role" in each["kind"]]
        self.server = ApiServer(folder, Cluster(rights))
        self.cluster = self.server.cluster
        account, env = self.server.account("raftsafe/safe-node")
        create_identity(folder / "identity", "raftsafe")
        url = f"https://127.0.0.1:{env['KUBERNETES_SERVICE_PORT']}"
        self.api = KubeApi(url, account / "ca.crt", account / "token")
        self.keys = NodeKeys(folder / "identity", "safe-0", (), SystemClock().wall_ms)
        self.keeper = IdentityKeeper(self.api, "raftsafe", self.keys, SystemClock(), AUDIT)
        self.files = {path.name: path.read_bytes() for path in (folder / "identity").iterdir()}

    def held(self, key=SECRET):
        return self.cluster.get(key)["data"]
