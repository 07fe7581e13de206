"""Types the steps for etcd in docs/recovery.md and the way back in docs/operating.md with kubectl, against a real API server.

There is no kubelet, so the tests call a node's identity keeper and the init container's code themselves. In place of
restoring etcd, they put the earlier objects back. RAFTSAFE_LEAVING_SECRETS=200 moves that many secrets back.
"""

import base64
import json
import os
import random

import pytest

from raftsafe.control.identity.start import IdentityInstaller
from raftsafe.control.injector.patch import INJECTED
from raftsafe.kube.objects import Objects
from raftsafe.model.api import routes
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.crypto.identity import create_identity, load
from raftsafe.node.keys.identity_keeper import NAME, IdentityKeeper
from raftsafe.node.keys.identity_secret import configmap_data, secret_data
from raftsafe.node.keys.node_keys import NodeKeys
from raftsafe.node.kube.kube_api import KubeApi

from . import programs
from .clusters import account, reconciler
from .control_plane import Store, control_plane
from .programs import blocks, need, shell

SECRET, CONFIG_MAP = (f"/api/v1/namespaces/raftsafe/{plural}/{NAME}" for plural in ("secrets", "configmaps"))
SAVE, WITH_A_NODE, WITHOUT_A_NODE = blocks("recovery.md", "Restoring etcd")
COPY, FIND_WORKLOADS = blocks("operating.md", "Move back to Kubernetes Secrets")
LEAVING_SECRETS = int(os.environ.get("RAFTSAFE_LEAVING_SECRETS", "5"))
NAMESPACES = ("till", "bank", "team-7")
SHAPES = (
    ("Opaque", {"password": 24, "user": 3}),
    ("kubernetes.io/tls", {"tls.crt": 1200, "tls.key": 1700, "ca.crt": 1100}),
    ("kubernetes.io/dockerconfigjson", {".dockerconfigjson": 0}),
    ("Opaque", {"keystore.p12": 70_000, "empty": 0}),
    ("Opaque", {"value": 32}),
)
"""The type of a Secret, and the size of each of its binary values."""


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
        objects, identity = Objects("raftsafe", *account(self.plane, "safe-node")), self.folder / "new"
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
    assert await restored.keeper.reconcile() is None
    assert restored.new_pod_has_the_keys()


async def test_the_keys_of_another_store_are_replaced_only_once_they_are_deleted(restored):
    create_identity(restored.folder / "other", "raftsafe")
    other = load(restored.folder / "other")
    for path, data in ((SECRET, secret_data(other)), (CONFIG_MAP, configmap_data(other))):
        restored.plane.http.put(path, json={"metadata": {"name": NAME}, "data": data}).raise_for_status()
    await restored.keeper.reconcile()
    assert "nothing was changed" in restored.keeper.restart_trouble
    restored.type(WITH_A_NODE)
    assert await restored.keeper.reconcile() is None
    assert not restored.keeper.restart_trouble and restored.new_pod_has_the_keys()


async def test_a_saved_copy_replaces_the_restored_secret_which_is_kept(restored):
    script = WITHOUT_A_NODE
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


