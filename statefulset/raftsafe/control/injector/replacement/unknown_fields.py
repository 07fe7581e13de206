"""Finds the fields of replaced references that a newer Kubernetes may have, and that the rewrite drops. Pure.

They cause only a warning. Kubernetes may give such a field a default, and its upgrade must not get every pod denied.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX, REPLACE_SECRETS
from raftsafe.control.injector.pods import Pod
from raftsafe.control.injector.replacement import environment

_Known = Mapping[str, "_Known"]
"""The fields of an object, each with the fields of its value, or of its items if it is a list."""

_ITEM: Final[_Known] = {"key": {}, "path": {}, "mode": {}}
_REFERENCE: Final[_Known] = {"name": {}, "optional": {}}
_VOLUME: Final[_Known] = {
    "name": {},
    "secret": {"secretName": {}, "optional": {}, "defaultMode": {}, "items": _ITEM},
    "projected": {"defaultMode": {}, "sources": {"secret": {**_REFERENCE, "items": _ITEM}}},
}
_CONTAINER: Final[_Known] = {
    "env": {"name": {}, "value": {}, "valueFrom": {"secretKeyRef": {**_REFERENCE, "key": {}}}},
    "envFrom": {"prefix": {}, "secretRef": _REFERENCE},
}


def warnings(pod: Pod, replaced: Mapping[str, str], replaced_volumes: Collection[str]) -> Iterator[str]:
    """Yield a warning for each unknown field of each volume and container. The pod must still have its references."""
    for volume in pod["spec"].get("volumes") or ():
        if volume["name"] in replaced_volumes:
            yield from _warnings(f"the volume {volume['name']}", volume, _VOLUME)
    for container in pods.containers(pod):
        references = {
            key: [entry for entry in container.get(key) or () if environment.is_replaced(entry, replaced)]
            for key in _CONTAINER
        }
        yield from _warnings(f"container {container['name']}", references, _CONTAINER)


def _warnings(subject: str, value: Any, known: _Known) -> Iterator[str]:
    for path in dict.fromkeys(_unknown_paths(value, known)):
        yield (
            f"{PREFIX}{REPLACE_SECRETS}: the field {path} of {subject} has no effect, because raftsafe does not know "
            "it; remove the field, or keep the Secret"
        )


def _unknown_paths(value: Any, known: _Known) -> Iterator[str]:
    if isinstance(value, list):
        for item in value:
            yield from _unknown_paths(item, known)
    elif isinstance(value, dict):
        for name, inner in value.items():
            if known.get(name):
                yield from (f"{name}.{path}" for path in _unknown_paths(inner, known[name]))
            elif name not in known and inner is not None:
                yield name
