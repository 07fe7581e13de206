"""The table "Who can read a value" in docs/reference/security.md, and restored pods. They use the installation of test_life.py.

One value is in a Kubernetes Secret and another in the store, so every search has a control that finds something.
"""

import base64
import contextlib
import os
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from ..fakes import velero
from ..lab import host
from ..lab.lab import Lab
from .charts import manifests
from .charts.namespace import Namespace
from .documents import IMAGES, STORE, Document, is_ready
from .steps import namespace

pytestmark = pytest.mark.skipif(not os.environ.get("RAFTSAFE_LAB"), reason="it needs the lab")

IN_SECRET, IN_STORE = secrets.token_hex(12), secrets.token_hex(12)
BOTH = {IN_SECRET, IN_STORE}
MEMORY_VOLUMES = ("raftsafe", "raftsafe-replaced")
INJECT = {"raftsafe.io/inject": "true"}


def values_in(*parts: str | bytes) -> set[str]:
    data = b"\n".join(part.encode() if isinstance(part, str) else part for part in parts)
    return {value for value in BOTH if value.encode() in data or base64.b64encode(value.encode()) in data}


def files_in(*folders: Path) -> Iterator[bytes]:
    for path in (Path(parent, name) for folder in folders for parent, _, names in os.walk(folder) for name in names):
        with contextlib.suppress(FileNotFoundError):
            if path.is_file():
                yield path.read_bytes()


def pod(name: str, annotations: dict[str, str], *references: str, account: str = manifests.ACCOUNT) -> Document:
    """A pod that has each referenced Secret as a variable and as a volume."""
    app = {
        "name": "app",
        "image": IMAGES["node"],
        "command": ["sleep", "infinity"],
        "env": [manifests.from_key(each.upper(), each, "password") for each in references],
        "volumeMounts": [manifests.mount(each, f"/run/secrets/{each}") for each in references],
    }
    volumes = [manifests.secret_volume(each, each) for each in references]
    spec = {"serviceAccountName": account, "terminationGracePeriodSeconds": 1, "containers": [app], "volumes": volumes}
    return manifests.pod(name, annotations, spec)


def running(space: Namespace, name: str) -> Document:
    return space.wait(f"{name} is ready", lambda: is_ready(found := space.get("pod", name)) and found, pause=1)


def seen_by(space: Namespace, name: str) -> str:
    """The application's variables and files."""
    running(space, name)
    script = "cat /proc/1/environ; find /run/secrets -name kubernetes.io -prune -o -type f -exec cat {} +"
    return space.kubectl("exec", name, "-c", "app", "--", "sh", "-c", script)


def volume_files(lab: Lab, of: Document, names: set[str] | None = None) -> list[bytes]:
    """The files of a pod's volumes on its Kubernetes node."""
    folders = lab.empty_dir(of, "any").parents[1].glob("*/*")
    return list(files_in(*(each for each in folders if names is None or each.name in names)))


def account_with(space: Namespace, role: str) -> str:
    space.create(manifests.named("ServiceAccount", role))
    space.kubectl("create", "rolebinding", role, "--clusterrole", role, "--serviceaccount", f"{space.name}:{role}")
    return f"{space.name}/{role}"


@pytest.fixture(scope="module")
def shop() -> Iterator[Namespace]:
    with namespace() as space:
        space.put({"moved": {"password": IN_STORE.encode()}, "other": {"password": b"other-value"}})
        space.create(
            manifests.secret("kept", {"password": IN_SECRET.encode()}),
            manifests.named("ServiceAccount", "stranger"),
            pod("web", manifests.replacing("moved"), "kept", "moved"),
            pod("stranger", INJECT, "kept", account="stranger"),
            pod("unlimited", INJECT),
            pod("limited", manifests.replacing("other"), "other"),
        )
        running(space, "web")
        yield space


def test_whoever_reads_the_namespaces_objects(shop: Namespace) -> None:
    assert values_in(shop.kubectl("get", "all,secrets,configmaps,safesecrets,events", "-o", "json")) == {IN_SECRET}


def test_whoever_has_etcd(shop: Namespace) -> None:
    assert values_in(*files_in(shop.lab.folder / "etcd/member/snap")) == {IN_SECRET}


def test_whoever_has_a_backup_of_the_pods_volumes(shop: Namespace) -> None:
    for each in (running(shop, "web"), running(shop, "unlimited")):
        assert not values_in(*volume_files(shop.lab, each, velero.copied(each)))
        del each["metadata"]["annotations"][velero.EXCLUDED]
        assert values_in(*volume_files(shop.lab, each, velero.copied(each))) == {IN_STORE}


@pytest.mark.parametrize(
    "annotations", [manifests.replacing("moved"), INJECT | {"raftsafe.io/env": "moved:password as MOVED"}]
)
def test_a_hook_of_a_velero_schedule_gets_the_variables(shop: Namespace, annotations: dict[str, str]) -> None:
    is_replaced = "raftsafe.io/env" not in annotations
    name, account = f"dumped-{is_replaced}".lower(), f"velero-{is_replaced}".lower()
    twin = f"{name}-twin"
    shop.create(pod(name, annotations, *["moved"] * is_replaced), pod(twin, {}, "kept"))
    shop.kubectl("create", "rolebinding", account, "--clusterrole", "edit", "--serviceaccount", f"velero:{account}")

    def dump(of: str) -> set[str]:
        running(shop, of)
        as_velero = f"--as=system:serviceaccount:velero:{account}"
        return values_in(shop.kubectl("exec", as_velero, of, "-c", "app", "--", "sh", "-c", 'echo "$MOVED$KEPT"'))

    assert (dump(name), dump(twin)) == ({IN_STORE}, {IN_SECRET})


