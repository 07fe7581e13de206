"""Upgrades a store of the last release as the changelog says, rolls it back, and upgrades it again as the manual says.

It does so with kubectl, and with Helm.

The store has default options and backups. Its users are a moved Helm release under continuous requests, an application
that watches a file, and SafeSecrets. This file replaces test_life.py if RAFTSAFE_UPGRADE_FROM names the `safe` of that
release. It needs the lab, with that release's images. Each test depends on the previous one.
"""

import json
import shlex
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftsafe.model.levels import Level

from ..lab import images
from ..lab.host import LabError
from ..lab.lab import Lab
from .applications.load import REQUEST_PAUSE_SECONDS, repeating
from .charts import manifests, report
from .charts.guide import Release
from .charts.guide_chart import BACKUP_HOOK, Chart
from .charts.namespace import Namespace
from .documents import APP, IMAGES, LAB, SAFE, STORE, Document, is_ready, workload
from .driver import PATIENCE, PODS, REASON, Driver, said
from .healing.store import Store
from .installers import GUIDE, NEWEST_CHANGES, OLD, SCHEDULE, Helm, Installer, Kubectl, block
from .steps import WAITS, becomes_usable, uids, uninstalls_completely

pytestmark = pytest.mark.skipif(bool(REASON), reason=REASON or "a cluster is there")
OLD_HOOK = ["/.raftsafe/variables/..safe-env", "--exec", "/.raftsafe", report.PROGRAM, "hook"]
"""The manual of 0.11.0 has users put the launcher in front of a backup hook."""
WITH_OLD_SAFE = f'safe() {{ {shlex.join(OLD)} "$@"; }}\n'
"""Makes the shell commands that follow it use the `safe` of the last release."""
FOREIGN = f"{LAB}/ca"
"""Another team's secret, which the Deployment `batch` reads without naming it."""
WATCHES = """
import pathlib, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
last = 0
while True:
    try:
        now = int(pathlib.Path("/run/secrets/raftsafe/db").read_text())
        if now < last:
            print(f"{now} after {last}", flush=True)
        last = now
    except (OSError, ValueError) as error:
        print(f"after {last}: {error}", flush=True)
    time.sleep(0.02)
"""
"""Prints whenever the file is missing, torn or older than before. Its values are numbers that rise."""


def image(pod: Document, container: str) -> str:
    containers = (*(pod["spec"].get("initContainers") or ()), *pod["spec"]["containers"])
    return str(next(each["image"] for each in containers if each["name"] == container))


def app(driver: Driver, name: str = "web") -> Document:
    found: Document = driver.api.get(f"/api/v1/namespaces/{APP}/pods/{driver.app_pod(name)}")
    return found


def next_pod(driver: Driver, name: str) -> Document:
    """Delete the pod of a Deployment, and return the one that replaces it."""
    old = driver.app_pod(name)
    driver.api.delete(f"/api/v1/namespaces/{APP}/pods/{old}")
    driver.until(lambda: driver.app_pod(name) != old, "another pod is in its place")
    return app(driver, name)


def rotates(driver: Driver, number: int) -> float:
    """Seconds until a write is acknowledged. Then its value arrives in the application's file."""
    began = time.monotonic()
    driver.safe("put", f"{APP}/db", "--for", f"{APP}/*", "--timeout", "20", stdin=b"%d" % number)
    seconds = time.monotonic() - began
    driver.arrives(driver.app_pod("web"), "db", str(number))
    return seconds


def replaces_nodes(driver: Driver, change: Callable[[], None], number: int) -> int:
    """Change the store, and write the values after `number` until all its pods are replaced. Return the last value."""
    old_nodes, first = uids(driver), number
    change()
    began, slowest = time.monotonic(), 0.0
    while uids(driver) & old_nodes:
        number += 1
        slowest = max(slowest, rotates(driver, number))
        there = [each for each in driver.pods().values() if is_ready(each)]
        assert len(there) >= 2, f"only {len(there)} nodes are ready"
    driver.wait_ready(3, old_nodes)
    driver.typed(f"kubectl -n {STORE} rollout status deployment/safe-control")
    said(f"{number - first} writes in {time.monotonic() - began:.0f} s, none failed, the slowest took {slowest:.1f} s")
    return number


