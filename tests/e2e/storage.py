"""Chooses the volumes for a run's PVCs from what the cluster offers, and prepares their directories.

A cluster without a provisioner has manually created volumes: with or without a class, some already bound, and mostly
owned by root. A directory is emptied only if an earlier run of these tests used it, which MARK on its volume shows.
"""

import dataclasses
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final

Document = dict[str, Any]

MARK: Final = "raftsafe.io/e2e"
"""Label of all that a run makes, and of the volumes it uses."""
NODES: Final = 3
SIZE: Final = 1 << 30
"""Bytes asked for, unless volumes made by hand are smaller."""
BY_HAND: Final = "kubernetes.io/no-provisioner"
DEFAULT: Final = "storageclass.kubernetes.io/is-default-class"
_QUANTITY: Final = re.compile(r"(\d+)([KMGT]i|[kMGT]|)")
_UNIT: Final = {"": 1} | {
    name: base**power
    for power, letter in enumerate("KMGT", 1)
    for name, base in ((f"{letter}i", 1024), (letter.replace("K", "k"), 1000))
}


class UnfitError(Exception):
    """What was asked for cannot be had. The message says what to do."""


@dataclasses.dataclass(frozen=True)
class Storage:
    """`options`: for `safe install`. `room`: claims that can be bound, 0 for a store without volumes. `made`: the
    volumes, where they were made by hand. `told`: all that in a few words."""

    options: tuple[str, ...]
    room: float
    told: str
    made: tuple[Document, ...] = ()


def quantity(text: str) -> int:
    """Bytes of "5Gi", "10G" and the like; 0 for what is written in another way."""
    found = _QUANTITY.fullmatch(text)
    return int(found[1]) * _UNIT[found[2]] if found else 0


def free(volume: Document) -> bool:
    """Whether a claim for one pod's files could be bound to it."""
    spec, phase = volume["spec"], (volume.get("status") or {}).get("phase")
    fits = "ReadWriteOnce" in spec["accessModes"] and spec.get("volumeMode", "Filesystem") == "Filesystem"
    return phase == "Available" and not spec.get("claimRef") and fits


def choose(asked: str | None, most: int, classes: Iterable[Document], volumes: Iterable[Document]) -> Storage:
    """`asked`: the StorageClass, "" for volumes without one, None for what there is. `most`: use no more volumes than
    so many. Raises UnfitError."""
    if most < NODES:
        return Storage(("--ephemeral",), 0, f"none, as RAFTSAFE_VOLUMES is {most}")
    on_demand = {each["metadata"]["name"]: _default(each) for each in classes if each["provisioner"] != BY_HAND}
    made: dict[str, list[Document]] = {}
    for each in filter(free, volumes):
        made.setdefault(each["spec"].get("storageClassName") or "", []).append(each)

    def offered(name: str) -> Storage | None:
        by_hand = made.get(name, [])
        if len(by_hand) >= NODES:
            size = min(SIZE, *(quantity(each["spec"]["capacity"]["storage"]) or SIZE for each in by_hand))
            options = ("--storage-class", name, "--storage-size", f"{size >> 20}Mi")
            told = f"{len(by_hand)} made by hand, {f'of class {name}' if name else 'without a class'}"
            return Storage(options, min(most, len(by_hand)), told, tuple(by_hand))
        if name in on_demand:
            return Storage(("--storage-class", name, "--storage-size", "1Gi"), most, f"of class {name}, on demand")
        return None

    if asked is not None:
        if (found := offered(asked)) is not None:
            return found
        there = ", ".join(f"{len(each)} of {name or 'no class'}" for name, each in made.items()) or "none"
        raise UnfitError(
            f"RAFTSAFE_STORAGE_CLASS is {asked!r}, and a store needs {NODES} unbound volumes of it (ReadWriteOnce, "
            f"Filesystem); unbound are: {there}. Leave the variable out to use what there is"
        )
    # Those made by hand first: a default class may stand there without anybody who makes volumes of it.
    names = [name for name in sorted(made, key=lambda name: -len(made[name])) if len(made[name]) >= NODES]
    names += [name for name, default in on_demand.items() if default]
    none = Storage(
        ("--ephemeral",), 0, f"none: no default class makes them, and no {NODES} unbound ones are of a class"
    )
    return next(filter(None, map(offered, names)), none)


def _default(storage_class: Document) -> bool:
    return ((storage_class["metadata"].get("annotations") or {}).get(DEFAULT)) == "true"


def marked(volume: Document) -> bool:
    """Whether a run of these tests has used it."""
    return MARK in (volume["metadata"].get("labels") or {})


def folder_of(volume: Document) -> str:
    """On its machine; "" if there is none that we know how to look into (a device, a network)."""
    spec = volume["spec"]
    path = str((spec.get("hostPath") or spec.get("local") or {}).get("path") or "")
    return "" if path.startswith("/dev/") else path


KEEPER: Final = """
import os, shutil, sys
if sys.argv[1] == "empty":
    shutil.rmtree("/volume/node", ignore_errors=True)
os.chown("/volume", 65532, 65532)
print("data" if os.path.exists("/volume/node") else "ready")
"""
"""Gives the folder to the nodes' user, which the kubelet does for other kinds of volumes and not for hostPath."""


def keeper(volume: Document, image: str, namespace: str) -> Document:
    """A pod that runs KEEPER as root on the volume's machine."""
    name = volume["metadata"]["name"]
    container = {
        "name": "app",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["python3", "-c", KEEPER, "empty" if marked(volume) else "keep"],
        "securityContext": {"runAsUser": 0, "runAsGroup": 0},
        "volumeMounts": [{"name": "volume", "mountPath": "/volume"}],
    }
    spec: Document = {
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 1,
        "containers": [container],
        "volumes": [{"name": "volume", "hostPath": {"path": folder_of(volume), "type": "DirectoryOrCreate"}}],
    }
    if required := (volume["spec"].get("nodeAffinity") or {}).get("required"):
        spec["affinity"] = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
    metadata = {"name": f"volume-{name}"[:63].rstrip("-."), "namespace": namespace}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def left_by_us(volumes: Iterable[Document], store: str) -> Iterator[Document]:
    """Let go by a claim of a run's store: Kubernetes does not bind them again. Failed: with the reclaim policy Delete,
    which nobody can carry out on a folder."""
    for each in volumes:
        over = (each.get("status") or {}).get("phase") in ("Released", "Failed")
        if over and marked(each) and (each["spec"].get("claimRef") or {}).get("namespace") == store:
            yield each
