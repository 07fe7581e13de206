"""Validates the fields of a manifest that `safe doctor -f` reads, and adds the API server's defaults. Pure."""

import copy
import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from raftsafe.cli.doctor.moves.objects import FieldPath, dig
from raftsafe.control.injector.workloads import KINDS


class _Required(NamedTuple):
    """The shape of a field that must be present."""

    shape: Any


class _MapOf(NamedTuple):
    """A mapping with any keys, whose values all have one shape."""

    shape: Any


# A shape is a type, a tuple of types, [the shape of each item], a _MapOf, or {field: shape}. Other fields are not
# examined.
_QUANTITY: Final = (str, int, float)
_QUANTITIES: Final = _MapOf(_QUANTITY)
_METADATA: Final = {
    "name": str,
    "generateName": str,
    "namespace": str,
    "labels": _MapOf(str),
    "annotations": _MapOf(str),
}
_RESOURCES: Final = {"requests": _QUANTITIES, "limits": _QUANTITIES}
_SECURITY: Final = {"runAsUser": int, "runAsGroup": int, "fsGroup": int}
_REFERENCE: Final = {
    **dict.fromkeys(("name", "secretName", "key"), str),
    "optional": bool,
    "defaultMode": int,
    "items": [{"key": _Required(str), "path": _Required(str), "mode": int}],
}
_CONTAINER: Final = {
    "name": _Required(str),
    "image": str,
    "command": [str],
    "args": [str],
    "env": [{"name": _Required(str), "value": str, "valueFrom": {"secretKeyRef": _REFERENCE}}],
    "envFrom": [{"prefix": str, "secretRef": _REFERENCE}],
    "volumeMounts": [{"name": _Required(str), "mountPath": _Required(str), "subPath": str}],
    "resources": _RESOURCES,
    "securityContext": _SECURITY,
}
_POD: Final = {
    "metadata": _METADATA,
    "spec": _Required(
        {
            "containers": _Required([_CONTAINER]),
            "initContainers": [_CONTAINER],
            "volumes": [
                {"name": _Required(str), "secret": _REFERENCE, "projected": {"sources": [{"secret": _REFERENCE}]}}
            ],
            "serviceAccountName": str,
            "resources": _RESOURCES,
            "securityContext": _SECURITY,
        }
    ),
}
_WORKLOAD: Final = {"spec": _Required({"template": _Required(_POD)})}
_SELECTOR: Final = {
    "matchLabels": _MapOf(str),
    "matchExpressions": [{"key": _Required(str), "operator": _Required(str), "values": [str]}],
}
_EGRESS_RULE: Final = {
    "ports": [{"port": (int, str), "endPort": int, "protocol": str}],
    "to": [
        {"podSelector": _SELECTOR, "namespaceSelector": _SELECTOR, "ipBlock": {"cidr": _Required(str), "except": [str]}}
    ],
}
_LIMITS: Final = dict.fromkeys(("min", "max", "default", "defaultRequest", "maxLimitRequestRatio"), _QUANTITIES)
_ROLE: Final = {"rules": [{"resources": [str], "resourceNames": [str], "verbs": [str]}]}
_SHAPES: Final[dict[str, Any]] = {
    **dict.fromkeys((*KINDS, "ReplicaSet", "ReplicationController"), _WORKLOAD),
    "CronJob": {"spec": _Required({"jobTemplate": _Required(_WORKLOAD)})},
    "Pod": _POD,
    "NetworkPolicy": {"spec": _Required({"podSelector": _SELECTOR, "policyTypes": [str], "egress": [_EGRESS_RULE]})},
    "LimitRange": {"spec": {"limits": [{"type": _Required(str), **_LIMITS}]}},
    "ResourceQuota": {"spec": {"hard": _QUANTITIES}},
    **dict.fromkeys(("Role", "ClusterRole"), _ROLE),
    "SafeSecret": {"spec": _Required({"sealed": {}, "generate": {}, "grants": [str]})},
    "Secret": {"data": {}, "stringData": {}},
}
_GROUPS: Final = ("", "apps", "batch", "networking.k8s.io", "rbac.authorization.k8s.io", "raftsafe.io")
_TEMPLATE_FIELD: Final = re.compile("template|pod", re.IGNORECASE)
_TYPE_NAMES: Final = {
    str: "a quoted string",
    int: "an integer",
    bool: "true or false",
    list: "a list",
    dict: "a mapping",
}


