"""Common failures in a cluster: `safe doctor` names the cause first, and the store recovers. Runs after test_life.py."""

import contextlib
import json
from typing import Any

import pytest
import yaml

from raftsafe.install.installation import CONTROL_SELECTOR
from raftsafe.kube import pod_status
from raftsafe.kube.errors import ForbiddenError

from .documents import APP, STORE, installation, is_ready
from .driver import OTHER, PODS, REASON, SET, Driver, said
from .steps import delete, injected, needs, rotates, uids

pytestmark = pytest.mark.skipif(bool(REASON), reason=REASON or "a cluster is there")
CONTROL = f"/apis/apps/v1/namespaces/{STORE}/deployments/safe-control"
IDENTITY = f"/api/v1/namespaces/{STORE}/secrets/raftsafe-identity"
KEY_GONE = "the Secret raftsafe-identity with the root key is missing"
EMPTY = "import shutil; shutil.rmtree('/var/lib/raftsafe/node', ignore_errors=True)"


def noticed(driver: Driver, cause: str) -> None:
    """By the doctor, as the first thing that it says."""
    found = driver.until(
        lambda: cause in (line := driver.trouble().get("what", "")) and line, f"the doctor says: {cause}"
    )
    said(f"the doctor: {found}")


def healed(driver: Driver) -> None:
    """Nothing is wrong, and what is written arrives."""
    driver.until(lambda: not driver.trouble(), "the doctor finds nothing", lambda: driver.trouble().get("what", ""))
    rotates(driver, "after a trouble")


def stopped(driver: Driver) -> None:
    """No node runs."""
    driver.api.patch(SET, {"spec": {"replicas": 0}})
    driver.until(lambda: not driver.pods(), "all nodes are gone")


def test_volumes_are_emptied_under_running_nodes(driver: Driver) -> None:
    needs(driver, 3)
    driver.put("before", "written before")
    for name in ("safe-0", "safe-1"):
        driver.execute(STORE, name, "node", "python3", "-c", EMPTY)
    noticed(driver, "files were deleted from the volume of safe-0, safe-1")
    driver.put("after", "written after")
    delete(driver, *driver.pods(), grace=0)
    for name in ("before", "after"):
        assert json.loads(driver.safe("get", f"{APP}/{name}", "--json", "--timeout", "120"))["version"] == 1
        driver.arrives(driver.app_pod("web"), name, f"written {name}")
    healed(driver)


def test_the_key_is_deleted_while_nodes_run(driver: Driver) -> None:
    """Once more without the nodes' right to put it back: otherwise it is there before anybody can look."""
    key = driver.api.get(IDENTITY)["data"]

    def back() -> bool:
        return bool((driver.api.get(IDENTITY) or {}).get("data") == key)

    driver.api.delete(IDENTITY)
    driver.until(back, "the key is back")
    role = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{STORE}/roles/safe-node"
    rules = driver.api.get(role)["rules"]
    driver.api.patch(role, {"rules": []})
    driver.api.delete(IDENTITY)
    noticed(driver, KEY_GONE)
    driver.api.patch(role, {"rules": rules})
    driver.until(back, "the key is back")
    healed(driver)


def test_a_wrong_image_is_corrected_by_applying_again(driver: Driver) -> None:
    """Of all nodes: the first corrected one has no quorum until the others are made anew, too."""
    needs(driver, 3)
    stopped(driver)
    (nodes,) = (each for each in installation(*driver.storage.options) if each["kind"] == "StatefulSet")
    pod = nodes["spec"]["template"]["spec"]
    for container in (*pod["initContainers"], *pod["containers"]):
        container["image"] = "localhost/raftsafe/nodd:0.12.0"
    driver.apply(nodes)
    noticed(driver, "localhost/raftsafe/nodd:0.12.0")
    driver.install(installation(*driver.storage.options))
    driver.wait_ready(3)
    healed(driver)