def node_images(driver: Driver) -> set[str]:
    return {image(each, "node") for each in driver.pods().values()}


def backs_up(installer: Installer, job: str) -> Document:
    """Run the scheduled backup, and return its Job."""
    installer.shell(f"kubectl -n {STORE} create job {job} --from=cronjob/safe-backup")
    installer.shell(f"kubectl -n {STORE} wait --for=condition=complete job/{job} --timeout={PATIENCE:g}s")
    return dict(installer.lab.get("-n", STORE, "job", job))


def backup_files(lab: Lab) -> set[Path]:
    return set(lab.volume(STORE, "safe-backup").path.glob("*.backup"))


def upgrade_warnings(driver: Driver) -> list[str]:
    checks = json.loads(driver.safe("doctor", "--json", account=""))["checks"]
    return [each["what"] for each in checks if each["check"] == "upgrade" and each["level"] != "ok"]


def declared_values(driver: Driver) -> dict[str, str]:
    return {name: driver.safe("get", f"{APP}/{name}", "--reveal", account="") for name in ("used", "adopted", "key")}


@pytest.fixture(scope="module", params=[Kubectl, Helm], ids=["kubectl", "helm"], autouse=True)
def installer(request: pytest.FixtureRequest, driver: Driver, tmp_path_factory: pytest.TempPathFactory) -> Installer:
    """A store of the last release."""
    if driver.api.get(f"/api/v1/namespaces/{APP}") is None:  # the other installer's last test has deleted it
        assert driver.begin() == []
    installer: Installer = request.param(Lab(), tmp_path_factory.mktemp("installer"))
    installer.install_old()
    driver.program = OLD
    becomes_usable(driver)
    return installer


@pytest.fixture(scope="module")
def before(installer: Installer) -> dict[str, Any]:
    """What a later test has to know of an earlier one."""
    return {}


@pytest.fixture(scope="module")
def service_network(installer: Installer) -> Iterator[None]:
    """Runs the tests in a machine's network, from which Services can be reached."""
    with installer.lab.machines[0].inside.visiting_network():
        yield


@pytest.fixture(scope="module")
def release(installer: Installer, service_network: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Release]:
    """A Helm release that the old `safe` has moved to the store, and whose Secret is deleted."""
    lab, folder = installer.lab, tmp_path_factory.mktemp("release")
    report.load_images(lab)
    release = Release(Namespace(Store(lab), "upgrade", PATIENCE), Chart("RollingUpdate"), folder)
    release.install()
    release.set_values(existingSecret="db")
    release.shell(WITH_OLD_SAFE + release.page.prepare)
    values = yaml.safe_load((folder / "raftsafe.yaml").read_text())
    values["podAnnotations"][BACKUP_HOOK] = json.dumps(OLD_HOOK)
    (folder / "raftsafe.yaml").write_text(yaml.safe_dump(values))
    release.shell(release.page.upgrade)
    release.require_one_rollout(injected=True)
    release.shell(release.page.delete)
    yield release
    lab.kubectl("delete", "namespace", release.namespace.name, "--ignore-not-found")


@pytest.fixture(scope="module")
def failures(release: Release) -> Iterator[list[str]]:
    """The release's failed requests. The requests go on until the installer's last test has ended."""
    found: list[str] = []

    def request() -> None:
        try:
            release.request()
        except (OSError, LabError) as error:
            found.append(f"{time.strftime('%H:%M:%S')} {error}")

    with repeating(request, REQUEST_PAUSE_SECONDS):
        yield found