class ShapeError(Exception):
    """The message quotes nothing of the manifest."""

    def __init__(self, path: FieldPath, message: str) -> None:
        super().__init__(message)
        self.path = path


def normalize(document: Any) -> dict[str, Any]:
    """Return a copy of an object as the API server would store it. Raises ShapeError.

    A custom resource with the name of a built-in kind, such as Calico's NetworkPolicy, gets its group appended.
    """
    head = {"apiVersion": _Required(str), "kind": _Required(str), "metadata": _Required(_METADATA)}
    body: dict[str, Any] = _conform(_without_nulls(document), head, (), "the document")
    group = body["apiVersion"].rpartition("/")[0]
    if body["kind"] in _SHAPES and group not in _GROUPS:
        body["kind"] += f".{group}"
    _conform(body, _SHAPES.get(body["kind"], {}), (), "the document")
    if containers := dig(body, "spec", "template", "spec", "containers"):
        _name_containers(containers)
        _conform(body, _WORKLOAD, (), "the document")
    body.pop("status", None)
    if body["kind"] == "LimitRange":
        for item in (each for each in dig(body, "spec", "limits") or () if each["type"] == "Container"):
            item["default"] = item.get("max", {}) | item.get("default", {})
            item["defaultRequest"] = item.get("min", {}) | item["default"] | item.get("defaultRequest", {})
    return body


def nested_templates(body: dict[str, Any]) -> list[FieldPath]:
    """Return where a normalized custom resource has pod templates, and normalize those. A policy has patterns."""
    if body["kind"] in _SHAPES or body["kind"].endswith("Policy"):
        return []
    return list(_templates({key: body[key] for key in body if key != "metadata"}, ()))


def _templates(value: Any, path: FieldPath) -> Iterator[FieldPath]:
    if path and dig(value, "spec", "containers") and _TEMPLATE_FIELD.search(str(path)):
        template = copy.deepcopy(value)
        _name_containers(template["spec"]["containers"])
        try:
            value.update(_conform(template, _POD, path, "the pod template"))
        except ShapeError:
            return  # its schema is the controller's own
        yield path
    elif isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _templates(item, (*path, key))


def _name_containers(containers: Any) -> None:
    """Name the containers of a custom resource whose controller does that, as Knative's does."""
    for number, container in enumerate(containers if isinstance(containers, list) else ()):
        if isinstance(container, dict):
            container.setdefault("name", f"container-{number}")


def _without_nulls(value: Any) -> Any:
    """Also make whole numbers integers, as kubectl does. Helm prints a large one as 1.00065e+09."""
    if isinstance(value, float) and value.is_integer():
        return int(value)
    if isinstance(value, dict):
        return {str(key): _without_nulls(item) for key, item in value.items() if item is not None}
    return [_without_nulls(item) for item in value] if isinstance(value, list) else value


def _conform(value: Any, shape: Any, path: FieldPath, title: str) -> Any:
    """Return the value, with its quantities as strings. Mappings are changed in place. Raises ShapeError."""
    types = _types(shape)
    if value is None and path:  # an empty item of a list
        value = types[0]()
    if type(value) not in types:
        raise ShapeError(path, f"{title} must be {_TYPE_NAMES[types[0]]}")
    if isinstance(shape, list):
        return [_conform(item, shape[0], (*path, number), f"each item of {title}") for number, item in enumerate(value)]
    if isinstance(shape, _MapOf):
        value.update({key: _conform(value[key], shape.shape, (*path, key), f"each value of {title}") for key in value})
    if isinstance(shape, dict):
        _conform_fields(value, shape, path, title)
    return str(value) if shape is _QUANTITY else value


def _conform_fields(value: dict[str, Any], shape: dict[str, Any], path: FieldPath, title: str) -> None:
    for name, field in shape.items():
        if name in value:
            inner = field.shape if isinstance(field, _Required) else field
            value[name] = _conform(value[name], inner, (*path, name), f"`{name}`")
        elif isinstance(field, _Required):
            raise ShapeError(path, f"{title} must have `{name}`")


def _types(shape: Any) -> tuple[type, ...]:
    if isinstance(shape, dict | _MapOf):
        return (dict,)
    if isinstance(shape, list):
        return (list,)
    return shape if isinstance(shape, tuple) else (shape,)
