"""provisioner.py MACHINE [--mount-only]: provisions the lab's storage class on one machine. `boot` starts it.

A volume is an ext4 file system in a sparse file of the PVC's size. As with any local storage, a machine that is off or
disconnected neither creates volumes nor removes released ones.
"""

import http.client
import json
import re
import ssl
import subprocess
import sys
import time
import traceback
from pathlib import Path
from typing import Any, Final

VOLUMES: Final = Path("/var/lib/volumes")
SELECTED: Final = "volume.kubernetes.io/selected-node"
MACHINE: Final = "raftsafe.io/lab-machine"
UNITS: Final = {"": 1, "k": 10**3, "M": 10**6, "G": 10**9, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30, "Ti": 1 << 40}


def mount(disk: Path) -> None:
    folder = disk.with_suffix("")
    folder.mkdir(exist_ok=True)
    if not folder.is_mount():
        subprocess.run(["mount", "-o", "loop,noinit_itable", disk, folder], check=True)


def make(name: str, size: str) -> None:
    disk = VOLUMES / f"{name}.disk"
    if not disk.exists():
        number, unit = re.fullmatch(r"(\d+)(\D*)", size).groups()
        unfinished = disk.with_suffix(".new")
        with unfinished.open("wb") as file:
            file.truncate(int(number) * UNITS[unit])
        lazily = "lazy_itable_init=1,lazy_journal_init=1"
        subprocess.run(["mkfs.ext4", "-q", "-b", "4096", "-m", "0", "-E", lazily, unfinished], check=True)
        unfinished.rename(disk)
    mount(disk)


def remove(name: str) -> None:
    if (VOLUMES / name).is_mount():
        subprocess.run(["umount", "--lazy", VOLUMES / name], check=True)
    if (VOLUMES / name).exists():
        (VOLUMES / name).rmdir()
    (VOLUMES / f"{name}.disk").unlink(missing_ok=True)


def volume(name: str, claim: dict[str, Any], machine: str) -> dict[str, Any]:
    here = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]}]}
    spec = {
        "capacity": claim["spec"]["resources"]["requests"],
        "accessModes": claim["spec"]["accessModes"],
        "storageClassName": claim["spec"]["storageClassName"],
        "persistentVolumeReclaimPolicy": "Delete",
        "local": {"path": str(VOLUMES / name)},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}},
        "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
    }
    annotations = {"pv.kubernetes.io/provisioned-by": "raftsafe.io/lab"}
    metadata = {"name": name, "labels": {MACHINE: machine}, "annotations": annotations}
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}


def api_connection() -> http.client.HTTPSConnection:
    """As the cluster's admin, for a process on a machine."""
    context = ssl.create_default_context(cafile="ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain("admin.crt", "admin.key")
    server = json.loads(Path("proxy.conf").read_text())["clusters"][0]["cluster"]["server"]
    return http.client.HTTPSConnection(server.removeprefix("https://"), context=context, timeout=10)


def serve(machine: str) -> None:
    connection = api_connection()

    def api(method: str, path: str, body: Any = None) -> Any:
        connection.request(method, f"/api/v1/{path}", body and json.dumps(body), {"Content-Type": "application/json"})
        return json.load(connection.getresponse())

    while True:
        try:
            for claim in api("GET", "persistentvolumeclaims")["items"]:
                selected = claim["metadata"].get("annotations", {}).get(SELECTED) == machine
                if selected and not claim["spec"].get("volumeName") and claim["spec"]["storageClassName"] == "local":
                    name = f"pvc-{claim['metadata']['uid']}"
                    make(name, claim["spec"]["resources"]["requests"]["storage"])
                    api("POST", "persistentvolumes", volume(name, claim, machine))
            for each in api("GET", f"persistentvolumes?labelSelector={MACHINE}%3D{machine}")["items"]:
                if (each["status"]["phase"], each["spec"]["persistentVolumeReclaimPolicy"]) == ("Released", "Delete"):
                    remove(each["metadata"]["name"])
                    api("DELETE", f"persistentvolumes/{each['metadata']['name']}")
        except Exception:
            traceback.print_exc(limit=1)
            connection.close()
        time.sleep(1)


if __name__ == "__main__":
    for found in VOLUMES.glob("*.disk"):
        mount(found)
    if "--mount-only" not in sys.argv:
        serve(sys.argv[1])