def test_a_generated_safesecret_that_returns_with_etcd_has_its_old_value(plane):
    path = "/apis/raftsafe.io/v1alpha1/namespaces/mill/safesecrets"
    spec = {"generate": {"key": "bytes:32"}, "deletionPolicy": "Delete"}
    plane.token("mill", "default")
    resource = {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret", "metadata": {"name": "key"}, "spec": spec}
    with Store(plane) as store, reconciler(store) as control:
        client = store.client(20.0)
        plane.create(path, **resource)
        control.reconcile("mill/key")
        snapshot, before = plane.http.get(f"{path}/key").json(), client.get(routes.VALUE, "mill/key").data.fields
        plane.http.delete(f"{path}/key").raise_for_status()
        assert control.reconcile("mill/key") is None and client.get(routes.GET_SECRET, "mill/key").data.deleted
        returned = plane.create(path, **resource) | {"status": snapshot["status"]}
        plane.http.put(f"{path}/key/status", json=returned).raise_for_status()
        control.reconcile("mill/key")
        assert client.get(routes.VALUE, "mill/key").data.fields == before


def sample_secrets(count):
    """Return the type and the encoded data of each Secret, by name."""
    draw, found = random.Random(1), {}
    for number in range(count):
        kind, sizes = SHAPES[number % len(SHAPES)]
        values = {key: b'{"auths": {}}' if "json" in key else draw.randbytes(size) for key, size in sizes.items()}
        data = {key: base64.b64encode(value).decode() for key, value in values.items()}
        found[f"{NAMESPACES[number % len(NAMESPACES)]}/app-{number}.keys"] = kind, data
    return found


@pytest.mark.timeout(1200)
def test_leaving_copies_every_secret_and_overwrites_none(plane, monkeypatch):
    need("jq")
    monkeypatch.setattr(programs, "PATIENCE", programs.PATIENCE + 4 * LEAVING_SECRETS)
    secrets = sample_secrets(LEAVING_SECRETS)
    for namespace in NAMESPACES:
        plane.create("/api/v1/namespaces", metadata={"name": namespace})
    plane.create("/api/v1/namespaces/till/secrets", metadata={"name": "old"}, data={"a": "Yg=="})
    with Store(plane) as store:
        client, stale, late = store.client(20.0), ("Opaque", {"a": "Yw=="}), ("Opaque", {"password": "ZA=="})
        for name, (_, fields) in {**secrets, "till/old": stale, "till/gone": stale}.items():
            client.change("PUT", f"/v1/secrets/{name}", body={"fields": fields})
        env = store.client_env() | {"KUBECONFIG": plane.kubeconfig}
        shell("safe delete till/gone; safe backup keygen recovery.key; safe backup save last", plane.folder, **env)
        done = shell(COPY, plane.folder, **env)
        client.change("PUT", "/v1/secrets/till/app-0.keys", body={"fields": late[1]})
        repeated = shell(COPY, plane.folder, **env)
    assert repeated.stdout == done.stdout
    assert [line for line in done.stdout.splitlines() if "NOT COPIED" in line] == ["NOT COPIED: till/old"]
    values = {value for _, data in secrets.values() for value in data.values() if len(value) > 8}
    assert not any(value in done.stdout + done.stderr for value in values)
    listed = json.loads(plane.shell("kubectl get secrets -A -o json"))["items"]
    found = {"{namespace}/{name}".format(**each["metadata"]): (each["type"], each["data"]) for each in listed}
    found.pop(f"raftsafe/{NAME}", None)
    assert found == {**secrets, "till/app-0.keys": late, "till/old": ("Opaque", {"a": "Yg=="})}


def test_uninstalling_waits_for_moved_workloads(plane):
    need("jq")
    plane.token("mill", "default")
    plane.shell("""
        kubectl -n mill create deployment asleep --image a --replicas 0
        kubectl -n mill create deployment never-moved --image a
        kubectl -n mill create cronjob monthly --image a --schedule @monthly""")
    pod = {"metadata": {"name": "running", "labels": {INJECTED: "true"}}}
    plane.create("/api/v1/namespaces/mill/pods", **pod, spec={"containers": [{"name": "a", "image": "a"}]})

    def annotate(value):
        spec = {"spec": {"template": {"metadata": {"annotations": {"raftsafe.io/inject": value}}}}}
        plane.shell(f"""
            kubectl -n mill patch deployment asleep -p '{json.dumps(spec)}'
            kubectl -n mill patch cronjob monthly -p '{json.dumps({"spec": {"jobTemplate": spec}})}'""")

    annotate("true")
    found = plane.shell(FIND_WORKLOADS).splitlines()
    assert found == ["Pod mill/running", "Deployment mill/asleep", "CronJob mill/monthly"]
    annotate(None)
    plane.http.delete("/api/v1/namespaces/mill/pods/running").raise_for_status()
    assert plane.shell(FIND_WORKLOADS) == "no workload uses raftsafe\n"
    assert not shell(FIND_WORKLOADS, plane.folder, check=False).stdout, "without a cluster, it must print nothing"
