"""Upgrades an installation of the last release by applying this version's manifests, rolls it back, and upgrades it again.

It replaces test_life.py if RAFTSAFE_UPGRADE_FROM names the `safe` of that release. That release's images must be loaded
as localhost/raftsafe/NAME:old. Each test depends on the previous one.
"""

import json
import os
import shlex
import time
from typing import Any

import pytest
import yaml

from ..lab import images
from .documents import APP, IMAGES, SAFE, Document, folder, installation, is_ready, printed, workload
from .driver import PODS, REASON, Driver, said
from .steps import begins, uids, uninstalls_completely

pytestmark = pytest.mark.skipif(bool(REASON), reason=REASON or "a cluster is there")
OLD = tuple(shlex.split(os.environ.get("RAFTSAFE_UPGRADE_FROM", "")))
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


def app(driver: Driver) -> Document:
    found: Document = driver.api.get(f"/api/v1/namespaces/{APP}/pods/{driver.app_pod('web')}")
    return found


def rotates(driver: Driver, number: int) -> float:
    """Seconds until a write is acknowledged. Then its value arrives in the application's file."""
    began = time.monotonic()
    driver.safe("put", f"{APP}/db", "--for", f"{APP}/*", "--timeout", "20", stdin=b"%d" % number)
    seconds = time.monotonic() - began
    driver.arrives(driver.app_pod("web"), "db", str(number))
    return seconds


def old_installation(driver: Driver) -> list[Document]:
    return printed(OLD, *images.install_options(images.OLD_TAG), *driver.storage.options)


def replaces_nodes(driver: Driver, documents: list[Document], number: int) -> int:
    """Apply manifests, and write the values after `number` until all nodes are replaced. Return the last value."""
    old_nodes, first = uids(driver), number
    driver.install(documents)
    began, slowest = time.monotonic(), 0.0
    while uids(driver) & old_nodes:
        number += 1
        slowest = max(slowest, rotates(driver, number))
        there = [each for each in driver.pods().values() if is_ready(each)]
        assert len(there) >= 2, f"only {len(there)} nodes are ready"
    driver.wait_ready(3, old_nodes)
    said(f"{number - first} writes in {time.monotonic() - began:.0f} s, none failed, the slowest took {slowest:.1f} s")
    return number


def node_images(driver: Driver) -> set[str]:
    return {image(each, "node") for each in driver.pods().values()}


@pytest.fixture(scope="module")
def before() -> dict[str, Any]:
    """What a later test has to know of an earlier one."""
    return {}


def test_the_last_release_is_used(driver: Driver, before: dict[str, Any]) -> None:
    driver.program = OLD
    begins(driver, old_installation(driver))
    driver.safe("put", f"{APP}/db", "--for", f"{APP}/*", stdin=b"1")
    driver.make(workload("Deployment", "web", ["python3", "-c", WATCHES]))
    rotates(driver, 2)
    text = driver.safe("seal", f"{APP}/sealed", "--for", f"{APP}/web", stdin=b"sealed before")
    before["sealed"] = driver.make(yaml.safe_load(text))
    driver.arrives(driver.app_pod("web"), "sealed", "sealed before")
    before["web"], before["number"] = app(driver), 2
    assert image(before["web"], "raftsafe-sidecar") != IMAGES["sidecar"]


def test_nodes_are_replaced_one_at_a_time_while_it_is_written(driver: Driver, before: dict[str, Any]) -> None:
    driver.program = SAFE
    before["number"] = replaces_nodes(driver, installation(*driver.storage.options), before["number"])
    assert node_images(driver) == {IMAGES["node"]}


def test_the_rollback_works_in_the_same_way(driver: Driver, before: dict[str, Any]) -> None:
    before["number"] = replaces_nodes(driver, old_installation(driver), before["number"])
    assert node_images(driver) == {f"localhost/raftsafe/node:{images.OLD_TAG}"}


def test_the_upgrade_works_again_after_the_rollback(driver: Driver, before: dict[str, Any]) -> None:
    before["number"] = replaces_nodes(driver, installation(*driver.storage.options), before["number"])
    assert node_images(driver) == {IMAGES["node"]}


def test_the_old_sidecar_is_served_by_the_new_nodes(driver: Driver, before: dict[str, Any]) -> None:
    rotates(driver, before["number"] + 1)
    web = app(driver)
    assert web["metadata"]["uid"] == before["web"]["metadata"]["uid"]
    assert {each["restartCount"] for each in web["status"]["initContainerStatuses"]} == {0}
    log = driver.api.text(f"/api/v1/namespaces/{APP}/pods/{web['metadata']['name']}/log", container="app")
    assert log == "", "the application's file was missing, torn or older"


def test_a_new_pod_gets_the_new_sidecar(driver: Driver, before: dict[str, Any]) -> None:
    def replaced() -> bool:
        pods = driver.api.items(PODS, labelSelector="app.kubernetes.io/component=control")
        return [image(each, "control") for each in pods if is_ready(each)] == 2 * [IMAGES["control"]]

    driver.until(replaced, "safe-control is of this version")
    ours = driver.api.items(PODS, labelSelector="app.kubernetes.io/component in (node,control)")
    assert {each["spec"]["priority"] for each in ours if is_ready(each)} == {1_000_000_000}
    name = before["web"]["metadata"]["name"]
    driver.api.delete(f"/api/v1/namespaces/{APP}/pods/{name}")
    driver.until(lambda: driver.app_pod("web") != name, "another pod is in its place")
    assert image(app(driver), "raftsafe-sidecar") == IMAGES["sidecar"]
    rotates(driver, before["number"] + 2)


def test_what_the_last_release_sealed_stays_valid(driver: Driver, before: dict[str, Any]) -> None:
    """The controller opens it again after somebody has put another value: by itself if it has just begun."""

    def version() -> int:
        return int(json.loads(driver.safe("get", f"{APP}/sealed", "--json"))["version"])

    web, first = driver.app_pod("web"), version()
    driver.arrives(web, "sealed", "sealed before")
    driver.safe("put", f"{APP}/sealed", "--for", f"{APP}/web", stdin=b"by hand")
    path = f"{folder(before['sealed'])}/sealed"
    driver.api.patch(path, {"metadata": {"annotations": {"e2e": "look"}}})
    driver.until(lambda: version() == first + 2, "the sealed value is put again")
    driver.arrives(web, "sealed", "sealed before")


def test_the_doctor_finds_nothing_wrong(driver: Driver) -> None:
    said(driver.safe("status"))
    said(driver.safe("doctor"))


def test_uninstall_leaves_nothing(driver: Driver, before: dict[str, Any]) -> None:
    driver.remove(before["sealed"])
    driver.until(lambda: driver.find(before["sealed"]) is None, "the SafeSecret is gone")
    uninstalls_completely(driver)
