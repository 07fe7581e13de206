"""Reads from an admitted pod what its own containers can rely on. Pure.

It applies the kubelet's rules to the spec, and knows the injected containers only by their image, because a pod's own
containers may have their names.
"""

from collections.abc import Iterator
from typing import Final

from raftsafe.control.injector.annotations import parse_quantity

from .pods import Document

IMAGE: Final = "sidecar"
SIDECAR_MEMORY: Final = 32 << 20
"""The sidecar may not start with a lower limit."""


def properties(pod: Document) -> set[str]:
    """Return sentences that are true of the pod. A later release must keep each of them true."""
    return {*_mounts(pod["spec"]), *_waiting(pod["spec"]), *_sidecar(pod["spec"])}


def _containers(spec: Document) -> list[Document]:
    return [*spec.get("initContainers", ()), *spec["containers"]]


def _fetches_secrets(container: Document) -> bool:
    return container["image"] == IMAGE and any(each["name"] == "SAFE_TOKEN_FILE" for each in container.get("env", ()))


def _mounts(spec: Document) -> Iterator[str]:
    in_memory = {each["name"] for each in spec.get("volumes", ()) if each.get("emptyDir", {}).get("medium") == "Memory"}
    written = {
        mount["name"]
        for container in filter(_fetches_secrets, _containers(spec))
        for mount in container["volumeMounts"]
    }
    for container in _containers(spec):
        if container["image"] != IMAGE:
            yield f"{container['image']} runs"
            for mount in container.get("volumeMounts", ()):
                if mount["name"] in written & in_memory:
                    yield f"{container['image']} has secrets in {mount['mountPath']}"


def _waiting(spec: Document) -> Iterator[str]:
    """An init container holds back all later containers until it exits, and a native sidecar until its probe passes."""
    is_fetching = is_held = False
    for container in spec.get("initContainers", ()):
        if container["image"] == IMAGE:
            is_fetching |= _fetches_secrets(container)
            is_held |= is_fetching and ("restartPolicy" not in container or "startupProbe" in container)
        elif is_held:
            yield f"{container['image']} waits for its secrets"
    if is_held:
        yield from (f"{each['image']} waits for its secrets" for each in spec["containers"] if each["image"] != IMAGE)


def _sidecar(spec: Document) -> Iterator[str]:
    fetching = list(filter(_fetches_secrets, _containers(spec)))
    if any("restartPolicy" in each or each in spec["containers"] for each in fetching):
        yield "a sidecar keeps running"
    limits = [parse_quantity(each.get("resources", {}).get("limits", {}).get("memory", "0")) for each in fetching]
    if fetching and not any(0 < limit < SIDECAR_MEMORY for limit in limits):
        yield "the sidecar has enough memory to start"
