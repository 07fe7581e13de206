"""The conditions in a cluster that prevent the replacement of a member."""

from collections.abc import Callable
from typing import Any

from raftsafe.install import installation

from .world import HOST, World, only, stamp

BOTH = ["data-safe-1", "safe-1"]


def is_replaced(world: World, machine: str = "m3") -> bool:
    labeled = any(installation.KEEP_CLEAR in pod["metadata"]["labels"] for pod in world.all("pods").values())
    stored = world.all("configmaps")[installation.REPLACEMENT]["data"]
    return world.machine("safe-1") == machine and "safe-1" in world.up() and not labeled and not stored


def spare(world: World, name: str, machine: str, size: str = "4Gi", **more: Any) -> None:
    spec = {"capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"], "storageClassName": "disks", **more}
    spec["nodeAffinity"] = {"required": only(HOST, machine)}
    world.add("persistentvolumes", name, spec=spec, status={"phase": "Available"})


def static(world: World, *volumes: tuple[Any, ...], mode: str = "WaitForFirstConsumer") -> None:
    world.storage |= {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": mode}
    for each in volumes:
        spare(world, *each)


def hog(world: World) -> None:
    world.add("pods", "hog", spec={"nodeName": "m3", "containers": [{"resources": {"requests": {"cpu": "1950m"}}}]})


def capacity(world: World, size: str) -> None:
    there = {"matchLabels": {HOST: "m3"}}
    world.add("csistoragecapacities", "c", storageClassName="disks", nodeTopology=there, capacity=size)


def driver(world: World) -> None:
    world.all("nodes")["m0"]["metadata"]["annotations"] = {"csi.volume.kubernetes.io/nodeid": '{"disks.example":"0"}'}


ELSEWHERE = [{"matchLabelExpressions": [{"key": HOST, "values": ["m0"]}]}]
OBSTACLES: list[tuple[Callable[[World], Any], str]] = [
    (lambda world: world.all("nodes").pop("m3"), "no Kubernetes node without a voter is available"),
    (lambda world: world.off("m3"), "no Kubernetes node without a voter is available"),
    (lambda world: world.cordon("m3"), "m3 is cordoned"),
    (lambda world: world.taint("m3", "gpu"), "m3 has the taint gpu"),
    (lambda world: world.template.update(nodeSelector={"pool": "safe"}), "m3 does not match"),
    (hog, "m3 has no room (cpu)"),
    (static, "no PersistentVolume of the StorageClass disks is available"),
    (lambda world: static(world, ("a", "m0"), ("b", "m3", "1Gi")), "no PersistentVolume"),
    (lambda world: static(world, ("a", "m3"), ("b", "m1"), mode="Immediate"), "may be bound to b"),
    (lambda world: world.all("storageclasses").clear(), "no PersistentVolume without a StorageClass"),
    (lambda world: world.storage.update(volumeBindingMode="Immediate"), "binds immediately"),
    (lambda world: world.storage.update(allowedTopologies=ELSEWHERE), "cannot provision"),
    (lambda world: capacity(world, "1Gi"), "cannot provision"),
    (driver, "cannot provision"),
    (lambda world: world.off("m2"), "no ready member reports a majority"),
    (lambda world: setattr(world, "commits", False), "did not commit a write without safe-1"),
    (lambda world: world.claim("safe-2")["metadata"].update(deletionTimestamp=stamp(world.now)), "only 1 of 3"),
    (lambda world: setattr(world, "size", 5), "being scaled"),
    (lambda world: world.dead.clear(), "the member is still connected"),  # only its kubelet has failed
]