def test_an_update_waits_for_a_broken_member_and_then_repairs_it(driver: Driver) -> None:
    """It waits without safe-control, which later updates the broken pod first."""
    needs(driver, 3)
    before = uids(driver)
    driver.api.patch(CONTROL, {"spec": {"replicas": 0}})
    driver.until(lambda: not list(driver.api.items(PODS, labelSelector=CONTROL_SELECTOR)), "safe-control is gone")
    broken = driver.pods()["safe-0"]["spec"]["containers"]
    broken[0]["image"] = "localhost/raftsafe/nodd:0.12.0"
    driver.api.patch(f"{PODS}/safe-0", {"spec": {"containers": broken}})
    driver.until(lambda: not is_ready(driver.pods()["safe-0"]), "safe-0 is not ready")

    driver.api.patch(SET, {"spec": {"template": {"metadata": {"annotations": {"raftsafe.io/e2e": min(before)}}}}})
    checks = json.loads(driver.safe("doctor", "--json", code=1))["checks"]
    assert any(each["check"] == "updates" and "safe-0 is not ready" in each["what"] for each in checks)
    rotates(driver, "while the update waits")
    assert uids(driver) == before

    def updated() -> bool:
        pods = driver.pods().values()
        assert sum(map(pod_status.is_serving, pods)) >= 2, "the update took the quorum"
        return driver.ready(3, before)

    driver.api.patch(CONTROL, {"spec": {"replicas": 2}})
    owner = driver.api.get(SET)
    driver.until(
        lambda: any("quorum: safe-0 is not ready" in each for each in driver.events(owner)), "an Event says why"
    )
    driver.until(updated, "all pods are updated", seconds=600)
    healed(driver)


def test_an_update_waits_for_safe_control_and_then_continues(driver: Driver) -> None:
    needs(driver, 3)
    before = uids(driver)
    driver.api.patch(CONTROL, {"spec": {"replicas": 0}})
    driver.until(lambda: not list(driver.api.items(PODS, labelSelector=CONTROL_SELECTOR)), "safe-control is gone")
    driver.api.patch(SET, {"spec": {"template": {"metadata": {"annotations": {"raftsafe.io/e2e": min(before)}}}}})

    def explained() -> bool:
        checks = json.loads(driver.safe("doctor", "--json", code=1))["checks"]
        return any(each["check"] == "updates" and "has no ready replica" in each["what"] for each in checks)

    driver.until(explained, "the doctor says why")
    rotates(driver, "while the update waits for safe-control")
    assert uids(driver) == before and all(map(pod_status.is_serving, driver.pods().values()))
    driver.api.patch(CONTROL, {"spec": {"replicas": 2}})
    driver.wait_ready(3, before)
    healed(driver)


def test_pods_are_held_in_their_init_container(driver: Driver) -> None:
    """No node runs that has the key, and none makes another one over the data of the first."""
    needs(driver, 3)
    key = driver.api.get(IDENTITY)
    stopped(driver)
    driver.api.delete(IDENTITY)
    driver.api.patch(SET, {"spec": {"replicas": 3}})
    driver.until(lambda: any("hint: " in str(each.get("status")) for each in driver.pods().values()), "a pod is held")
    noticed(driver, KEY_GONE)
    metadata = {"name": key["metadata"]["name"], "labels": key["metadata"].get("labels") or {}}
    driver.api.create(IDENTITY.rpartition("/")[0], {"metadata": metadata, "data": key["data"]})
    driver.wait_ready(3)
    healed(driver)


def test_no_machine_takes_the_webhook(driver: Driver) -> None:
    driver.api.patch(CONTROL, {"spec": {"replicas": 0}})
    driver.until(lambda: not driver.api.get(CONTROL)["status"].get("replicas"), "the webhook is gone")
    template: dict[str, Any] = {"spec": {"nodeSelector": {"raftsafe.io/e2e": "nowhere"}}}
    driver.api.patch(CONTROL, {"spec": {"replicas": 2, "template": template}})
    noticed(driver, "Unschedulable")
    driver.api.patch(CONTROL, {"spec": {"template": {"spec": {"nodeSelector": None}}}})
    healed(driver)
    assert injected(driver)


def test_a_second_installation_leaves_the_first_alone(driver: Driver) -> None:
    """Coming and going. What both share stays."""
    web = driver.app_pod("web")
    sealed = driver.make(yaml.safe_load(driver.safe("seal", f"{APP}/kept", "--for", f"{APP}/web", stdin=b"kept")))
    driver.arrives(web, "kept", "kept")
    second = installation("--ephemeral", "--namespace", OTHER)
    driver.install(second)
    sets = [each for each in second if each["kind"] in ("StatefulSet", "Deployment")]

    def ready() -> bool:
        found = [(driver.find(each) or {}).get("status") or {} for each in sets]
        return [each.get("readyReplicas") for each in found] == [each["spec"]["replicas"] for each in sets]

    driver.until(ready, "the second store is ready")
    healed(driver)
    assert injected(driver)
    for each in second:
        shared = each["kind"] == "CustomResourceDefinition"
        with pytest.raises(ForbiddenError) if shared else contextlib.nullcontext():
            driver.remove(each)
    driver.until(lambda: not any(driver.find(each) for each in second[:-1]), "the second store is gone")
    healed(driver)
    assert injected(driver)
    assert driver.find(sealed) is not None
    driver.arrives(web, "kept", "kept")
    driver.remove(sealed)
