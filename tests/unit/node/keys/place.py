"""A node with its identity, and the in-memory cluster that holds the store's identity Secret."""

from pathlib import Path

from raftsafe.install import manifests
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.crypto.identity import create_identity
from raftsafe.node.keys.identity_keeper import NAME, IdentityKeeper
from raftsafe.node.keys.node_keys import NodeKeys
from raftsafe.node.kube.kube_api import KubeApi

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