def test_the_last_release_is_used(driver: Driver, installer: Installer, before: dict[str, Any]) -> None:
    driver.safe("put", f"{APP}/db", "--for", f"{APP}/*", stdin=b"1")
    driver.safe("put", FOREIGN, "--for", f"{APP}/batch", stdin=b"foreign")
    driver.make(workload("Deployment", "web", ["python3", "-c", WATCHES]))
    driver.make(workload("Deployment", "batch", WAITS))
    rotates(driver, 2)
    before["web"], before["number"] = app(driver), 2
    assert image(before["web"], "raftsafe-sidecar") != IMAGES["sidecar"]

    installer.shell(shlex.join([*OLD, "backup", "keygen", "recovery.key"]))
    backs_up(installer, "before")
    before["backups"] = backup_files(installer.lab)
    assert before["backups"]


def test_the_last_release_stores_safesecrets_with_delete(driver: Driver, before: dict[str, Any]) -> None:
    """A workload uses the first secret, the second is older than its SafeSecret, and the third is generated."""
    driver.safe("put", f"{APP}/adopted", stdin=b"older")
    texts = (
        driver.safe("seal", f"{APP}/used", "--for", f"{APP}/web", stdin=b"sealed before"),
        driver.safe("seal", f"{APP}/adopted", stdin=b"older"),
        driver.safe("seal", f"{APP}/key", "--generate", "value=base64:32", "--rotate-every", "never"),
    )
    before["safesecrets"] = [yaml.safe_load(text) for text in texts]
    for each in before["safesecrets"]:
        each["spec"]["deletionPolicy"] = "Delete"  # the default of 0.11.0, but not of a later commit
        driver.make(each)
    driver.typed(f"kubectl -n {APP} wait safesecrets --all --for=condition=Ready --timeout={PATIENCE:g}s")
    before["values"] = declared_values(driver)


@pytest.mark.usefixtures("failures")
def test_the_check_before_the_upgrade_names_only_the_workload_that_would_lose_a_file(
    driver: Driver, installer: Installer
) -> None:
    said(installer.shell(WITH_OLD_SAFE + block(NEWEST_CHANGES, "safe backup save")))
    assert len(list(installer.folder.glob("*.backup"))) == 1
    driver.program = SAFE
    said(installer.shell(block(NEWEST_CHANGES, "safe sidecars")))
    nodes = json.loads(driver.safe("status", "--json"))["nodes"]
    if nodes[0]["newest_level"] < Level.PLANS:  # a later commit has never delivered that file
        (warning,) = upgrade_warnings(driver)
        assert f"Deployment {APP}/batch" in warning and FOREIGN in warning
    remedy = {"spec": {"template": {"metadata": {"annotations": {"raftsafe.io/secrets": FOREIGN}}}}}
    driver.api.patch(f"/apis/apps/v1/namespaces/{APP}/deployments/batch", remedy)
    driver.typed(f"kubectl -n {APP} rollout status deployment/batch")
    assert upgrade_warnings(driver) == []


def test_nodes_are_replaced_one_at_a_time_while_it_is_written(
    driver: Driver, installer: Installer, before: dict[str, Any]
) -> None:
    before["number"] = replaces_nodes(driver, lambda: installer.upgrade(NEWEST_CHANGES), before["number"])
    assert node_images(driver) == {IMAGES["node"]}
    said(installer.shell(block(NEWEST_CHANGES, "safe doctor -f")))


def test_the_rollback_works_in_the_same_way(driver: Driver, installer: Installer, before: dict[str, Any]) -> None:
    before["number"] = replaces_nodes(driver, installer.roll_back, before["number"])
    assert node_images(driver) == {f"localhost/raftsafe/node:{images.OLD_TAG}"}


def test_the_upgrade_works_again_after_the_rollback(
    driver: Driver, installer: Installer, before: dict[str, Any]
) -> None:
    before["number"] = replaces_nodes(driver, lambda: installer.upgrade(GUIDE), before["number"])
    assert node_images(driver) == {IMAGES["node"]}
    said(installer.shell(block(GUIDE, "safe doctor -f")))