def test_whoever_has_the_members_volumes_or_the_stores_secrets(shop: Namespace) -> None:
    key = base64.b64decode(shop.lab.get("-n", STORE, "secret", "raftsafe-identity")["data"]["root.key"])
    member = shop.lab.get("-n", STORE, "pod", "safe-0")
    assert velero.copied(member) == {"data"}
    data, run = (b"".join(volume_files(shop.lab, member, {name})) for name in (volume_name(shop.lab, member), "run"))
    found = {"data": bool(data), "value": values_in(data), "key in data": key in data, "key in run": key in run}
    assert found == {"data": True, "value": set(), "key in data": False, "key in run": True}
    assert not any(map(velero.copied_from_memory, shop.lab.get("-n", STORE, "pods")["items"]))


def volume_name(lab: Lab, member: Document) -> str:
    """The kubelet's name for a member's volume `data`."""
    (volume,) = (each for each in member["spec"]["volumes"] if each["name"] == "data")
    claim = volume.get("persistentVolumeClaim")
    return lab.get("-n", STORE, "pvc", claim["claimName"])["spec"]["volumeName"] if claim else "data"


def test_whoever_creates_a_pod_or_runs_a_command_in_one(shop: Namespace) -> None:
    assert values_in(seen_by(shop, "web")) == BOTH


def test_root_on_the_pods_node(shop: Namespace) -> None:
    assert values_in(*volume_files(shop.lab, running(shop, "web"))) == BOTH


def test_a_pod_whose_service_account_has_no_grant(shop: Namespace) -> None:
    assert values_in(seen_by(shop, "stranger")) == {IN_SECRET}


def test_a_pod_with_a_grant_but_no_reference(shop: Namespace) -> None:
    assert values_in(seen_by(shop, "unlimited")) == {IN_STORE}
    limited = seen_by(shop, "limited")
    assert "other-value" in limited and not values_in(limited)


def test_the_stores_roles(shop: Namespace) -> None:
    def revealed(account: str) -> set[str]:
        command = ("get", f"{shop.name}/moved", "--reveal", "--field", "password")
        return values_in(shop.store.safe("--as-service-account", account, *command).stdout)

    viewer, editor, revealer = (account_with(shop, f"raftsafe-{role}") for role in ("viewer", "editor", "revealer"))
    assert [revealed(each) for each in (viewer, editor, revealer)] == [set(), set(), {IN_STORE}]
    shop.create(pod("editors", INJECT, account="raftsafe-editor"))
    shop.safe("--as-service-account", editor, "grant", f"{shop.name}/moved", editor)
    shop.wait("the editor's pod has the value", lambda: values_in(seen_by(shop, "editors")) == {IN_STORE})


def restore_with_files(space: Namespace, original: Document) -> None:
    """Restore a pod as `restored`, from a backup that has its memory volumes."""
    wait = ["sh", "-c", "until [ -e /restores/raftsafe/.velero ]; do sleep 0.2; done"]
    copy = velero.restored(original, MEMORY_VOLUMES, image=IMAGES["node"], command=wait)
    copy["metadata"]["name"] = "restored"
    del copy["metadata"]["annotations"][velero.EXCLUDED]
    space.create(copy)

    def waiting() -> Document | None:
        found = space.get("pod", "restored")
        return found if any("running" in c["state"] for c in found["status"].get("initContainerStatuses", ())) else None

    created = space.wait("the restored pod waits for its files", waiting, pause=1)
    for name in MEMORY_VOLUMES:
        host.run("cp", "-a", f"{space.lab.empty_dir(original, name)}/.", space.lab.empty_dir(created, name))
    (space.lab.empty_dir(created, "raftsafe") / ".velero").mkdir()


def test_a_restored_pod_uses_and_reports_the_current_version(shop: Namespace) -> None:
    def versions_in_use() -> dict[str, int | None]:
        status = shop.store.ask("rollout", "status", f"{shop.name}/db")
        return {each["pod"]: each["in_use"] for each in status["pods"] if each["pod"] in ("original", "restored")}

    shop.put({"db": {"password": b"first"}})
    shop.create(pod("original", manifests.replacing("db"), "db"))
    original = running(shop, "original")
    shop.put({"db": {"password": b"second"}})
    shop.wait("the files have the new value", lambda: "second" in seen_by(shop, "original"))
    restore_with_files(shop, original)
    assert "DB=second" in seen_by(shop, "restored")
    shop.wait("both pods report their versions", lambda: versions_in_use() == {"original": 1, "restored": 2})


def test_a_pod_restored_in_another_namespace_with_an_old_ca_gets_that_namespaces_value(shop: Namespace) -> None:
    with namespace() as staging:
        staging.put({"moved": {"password": b"for-staging"}})
        old_ca = manifests.named("ConfigMap", "raftsafe-ca", data=shop.get("configmap", "kube-root-ca.crt")["data"])
        staging.create(old_ca, manifests.secret("kept", {"password": IN_SECRET.encode()}))
        restore_with_files(staging, running(shop, "web"))
        seen = seen_by(staging, "restored")
        assert "MOVED=for-staging" in seen and values_in(seen) == {IN_SECRET}
        assert values_in(*volume_files(shop.lab, running(staging, "restored"))) == {IN_SECRET}
