"""The workloads of a row. A twin's differ only in that they lack raftsafe's annotations."""

import enum
import hashlib
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from ....lab import images
from ....lab.lab import Lab
from .. import starts
from ..workloads import PORT, Document

CODE: Final = Path(__file__).with_name("server.c").read_text()
IMAGE: Final = f"localhost/raftsafe-lab/reach:{hashlib.sha256(CODE.encode()).hexdigest()[:12]}"
SECRET: Final = "api"
FIELD: Final = "token"
WEB: Final = "web"
"""The workload that a row measures."""
MOVED: Final = {"raftsafe.io/inject": "true", "raftsafe.io/replace-secrets": SECRET, "raftsafe.io/notify": "restart"}


class Kind(enum.StrEnum):
    ROLLING = "Deployment"
    RECREATE = "Deployment, Recreate"
    STATEFUL = "StatefulSet"
    DAEMON = "DaemonSet"


def load_image(lab: Lab) -> None:
    if not lab.has_image(IMAGE):
        with tempfile.TemporaryDirectory(prefix="raftsafe-applications-") as folder:
            lab.load(images.static(Path(folder, "reach.tar"), IMAGE, "server", CODE))


def template(name: str, namespace: str, reports: starts.Starts, annotations: Document) -> Document:
    token = {"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": SECRET, "key": FIELD}}}
    container = {
        "name": "app",
        "image": IMAGE,
        "command": ["/bin/server"],
        "env": [token, *starts.VARIABLES],
        "resources": {"requests": {"cpu": "10m"}},
        "volumeMounts": [starts.MOUNT],
        "readinessProbe": {"httpGet": {"port": PORT}, "periodSeconds": 3, "timeoutSeconds": 5, "failureThreshold": 2},
    }
    return {
        "metadata": {"labels": {"app": name, "row": namespace}, "annotations": annotations},
        "spec": {"containers": [container], "volumes": [reports.volume]},
    }


def workload(name: str, kind: Kind, replicas: int, pod: Document, machines: Sequence[str]) -> Document:
    """A DaemonSet runs on the first `replicas` of the machines."""
    spec: Document = {"selector": {"matchLabels": {"app": name}}, "template": pod}
    if kind == Kind.DAEMON:
        chosen = {"key": "kubernetes.io/hostname", "operator": "In", "values": machines[:replicas]}
        required = {"nodeSelectorTerms": [{"matchExpressions": [chosen]}]}
        affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
        spec["template"] = pod | {"spec": pod["spec"] | {"affinity": affinity}}
    else:
        spec["replicas"] = replicas
    if kind == Kind.RECREATE:
        spec["strategy"] = {"type": "Recreate"}
    return {"apiVersion": "apps/v1", "kind": kind.partition(",")[0], "metadata": {"name": name}, "spec": spec}


def service() -> Document:
    spec = {"selector": {"app": WEB}, "ports": [{"port": PORT}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": WEB}, "spec": spec}


def budget(min_available: int) -> Document:
    spec = {"selector": {"matchLabels": {"app": WEB}}, "minAvailable": min_available}
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": WEB}, "spec": spec}
