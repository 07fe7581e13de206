"""Real store nodes as they run in pods, each with its own identity directory, init container and KMS plugin. They share
only the Secret, which is in an in-memory API server that enforces the manifests' permissions.
"""

import contextlib
import json
import sys
from pathlib import Path

from raftsafe.control.identity import start
from raftsafe.dev import reviews
from raftsafe.dev.harness import DevCluster
from raftsafe.dev.issuer import KEYS_PATH, NODE_TOKEN
from raftsafe.dev.programs import CLUSTER
from raftsafe.install import manifests
from raftsafe.node.keys.identity_secret import NAME, files_of

from ...checkout import IMPORT_FROM_ROOT
from ...fakes.apiserver import ApiServer
from ...fakes.cluster import Cluster, Refusal
from .vault import KEY, Vault

SECRET, MARK = ("", "secrets", "raftsafe", NAME), ("", "configmaps", "raftsafe", NAME)


class _Api(ApiServer):
    """Also passes reviews on to the issuer, and publishes the ConfigMap's CA to the clients."""

    def __init__(self, folder: Path, store: DevCluster) -> None:
        super().__init__(folder, Cluster([each for each in manifests.load() if "Role" in each["kind"]]))
        self._store = store
        self.tokens[store.issuer.ca_file.with_name(NODE_TOKEN).read_text().strip()] = "raftsafe/safe-node"

    def answer(self, method, target, token, content, body, subject=None):
        issuer = self._store.issuer
        if target == KEYS_PATH:
            return {"keys": [issuer.key.public()]}
        if target in reviews.KINDS:
            status, found = issuer.api.answer(target, token.removeprefix("Bearer "), json.loads(body))
            if status != 201:
                raise Refusal(status or 503)
            return found
        with self.cluster.changed:
            found = super().answer(method, target, token, content, body, subject)
            if method != "GET" and "/configmaps" in target:
                ca_file = self._store.folders.ca_file
                ca_file.with_suffix(".new").write_text(found["data"]["ca.crt"])
                ca_file.with_suffix(".new").replace(ca_file)
            return found


class KmsCluster(DevCluster):
    """Set `vault` before it starts. `with_plugin`: whether the pods that are created from now on have one."""

    vault: Vault
    with_plugin = True
    _api: _Api | None = None

    @property
    def objects(self) -> Cluster:
        return self._api.cluster

    def secret(self) -> dict[str, bytes]:
        return files_of((self.objects.read(*SECRET) or {}).get("data") or {})

    def identity_of(self, name: str) -> Path:
        return self.folders.path / name / "identity"

    def run_plugin(self, name: str, key: str = KEY) -> None:
        """In place of the one that the pod has."""
        self._plugins.setdefault(name, self._closing.enter_context(contextlib.ExitStack())).close()
        self._plugins[name].enter_context(self.vault.plugin(self.folders.path / name / "kms.sock", key))

    def init(self, name: str) -> int:
        """The exit code of the pod's init container. It tries twice where it would wait for a minute."""
        env = self._pod_env | self.settings_of(name) | {"SAFE_DATA_DIR": str(self.folders.node_data(name))}
        patience, start.MAX_WAIT_SECONDS = start.MAX_WAIT_SECONDS, 2 * start.KMS_RETRY_SECONDS
        try:
            return start.run(env | {"SAFE_CLUSTER": CLUSTER}, lambda _: None)
        finally:
            start.MAX_WAIT_SECONDS = patience

    def restart(self, *names: str) -> None:
        """As new pods."""
        for name in names:
            assert self.init(name) == 0
            process = self.node(name)
            env = {key: text for key, text in process.program.env.items() if key != "SAFE_KMS_SOCKET"}
            object.__setattr__(process.program, "env", env | self.settings_of(name))
        super().restart(*names)

    def roll(self) -> None:
        for name in self.names:
            self.supervisor.end(name, 15)
            self.restart(name)
            self.wait_ready(self.names)

    def settings_of(self, name: str) -> dict[str, str]:
        account = Path(self._pod_env["SAFE_ACCOUNT_DIR"])
        return {
            "SAFE_NAMESPACE": "raftsafe",
            "SAFE_IDENTITY_DIR": str(self.identity_of(name)),
            "SAFE_API_SERVER": f"https://127.0.0.1:{self._pod_env['KUBERNETES_SERVICE_PORT']}",
            "SAFE_API_CA": str(account / "ca.crt"),
            **({"SAFE_KMS_SOCKET": str(self.folders.path / name / "kms.sock")} if self.with_plugin else {}),
        }

    def _start_node(self, name: str) -> None:
        if self._api is None:
            self._api, self._plugins = _Api(self.folders.path, self), {}
            self._closing.callback(self._api.stop)
            _, self._pod_env = self._api.account("raftsafe/safe-node")
        (self.folders.path / name).mkdir()
        self.run_plugin(name)
        assert self.init(name) == 0
        super()._start_node(name)

    def _program(self, name, argv, env, cwd):
        if name in self.names:
            program = argv[1:] if argv[0] == sys.executable else argv
            argv, env = (sys.executable, "-m", "tests.lab.kms.hurried", *program), env | IMPORT_FROM_ROOT
        return super()._program(name, argv, env, cwd)
