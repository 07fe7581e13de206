"""The parts of manifests that the random pods and the scenarios share."""

import base64
from collections.abc import Mapping, Sequence
from typing import Any, Final

from .report import PLAIN, PROGRAM

ACCOUNT: Final = "web"
Document = dict[str, Any]
Fields = Mapping[str, bytes]


def named(kind: str, name: str, version: str = "v1", **fields: Any) -> Document:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


def secret(name: str, fields: Fields) -> Document:
    return named("Secret", name, data={key: base64.b64encode(value).decode() for key, value in fields.items()})


def replacing(*secrets: str, **others: str) -> dict[str, str]:
    """Return the annotations that replace these Secrets."""
    settings = {"inject": "true", "replace-secrets": ", ".join(secrets), **others}
    return {f"raftsafe.io/{key}": value for key, value in settings.items()}


def from_key(variable: str, name: str, key: str, **options: bool) -> Document:
    return {"name": variable, "valueFrom": {"secretKeyRef": {"name": name, "key": key, **options}}}


def secret_volume(name: str, secret_name: str, **options: Any) -> Document:
    return {"name": name, "secret": {"secretName": secret_name, **options}}


def mount(volume: str, path: str, **options: Any) -> Document:
    return {"name": volume, "mountPath": path, **options}


def container(
    name: str, role: str = "", env: Sequence[Document] = (), mounts: Sequence[Document] = (), **fields: Any
) -> Document:
    """Return a container that reports to the volume `out`. report.c lists the roles."""
    settings = [{"name": "NAME", "value": name}, *([{"name": "ROLE", "value": role}] if role else [])]
    return {
        "name": name,
        "image": PLAIN.name,
        "command": [PROGRAM],
        "env": [*settings, *env],
        "volumeMounts": [mount("out", "/out"), *mounts],
    } | fields


def pod_spec(containers: Sequence[Document], volumes: Sequence[Document] = (), **fields: Any) -> Document:
    return {
        "serviceAccountName": ACCOUNT,
        "terminationGracePeriodSeconds": 5,
        "containers": containers,
        "volumes": [{"name": "out", "emptyDir": {"medium": "Memory"}}, *volumes],
    } | fields


def pod(name: str, annotations: Mapping[str, str], spec: Document) -> Document:
    return named("Pod", name, spec=spec) | {"metadata": {"name": name, "annotations": annotations}}


def exec_action(*arguments: str) -> Document:
    return {"exec": {"command": [PROGRAM, *arguments]}}


def probe(*arguments: str, period_seconds: int) -> Document:
    """Its timeout and threshold allow for a busy host."""
    timing = {"periodSeconds": period_seconds, "timeoutSeconds": 30, "failureThreshold": 30}
    return exec_action("probe", *arguments) | timing
