"""Turns on a KMS while a store is being written, and injects KMS failures: `tox run -e e2e -- --only kms`.

It needs the lab, to search etcd and the volumes. Vault runs in the lab's hub, and the plugin in the node's image.
"""

import base64
import contextlib
import itertools
import json
import os
import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import yaml

from raftsafe.install.installation import CONTROL_SELECTOR
from raftsafe.node.crypto import rings

from ..fakes.folders import contents
from ..lab.kms import plugin
from ..lab.kms import vault as vaults
from ..lab.kms.search import keys_in
from ..lab.lab import Lab
from ..lab.network import V4
from .documents import APP, IMAGES, STORE, installation, is_ready, workload
from .driver import PODS, SET, Driver, said
from .steps import WAITS, begins, delete, rotates, uids

pytestmark = [
    pytest.mark.skipif(not os.environ.get("RAFTSAFE_LAB"), reason="it needs the lab"),
    pytest.mark.skipif(not vaults.PROGRAM, reason=vaults.MISSING),
]
SECRET = f"/api/v1/namespaces/{STORE}/secrets/raftsafe-identity"
RUNBOOK = Path(__file__).parents[2] / "docs" / "recovery.md"
ALL_OF_ETCD = """
import urllib.request as r
print(r.build_opener(r.ProxyHandler({})).open("http://127.0.0.1:2379/v3/kv/range", b'{"key":"AA==","range_end":"AA=="}').read().decode())"""


def manifests(driver: Driver, *options: str):
    documents = installation(*driver.storage.options, *options)
    (nodes,) = (each for each in documents if each["kind"] == "StatefulSet")
    nodes["spec"]["template"]["spec"]["containers"][0]["env"].append({"name": "SAFE_RETIRE_AFTER", "value": "0"})
    return documents


def plugin_file(lab: Lab, vault: vaults.Vault, folder: Path) -> str:
    port = urlsplit(vault.env["VAULT_ADDR"]).port
    lab.kubectl("-n", STORE, "create", "configmap", "plugin", f"--from-file={plugin.__file__}")
    lab.kubectl(
        "-n", STORE, "create", "secret", "generic", "vault", f"--from-literal=VAULT_TOKEN={vault.env['VAULT_TOKEN']}"
    )
    spec = {
        "image": IMAGES["node"],
        "command": ["python3", "/plugin/plugin.py", "/run/kms/kms.sock", vaults.KEY],
        "env": [{"name": "VAULT_ADDR", "value": f"http://{V4.hub}:{port}"}],
        "envFrom": [{"secretRef": {"name": "vault"}}],
        "volumeMounts": [{"name": "plugin", "mountPath": "/plugin"}],
        "volumes": [{"name": "plugin", "configMap": {"name": "plugin"}}],
        "egressPorts": [port],
    }
    (folder / "kms.yaml").write_text(yaml.safe_dump(spec))
    return str(folder / "kms.yaml")


def keys_found(driver: Driver, lab: Lab) -> set[str]:
    """Of those that a node has in memory, in etcd's live data and on the volumes."""
    identity = lab.empty_dir(driver.pods()["safe-0"], "run") / "identity"
    places = [
        base64.b64decode(each.get("value", ""))
        for each in json.loads(lab.hub.run(sys.executable, "-c", ALL_OF_ETCD))["kvs"]
    ]
    files = [contents(lab.volume(STORE, f"data-{name}").path / "node") for name in driver.pods()]
    assert len(places) > 100 and len(files) >= 3 and all(files)
    places += [data for each in files for data in each.values()]
    found = keys_in(places, contents(identity))
    said(f"keys in etcd and on the volumes: {', '.join(sorted(found)) or 'none'}")
    return found


@contextlib.contextmanager
def under_writes(driver: Driver):
    """No write may fail, and none may be lost."""
    stop = threading.Event()

    def write() -> int:
        for count in itertools.count(1):
            driver.put("counter", str(count))
            if stop.wait(3):
                return count

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            stop.set()
    said(f"{writer.result()} writes")
    assert json.loads(driver.safe("get", f"{APP}/counter", "--json"))["version"] == writer.result()
    driver.arrives(driver.app_pod("web"), "counter", str(writer.result()))


def kms_key(driver: Driver) -> str:
    ((name, text),) = driver.api.get(SECRET)["data"].items()
    assert name == "kms.json"
    return json.loads(base64.b64decode(text))["key"]["key_id"]


