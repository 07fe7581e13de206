"""Finds the references to Kubernetes Secrets in a pod's spec, or by the names of fields. Pure."""

from collections.abc import Iterator
from typing import Any, Final, Literal, NamedTuple

FieldPath = tuple[str | int, ...]
"""The keys and list positions that lead to a field."""
_NAMING_SUFFIXES: Final = (
    *("secret", "secrets", "secretname", "secret-name", "secretref", "secretrefs", "secretkeyref"),
    *("secrettargetref", "certificaterefs", "credentialname"),
)
"""How the names of fields and annotations that refer to a Secret end, by convention."""


class Reference(NamedTuple):
    secret: str
    """As "namespace/name"."""
    path: FieldPath
    use: Literal["replaceable", "fixed", "possible"]
    """Only variables and Secret volumes are replaceable. A possible reference may also mean something else."""
    key: str = ""
    optional: bool = False

    @property
    def field(self) -> str:
        return "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in self.path)[1:]


def dig(value: Any, *path: str | int) -> Any:
    """Return the field at this path of nested mappings and lists, or None."""
    for key in path:
        if isinstance(value, list) and isinstance(key, int) and key < len(value):
            value = value[key]
        else:
            value = value.get(key) if isinstance(value, dict) else None
    return value


def in_pod(spec: dict[str, Any], path: FieldPath) -> Iterator[Reference]:
    mounted = set()
    for group in ("initContainers", "containers"):
        for number, container in enumerate(spec.get(group) or ()):
            mounted |= {mount["name"] for mount in container.get("volumeMounts") or ()}
            yield from _in_container(container, (*path, group, number))
    for number, volume in enumerate(spec.get("volumes") or ()):
        if volume["name"] in mounted:  # the kubelet ignores the others
            yield from _in_volume(volume, (*path, "volumes", number))
    yield from by_convention(spec.get("imagePullSecrets"), (*path, "imagePullSecrets"), "imagepullsecrets")


def _in_container(container: dict[str, Any], path: FieldPath) -> Iterator[Reference]:
    for group, inner in (("envFrom", ("secretRef",)), ("env", ("valueFrom", "secretKeyRef"))):
        for number, entry in enumerate(container.get(group) or ()):
            yield from _replaceable(dig(entry, *inner), (*path, group, number, *inner))


def _in_volume(volume: dict[str, Any], path: FieldPath) -> Iterator[Reference]:
    yield from _replaceable(volume.get("secret"), (*path, "secret"))
    for number, projection in enumerate(dig(volume, "projected", "sources") or ()):
        yield from _replaceable(projection.get("secret"), (*path, "projected", "sources", number, "secret"))
    if not volume.keys() & {"secret", "projected"}:
        yield from by_convention(volume, path, "")


def _replaceable(body: dict[str, Any] | None, path: FieldPath) -> Iterator[Reference]:
    if body and (name := body.get("secretName") or body.get("name")):
        yield Reference(name, path, "replaceable", body.get("key", ""), bool(body.get("optional")))


def by_convention(value: Any, path: FieldPath, field: str) -> Iterator[Reference]:
    """Search a value for references. `field` is the lowercase name of the field that holds it."""
    names_secret = field.endswith(_NAMING_SUFFIXES) and not field.startswith("raftsafe.io/")
    if isinstance(value, str) and names_secret:
        yield Reference(value, path, "fixed")
    elif isinstance(value, list):
        for number, item in enumerate(value):
            yield from by_convention(item, (*path, number), field)
    elif isinstance(value, dict):
        if isinstance(name := value.get("name"), str):
            name = f"{value['namespace']}/{name}" if value.get("namespace") else name
            if value.get("kind", "Secret" if names_secret else "") == "Secret":
                yield Reference(name, path, "fixed")
            elif "key" in value and "configmap" not in field:
                yield Reference(name, path, "possible")
        for key, item in value.items():
            yield from by_convention(item, (*path, key), key.lower())
