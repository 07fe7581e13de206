"""Types docs/etcd-restore.md and docs/leaving.md with kubectl, against a real API server.

There is no kubelet, so the tests call a node's identity keeper and the init container's code themselves. In place of
restoring etcd, they put the earlier Secret and ConfigMap back.
"""

from __future__ import annotations

import base64
import json
from urllib.parse import urlsplit

import pytest

from node.audit.audit_log import NodeAudit
from node.clock import SystemClock
from node.crypto.identity import create_identity, load
from node.keys.identity_keeper import NAME, IdentityKeeper
from node.keys.node_keys import NodeKeys
from node.tokens.kube_api import KubeApi
from statefulset.identity.start import IdentityInstaller
from statefulset.injector.patch import INJECTED
from statefulset.kube.objects import Objects

from .control_plane import Store, control_plane
from .programs import HOST, ROOT, blocks, need, shell

SECRET, CONFIG_MAP = (f"/api/v1/namespaces/raftsafe/{plural}/{NAME}" for plural in ("secrets", "configmaps"))
SAVE = (ROOT / "docs/etcd-restore.md").read_text("utf-8").split("```sh\n")[1].partition("```")[0]


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("plane")) as found:
        found.install()
        yield found


class Restored:
    """A store whose root key was rotated and retired after the snapshot of etcd."""

    def __init__(self, plane, folder):
        self.plane, self.folder = plane, folder
        (folder / "token").write_text(plane.token("raftsafe", "safe-node"))
        (folder / "ca.crt").write_bytes(plane.ca_file.read_bytes())
        create_identity(folder / "running", "raftsafe")
        clock, self.api = SystemClock(), KubeApi(plane.url, plane.ca_file, folder / "token")
        self.keys = NodeKeys(folder / "running", "safe-0", (), clock.wall_ms)
        self.keeper = IdentityKeeper(self.api, "raftsafe", self.keys, clock, NodeAudit("safe-0", clock))

    async def age(self):
        for path in (SECRET, CONFIG_MAP):
            self.plane.http.delete(path)
        assert await self.keeper.reconcile() is None
        snapshot = {path: self.plane.http.get(path).json()["data"] for path in (SECRET, CONFIG_MAP)}
        await self.keeper.change(
            lambda rings: rings.with_next_key("root", 1).with_next_key_current("root", 2).retired("root")
        )
        self.type(SAVE)
        for path, data in snapshot.items():
            self.plane.http.put(path, json={"metadata": {"name": NAME}, "data": data}).raise_for_status()

    def type(self, script, check=True):
        done = shell(script, self.folder, check=check, KUBECONFIG=self.plane.kubeconfig)
        assert base64.b64encode(self.keys.rings.files()["root.key"]).decode() not in done.stdout + done.stderr
        return done

    def new_pod_has_the_keys(self):
        env = {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": str(urlsplit(self.plane.url).port)}
        objects, identity = Objects("raftsafe", self.folder, env), self.folder / "new"
        refusal = IdentityInstaller(objects, "raftsafe", "raftsafe", identity, self.folder / "data", "").run()
        return refusal is None and load(identity) == self.keys.rings


@pytest.fixture
async def restored(plane, tmp_path):
    found = Restored(plane, tmp_path)
    await found.age()
    assert not found.new_pod_has_the_keys()
    yield found
    await found.api.close()


async def test_a_running_node_stores_its_keys_again(restored):
    await restored.keeper.reconcile()
    assert "nothing was changed" in restored.keeper.restart_trouble
    restored.type(*blocks("etcd-restore.md", "If a store node is running"))
    assert await restored.keeper.reconcile() is None
    assert not restored.keeper.restart_trouble and restored.new_pod_has_the_keys()


async def test_a_saved_copy_replaces_the_restored_secret_which_is_kept(restored):
    (script,) = blocks("etcd-restore.md", "If no store node is running")
    old_key = restored.plane.http.get(SECRET).json()["data"]["root.key"]
    restored.type(script)
    assert restored.new_pod_has_the_keys()
    assert restored.type(script, check=False).returncode, "a second run must not overwrite what the first has saved"
    assert old_key in (restored.folder / "raftsafe-key-replaced.yaml").read_text()


async def test_a_saved_copy_replaces_a_missing_secret(restored):
    for path in (SECRET, CONFIG_MAP):
        restored.plane.http.delete(path)
    restored.type(blocks("recovery.md", "The root key")[0].splitlines()[0])
    assert restored.new_pod_has_the_keys()


def test_leaving_copies_every_secret_and_overwrites_none(plane):
    need("jq")
    values = {"shop/db": {"password": b"\0\xff\n", "user": b"app"}, "bank/api.key": {"value": b"sample-value"}}
    encoded = {
        name: {field: base64.b64encode(value).decode() for field, value in fields.items()}
        for name, fields in values.items()
    }
    plane.shell(
        "kubectl create ns shop; kubectl create ns bank; kubectl -n shop create secret generic old --from-literal a=b"
    )
    with Store(plane) as store:
        for name, fields in {**encoded, "shop/old": {"a": "Yw=="}, "shop/gone": {"a": "Yw=="}}.items():
            store.client(20.0).change("PUT", f"/v1/secrets/{name}", body={"fields": fields})
        env = store.client_env() | {"KUBECONFIG": plane.kubeconfig}
        shell("safe delete shop/gone; safe backup keygen recovery.key", plane.folder, **env)
        done = shell(*blocks("leaving.md", "2. Copy the secrets"), plane.folder, **env)
    assert [line for line in done.stdout.splitlines() if "NOT COPIED" in line] == ["NOT COPIED: shop/old"]
    assert encoded["bank/api.key"]["value"] not in done.stdout + done.stderr
    listed = json.loads(plane.shell("kubectl get secrets -A -o json"))["items"]
    found = {"{namespace}/{name}".format(**each["metadata"]): each["data"] for each in listed}
    found.pop(f"raftsafe/{NAME}", None)
    assert found == {**encoded, "shop/old": {"a": "Yg=="}}
    (remaining,) = blocks("leaving.md", "3. Move the workloads back")
    assert f"-l {INJECTED}" in remaining and plane.shell(remaining) == ""