def waits_for_the_kms(driver: Driver, name: str) -> None:
    def says_why() -> bool:
        return "waiting for the KMS" in driver.api.text(f"{PODS}/{name}/log", container="identity")

    def started() -> bool:
        statuses = (driver.pods().get(name, {}).get("status") or {}).get("initContainerStatuses") or ()
        return any(each["name"] == "identity" and "running" in each["state"] for each in statuses)

    driver.until(lambda: started() and says_why(), f"{name} says that it waits for the KMS")


def turn_on_and_rotate(driver: Driver, file: str) -> None:
    before = uids(driver)
    driver.install(manifests(driver, "--kms", file))
    driver.wait_ready(3, before)
    said(told := driver.safe("keys", "kms", "on", "--timeout", "60"))
    steps = [each.split() for each in re.findall(r"^ +safe .*\b(keys \w+ \S+)$", told, re.M)]
    assert len(steps) == 9
    for step in steps:
        driver.until(lambda step=step: driver._safe(*step)[0] == 0, " ".join(step))


def stop_the_kms(driver: Driver, vault: vaults.Vault) -> None:
    with vault.stopped():
        driver.until(lambda: "the KMS is failing" in driver.trouble().get("what", ""), "doctor names the KMS first")
        before = driver.pods()
        driver.api.patch(SET, {"spec": {"template": {"metadata": {"annotations": {"restarted": "once"}}}}})
        waits_for_the_kms(driver, "safe-2")
        rotates(driver, "while the KMS is down")
        for name in ("safe-0", "safe-1"):
            pod = driver.pods()[name]
            assert is_ready(pod) and pod["metadata"]["uid"] == before[name]["metadata"]["uid"]
    driver.until(lambda: is_ready(driver.pods()["safe-2"]), "safe-2 starts by itself")


def crash_the_plugins(driver: Driver, lab: Lab) -> None:
    """No pod is ready any more, and a new safe-control still writes."""
    for name, pod in driver.pods().items():
        socket = lab.empty_dir(pod, "kms-socket") / "kms.sock"
        socket.unlink()
        socket.mkdir()  # so that it cannot start again
        driver.execute(STORE, name, "kms", "sh", "-c", "kill 1")
    lab.kubectl("-n", STORE, "delete", "pod", "-l", CONTROL_SELECTOR)
    driver.until(lambda: not any(map(is_ready, driver.pods().values())), "no pod is ready")
    driver.make(yaml.safe_load(driver.safe("seal", f"{APP}/git", "--for", f"{APP}/web", stdin=b"sealed")))
    driver.arrives(driver.app_pod("web"), "git", "sealed")


def destroy_the_key_and_restore(driver: Driver, vault: vaults.Vault, folder: Path) -> None:
    driver.typed(f"cd {folder}; safe backup keygen recovery.key && safe backup save newest.backup")
    vault.destroy()
    before = uids(driver)
    for name in driver.pods():
        driver.api.delete(f"{PODS}/{name}")
    driver.until(lambda: not before & uids(driver), "no node runs")
    waits_for_the_kms(driver, "safe-0")
    vault.create()
    block = re.findall(r"^```sh\n(.*?)^```", RUNBOOK.read_text().partition("## The KMS key")[2], re.M | re.S)[1]
    driver.typed(f"set -e; cd {folder}\n{block.replace('~/', './')}")


def test_kms(driver: Driver, tmp_path: Path) -> None:
    lab = Lab()
    begins(driver, manifests(driver))
    driver.put("db", "first")
    driver.make(workload("Deployment", "web", WAITS))
    assert keys_found(driver, lab) == set(rings.KINDS)
    hub = urlsplit(yaml.safe_load(Path(os.environ["KUBECONFIG"]).read_text())["clusters"][0]["cluster"]["server"])
    with vaults.running(tmp_path, f"{lab.hub.proc}/ns/net", hub.hostname) as vault:
        with under_writes(driver):
            turn_on_and_rotate(driver, plugin_file(lab, vault, tmp_path))
        assert keys_found(driver, lab) == set() and kms_key(driver) == "raftsafe/v1"

        stop_the_kms(driver, vault)
        new = vault.rotate()
        driver.until(lambda: kms_key(driver) == new, "the identity is encrypted with the new KMS key")
        vault.disable_old_versions()
        driver.until(lambda: len(driver.pods()) == 3, "three pods exist")
        delete(driver, *driver.pods())
        rotates(driver, "after all pods restarted")

        crash_the_plugins(driver, lab)
        destroy_the_key_and_restore(driver, vault, tmp_path)
        assert driver.safe("get", f"{APP}/db", "--reveal", account="") == "after all pods restarted"
        assert keys_found(driver, lab) == set() and kms_key(driver) == "raftsafe/v1"
        driver.make(workload("Deployment", "batch", WAITS))
        driver.arrives(driver.app_pod("batch"), "db", "after all pods restarted")