def test_the_old_sidecars_are_served_by_the_new_nodes(driver: Driver, before: dict[str, Any], release: Release) -> None:
    rotates(driver, before["number"] + 1)
    web = app(driver)
    assert web["metadata"]["uid"] == before["web"]["metadata"]["uid"]
    statuses = (*web["status"]["initContainerStatuses"], *web["status"]["containerStatuses"])
    assert {each["restartCount"] for each in statuses} == {0}
    log = driver.api.text(f"/api/v1/namespaces/{APP}/pods/{web['metadata']['name']}/log", container="app")
    assert log == "", "the application's file was missing, torn or older"
    release.require_healthy_pods(injected=True)


def test_the_backups_are_kept_and_go_on(installer: Installer, before: dict[str, Any]) -> None:
    assert installer.lab.get("-n", STORE, "cronjob", "safe-backup")["spec"]["schedule"] == SCHEDULE
    (container,) = backs_up(installer, "after")["spec"]["template"]["spec"]["containers"]
    assert container["image"] == IMAGES["node"]
    assert backup_files(installer.lab) > before["backups"]


def test_a_read_only_role_with_a_wildcard_reveals_no_value(driver: Driver) -> None:
    rules = [{"apiGroups": ["raftsafe.io"], "resources": ["*"], "verbs": ["get", "list", "watch"]}]
    role = manifests.named("Role", "read-only", "rbac.authorization.k8s.io/v1", rules=rules)
    role["metadata"]["namespace"] = APP
    driver.make(role)
    driver.typed(f"kubectl -n {APP} create rolebinding read-only --role read-only --serviceaccount {APP}:once")
    driver.until(lambda: driver.safe("get", f"{APP}/db", account=f"{APP}/once"), "the role reads the metadata")
    assert driver.safe("get", f"{APP}/db", "--reveal", account=f"{APP}/once", code=1) == ""


def test_new_pods_get_the_new_sidecar_and_their_secrets(
    driver: Driver, before: dict[str, Any], release: Release
) -> None:
    ours = driver.api.items(PODS, labelSelector="app.kubernetes.io/component in (node,control)")
    assert {each["spec"]["priority"] for each in ours if is_ready(each)} == {1_000_000_000}
    assert image(next_pod(driver, "web"), "raftsafe-sidecar") == IMAGES["sidecar"]
    rotates(driver, before["number"] + 2)
    assert driver.file(next_pod(driver, "batch")["metadata"]["name"], f"@{FOREIGN}") == "foreign"
    release.require_working_cron_job()


def test_the_release_is_restarted_for_a_new_password_and_upgraded(release: Release, failures: list[str]) -> None:
    release.change()
    release.upgrade()
    said(f"the release: {len(failures)} of {release.requests} requests failed")
    assert failures == []


def test_the_old_safesecrets_are_deleted_and_recreated_without_a_loss(driver: Driver, before: dict[str, Any]) -> None:
    """They also show that what the last release sealed stays valid."""
    driver.typed(f"kubectl -n {APP} delete safesecrets --all")
    assert declared_values(driver) == before["values"]
    for each in before["safesecrets"]:
        driver.make(each)
    driver.typed(f"kubectl -n {APP} wait safesecrets --all --for=condition=Ready --timeout={PATIENCE:g}s")
    assert declared_values(driver) == before["values"]
    assert driver.file(driver.app_pod("web"), "used") == "sealed before"


def test_the_doctor_finds_nothing_wrong(driver: Driver) -> None:
    said(driver.safe("status"))
    said(driver.safe("doctor"))


def test_uninstall_leaves_nothing(driver: Driver, installer: Installer, release: Release) -> None:
    installer.shell(f"kubectl delete safesecrets --all -A; kubectl delete namespace {release.namespace.name}")
    said(installer.shell(block(NEWEST_CHANGES, "kubectl delete validatingadmissionpolicy")))
    uninstalls_completely(driver, "--backup", SCHEDULE)
