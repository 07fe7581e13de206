"""Pods that grow in one dimension each, or in two at once, for the tests of growth and for the benchmark."""

import json
from collections.abc import Callable
from typing import Any

Pod = dict[str, Any]
SHAPES: dict[str, Callable[[int], Pod]] = {}
"""Each takes the number of entries."""
_DB = {"replace-secrets": "db"}
_ALL_OF_DB = [{"secretRef": {"name": "db"}}]


def review_of(pod: Pod) -> dict[str, Any]:
    request = {"uid": "1", "kind": {"kind": "Pod"}, "operation": "CREATE", "namespace": "shop", "object": pod}
    return {"apiVersion": "admission.k8s.io/v1", "request": request}


def _shape(build: Callable[[int], Pod]) -> Callable[[int], Pod]:
    SHAPES[build.__name__.replace("_", " ")] = build
    return build


def _pod(settings: dict[str, str], containers: list[Pod], others: dict[str, str] | None = None, **spec: Any) -> Pod:
    annotations = {f"raftsafe.io/{name}": value for name, value in {"inject": "true", **settings}.items()}
    named = [{"name": f"c{number}", "command": ["app"], **each} for number, each in enumerate(containers)]
    metadata = {"generateName": "web-", "namespace": "shop", "annotations": annotations | (others or {})}
    return {"metadata": metadata, "spec": {"containers": named, **spec}}


def _mount(number: int, **fields: str) -> Pod:
    return {"name": f"v{number}", "mountPath": f"/m/{number}", **fields}


def _secret_volumes(count: int) -> list[Pod]:
    return [{"name": f"v{number}", "secret": {"secretName": "db", "defaultMode": 0o440}} for number in range(count)]


def _items(count: int) -> list[Pod]:
    return [{"key": f"k{number}", "path": f"k{number}"} for number in range(count)]


def _listed(pattern: str, count: int, separator: str = ",") -> str:
    return separator.join(pattern.format(number) for number in range(count))


@_shape
def variables(count: int) -> Pod:
    return _pod(_DB, [{"envFrom": _ALL_OF_DB, "env": [{"name": f"V{each}", "value": "x"} for each in range(count)]}])


@_shape
def references_between_variables(count: int) -> Pod:
    keys = [
        {"name": f"K{each}", "valueFrom": {"secretKeyRef": {"name": "db", "key": "k"}}}
        for each in range(count // 20 + 1)
    ]
    env = [{"name": f"V{each}", "value": f"$(V{each - 1})$(K0)"} for each in range(count)]
    return _pod(_DB, [{"env": keys + env}])


@_shape
def prefixes(count: int) -> Pod:
    secrets = [{"prefix": f"S{each}_", "secretRef": {"name": "db"}} for each in range(count)]
    maps = [{"prefix": f"M{each}_", "configMapRef": {"name": "m"}} for each in range(count)]
    mounts = [_mount(each, subPathExpr=f"$(M{each}_A)") for each in range(count)]
    return _pod(_DB, [{"envFrom": secrets + maps, "volumeMounts": mounts}])


@_shape
def arguments(count: int) -> Pod:
    words = [f"$(V{each})" for each in range(count)]
    env = [{"name": f"$V{each}", "value": "x"} for each in range(count)]
    probe = {"exec": {"command": words}}
    return _pod(_DB, [{"envFrom": _ALL_OF_DB, "env": env, "args": words, "livenessProbe": probe}])


@_shape
def containers(count: int) -> Pod:
    context = {"allowPrivilegeEscalation": False, "capabilities": {"add": ["NET_RAW"]}, "runAsUser": 1000}
    settings = {"env": "db:key as KEY", "containers": _listed("c{}", count), "notify": "signal HUP app"}
    return _pod(settings | {"user": "1000"}, [{"securityContext": context}] * count, shareProcessNamespace=True)


@_shape
def containers_with_replaced_variables(count: int) -> Pod:
    settings = {"replace-secrets": "db," + _listed("s{}", count), "file-mode": "0440"}
    context = {"fsGroup": 1, "supplementalGroups": list(range(2, count))}
    return _pod(settings, [{"envFrom": _ALL_OF_DB}] * count, securityContext=context)


@_shape
def volumes(count: int) -> Pod:
    return _pod(_DB, [{"volumeMounts": list(map(_mount, range(count)))}], volumes=_secret_volumes(count))


@_shape
def containers_with_volumes(count: int) -> Pod:
    context = {"runAsNonRoot": True, "runAsUser": 1000}
    mounting = [{"volumeMounts": [_mount(each)]} for each in range(count)]
    return _pod(_DB, mounting, volumes=_secret_volumes(count), securityContext=context)


@_shape
def mounts(count: int) -> Pod:
    empty = [{"name": f"v{each}", "emptyDir": {}} for each in range(count)]
    return _pod({}, [{"volumeMounts": list(map(_mount, range(count)))}], volumes=empty)


@_shape
def items(count: int) -> Pod:
    single_files = [_mount(each, name="v0", subPath=f"k{each}") for each in range(count)]
    volume = {"name": "v0", "secret": {"secretName": "db", "items": _items(count)}}
    return _pod(_DB, [{"volumeMounts": single_files}], volumes=[volume])


@_shape
def containers_with_a_template(count: int) -> Pod:
    volume = {"name": "v0", "configMap": {"name": "m", "items": _items(count)}}
    settings = {"render": f"conf=template:/m/0/k{count - 1}"}
    return _pod(settings, [{"volumeMounts": [_mount(0)]}] * count, volumes=[volume])


@_shape
def entrypoints(count: int) -> Pod:
    return _pod({"env": "db", "entrypoint": _listed("c{}=/app", count, ";")}, [{"command": []}] * count)


@_shape
def variables_in_a_probe(count: int) -> Pod:
    probe = {"exec": {"command": ["sh", "-c", _listed("A{0}=$B{0}", count, " ")]}}
    return _pod({"env": _listed("db:k as B{}", count)}, [{"livenessProbe": probe}])


@_shape
def annotations(count: int) -> Pod:
    vault = {"vault.hashicorp.com/agent-inject": "true"}
    for each in range(count):
        vault[f"vault.hashicorp.com/agent-inject-secret-f{each}"] = f"secret/s{each}"
        vault[f"vault.hashicorp.com/template-config-t{each}"] = "x"
    return _pod({"secrets": _listed("s{}", count)}, [{}], vault)


@_shape
def secrets_in_a_template(count: int) -> Pod:
    template = _listed("{{{{secret('s{}')}}}}", count, "")
    rule = {"path": "conf", "format": "template", "template": template, "secrets": _listed("s{}", count).split(",")}
    return _pod({"render": json.dumps([rule]), "secrets": "db"}, [{}])


@_shape
def declared_sidecars(count: int) -> Pod:
    plan = json.dumps(["/files", [], {}, {"c0": [[0, "", "shop/db", "", False, ""]]}])
    env = [{"name": "SAFE_TARGET", "value": "/run/all"}, {"name": "SAFE_REPLACE", "value": plan}]
    return _pod({}, [{"env": env, "volumeMounts": [_mount(each, subPath=f"volumes/{each}")]} for each in range(count)])
