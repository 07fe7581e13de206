"""Keeps a pod's memory volumes out of Velero's file system backups. Pure.

Velero skips Secret volumes, but copies an emptyDir whatever its medium. It reads one of two annotations, depending on
whether the backup copies volumes by default, and splits them at commas without trimming spaces.

https://velero.io/docs/main/file-system-backup/

K8up and VolSync do not copy memory volumes, according to the source code of K8up and the manual of VolSync.
"""

from collections.abc import Iterator
from typing import Final

from raftsafe.control.injector import pods
from raftsafe.control.injector.patch import Operation
from raftsafe.control.injector.pods import REPLACED_VOLUME, VOLUME, Pod

_EXCLUDED: Final = "backup.velero.io/backup-volumes-excludes"
_INCLUDED: Final = "backup.velero.io/backup-volumes"


def operations(pod: Pod) -> list[Operation]:
    """Return the operations that opt the memory volumes out. They follow injection, which creates `annotations`."""
    volumes = _memory_volumes(pod)
    excluded = _listed(pod, _EXCLUDED)
    wanted = {
        _EXCLUDED: excluded + [name for name in volumes if name not in excluded],
        _INCLUDED: [name for name in _listed(pod, _INCLUDED) if name not in volumes],
    }
    return [
        {"op": "add", "path": f"/metadata/annotations/{key.replace('/', '~1')}", "value": ",".join(names)}
        for key, names in wanted.items()
        if names != _listed(pod, key)
    ]


def warnings(pod: Pod) -> Iterator[str]:
    """Yield a warning for each memory volume that the pod asks Velero to copy."""
    for name in _memory_volumes(pod):
        if name in _listed(pod, _INCLUDED):
            yield f"{_INCLUDED}: the volume {name} is not backed up, because it holds plaintext; use `safe backup`"


def _memory_volumes(pod: Pod) -> list[str]:
    return [VOLUME, REPLACED_VOLUME] if pods.volume(pod, REPLACED_VOLUME) else [VOLUME]


def _listed(pod: Pod, annotation: str) -> list[str]:
    text: str = (pod["metadata"].get("annotations") or {}).get(annotation, "")
    return text.split(",") if text else []
