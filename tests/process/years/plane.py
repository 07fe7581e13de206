"""A control plane that can be restarted with other keys and certificates, and restored from a snapshot."""

import contextlib
import json
import shutil
from pathlib import Path

import trustme

from ...fakes.reserved_port import reserved_ports
from ..integrations.control_plane import ISSUER, KEY, ControlPlane, api_command, etcd_command
from ..integrations.programs import HOST, serving

CONTROLLERS = """kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --root-ca-file=ca.crt
    --flex-volume-plugin-dir=plugins --controllers=statefulset,deployment,replicaset,serviceaccount,root-ca-cert-publisher,\
persistentvolume-binder,pvc-protection"""


class Plane(ControlPlane):
    """etcd, the API server and the workload controllers. The API server reaches pods through the socket `tunnel`."""

    def __init__(self, folder: Path, tunnel: Path) -> None:
        self._port, *others = reserved_ports(3)
        super().__init__(folder, self._port)
        self._etcd, self._peer = (f"http://{HOST}:{each}" for each in others)
        self.issuers, self.keys = [ISSUER], [KEY]
        self._running: dict[str, contextlib.ExitStack] = {}
        connection = {"proxyProtocol": "HTTPConnect", "transport": {"uds": {"udsName": str(tunnel)}}}
        egress = {"apiVersion": "apiserver.k8s.io/v1beta1", "kind": "EgressSelectorConfiguration"}
        selections = [{"name": "cluster", "connection": connection}]
        (folder / "egress.json").write_text(json.dumps({**egress, "egressSelections": selections}))

    def start(self) -> None:
        """Starts whatever does not run."""
        api = api_command(self._etcd, self._port, self.issuers, self.keys)
        for command, ready in (
            (etcd_command(self._etcd, self._peer), lambda: True),
            ([*api, "--egress-selector-config-file=egress.json"], self.ready),
            (CONTROLLERS.split(), lambda: True),
        ):
            if command[0] not in self._running:
                self._running[command[0]] = contextlib.ExitStack()
                self._running[command[0]].enter_context(serving(self.folder, command, ready))

    def stop(self, *programs: str) -> None:
        """Stops these programs, or all."""
        for program in programs or list(self._running):
            self._running.pop(program).close()

    def restart(self) -> None:
        """Makes changes of `issuers`, `keys` and the certificates take effect."""
        self.stop("kube-controller-manager", "kube-apiserver")
        self.start()

    def new_key(self) -> str:
        """Writes a key for signing tokens, and returns the name of its file."""
        name = f"tokens-{len(list(self.folder.glob('*.key')))}.key"
        trustme.CA(key_type=trustme.KeyType.RSA).private_key_pem.write_to_path(self.folder / name)
        return name

    def snapshot(self) -> None:
        self.shell(f"ETCDCTL_API=3 etcdctl --endpoints {self._etcd} snapshot save snapshot.db")

    def restore(self) -> None:
        self.stop()
        shutil.rmtree(self.folder / "default.etcd")
        members = f"--initial-cluster default={self._peer} --initial-advertise-peer-urls {self._peer}"
        self.shell(f"ETCDCTL_API=3 etcdctl snapshot restore snapshot.db --data-dir default.etcd {members}")
        self.start()
