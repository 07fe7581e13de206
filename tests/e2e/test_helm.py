"""The chart's lifecycle on a real cluster, with Helm 4 and Helm 3. Each test depends on the previous one.

Run it with `tox run -e e2e -- --only helm`. It needs an empty lab that also has the images of the last release.
"""

import json
import os
import shlex
import shutil
from pathlib import Path

import pytest

from raftsafe.control.controller.webhook import API_GROUP
from raftsafe.version import VERSION

from ..lab import host, images
from .documents import APP, SAFE, STORE, is_ready, workload
from .driver import PATIENCE, SET, Driver, said
from .steps import WAITS, injected, uids

OLD = shlex.split(os.environ.get("RAFTSAFE_OLD_CHART", ""))
"""The `safe` of the last release."""
pytestmark = pytest.mark.skipif(not OLD, reason="needs the lab of `tox run -e e2e -- --only helm`")
WAIT = ("--wait", f"--timeout={PATIENCE:g}s")
ARGO = ("--server-side", "--field-manager=argocd-controller", "--force-conflicts", "-f", "-")
HOOKS = f"{API_GROUP}/mutatingwebhookconfigurations/raftsafe"
PRIORITY = "/apis/scheduling.k8s.io/v1/priorityclasses/raftsafe-store"
BACKUPS = f"/api/v1/namespaces/{STORE}/persistentvolumeclaims/safe-backup"
VALUES = {
    "global": {"imagePullSecrets": ["registry"]},
    "store": {
        "enabled": True,
        "backup": {"schedule": "@yearly"},
        "nodeSelector": {"pool": "store"},
        "tolerations": [{"key": "pool", "operator": "Exists"}],
    },
}


@pytest.fixture(scope="module")
def charts(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the charts `old` and `new`, and `parent`, which depends on the new one."""
    folder = tmp_path_factory.mktemp("charts")
    host.run(*OLD, "install", "--chart", folder / "old", *images.install_options(images.OLD_TAG))
    host.run(*SAFE, "install", "--chart", folder / "new")
    shutil.copytree(folder / "new", folder / "parent" / "charts" / "raftsafe")
    dependency = {"name": "raftsafe", "version": VERSION, "alias": "store", "condition": "store.enabled"}
    parent = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency]}
    (folder / "parent" / "Chart.yaml").write_text(json.dumps(parent))
    (folder / "parent" / "values.yaml").write_text(json.dumps(VALUES))
    return folder


def helm(major: int, verb: str, *words: str | Path) -> str:
    said(f"Helm {major}: {verb}")
    return host.run(host.HELM[major], verb, "raftsafe", *words, "--namespace", STORE)


def runs(driver: Driver, tag: str) -> None:
    """Right after `helm --wait`, every node is ready with that image tag, and the secret is still there."""
    found = [(each["spec"]["containers"][0]["image"], is_ready(each)) for each in driver.pods().values()]
    assert found == 3 * [(f"localhost/raftsafe/node:{tag}", True)]
    assert driver.api.get(PRIORITY) is not None
    assert {each["spec"]["priority"] for each in driver.pods().values()} == {1_000_000_000}
    assert driver.safe("get", f"{APP}/db", "--reveal", account="") == "kept"


def uninstall(driver: Driver, major: int, *flags: str) -> None:
    helm(major, "uninstall", *flags)
    driver.until(lambda: not driver.api.items(f"/api/v1/namespaces/{STORE}/pods"), "the pods are gone")
    assert driver.api.get(HOOKS) is None and driver.api.get(SET) is None and driver.api.get(PRIORITY) is None


def test_upgrade_from_the_last_release_with_backups(driver: Driver, charts: Path) -> None:
    helm(4, "install", charts / "old", "--create-namespace", *WAIT)
    driver.safe("put", f"{APP}/db", "--for", f"{APP}/*", "--timeout", "120", stdin=b"kept", account="")
    helm(4, "upgrade", charts / "new", "--reset-then-reuse-values", "--set", "backup.schedule=@yearly", *WAIT)
    runs(driver, VERSION)
    assert driver.api.get(BACKUPS)["status"]["phase"] == "Bound"


def test_rollback(driver: Driver) -> None:
    helm(4, "rollback", "1", *WAIT)
    runs(driver, images.OLD_TAG)


def test_uninstall_keeps_the_backups(driver: Driver) -> None:
    uninstall(driver, 4, "--keep-history")
    assert driver.api.delete(BACKUPS)
    driver.until(lambda: driver.api.get(BACKUPS) is None, "their PVC is gone, so that the next one is Pending")


def test_as_a_dependency_on_tainted_nodes_with_the_kept_data(driver: Driver, charts: Path) -> None:
    host.run("kubectl", "label", "nodes", "--all", "pool=store")
    host.run("kubectl", "taint", "nodes", "--all", "pool:NoSchedule")
    helm(3, "install", charts / "parent", "--replace", *WAIT)
    host.run("kubectl", "taint", "nodes", "--all", "pool-")
    runs(driver, VERSION)
    assert driver.api.get(BACKUPS)["status"]["phase"] == "Bound"
    driver.make({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "web", "namespace": APP}})
    driver.until(lambda: injected(driver), "the API server reaches the webhook")
    driver.make(workload("Deployment", "web", WAITS))
    driver.arrives(web := driver.app_pod("web"), "db", "kept")
    assert driver.api.get(f"/api/v1/namespaces/{APP}/pods/{web}")["spec"]["imagePullSecrets"] == [{"name": "registry"}]
    checks = json.loads(driver.safe("doctor", "--json", account=""))["checks"]
    assert [each["level"] for each in checks if each["check"] == "install"] == ["ok"]


def test_server_side_apply_shows_no_drift(driver: Driver, charts: Path) -> None:
    text, before = helm(4, "template", charts / "parent"), uids(driver)
    host.run("kubectl", "apply", *ARGO, stdin=text)
    driver.api.delete(HOOKS)

    def restored() -> bool:
        managers = (driver.api.get(HOOKS) or {"metadata": {}})["metadata"].get("managedFields", ())
        return "raftsafe" in [each["manager"] for each in managers]

    driver.until(restored, "safe-control has recreated the webhook configuration")
    host.run("kubectl", "diff", *ARGO, stdin=text)
    assert uids(driver) == before


def test_uninstall_leaves_no_webhook(driver: Driver) -> None:
    uninstall(driver, 3)
