"""The application of the canary's benchmark. The twin has a startup probe in place of raftsafe's annotations."""

import hashlib
import tempfile
from pathlib import Path
from typing import Final

from ...e2e.applications import starts
from ...e2e.applications.workloads import PORT, Document
from ...lab import images
from ...lab.lab import Lab

CODE: Final = Path(__file__).with_name("server.c").read_text()
OLD_BUILD: Final = "1"
NEW_BUILD: Final = "2"
WEB: Final = "web"
SECRET: Final = "payments"
FIELD: Final = "key"
CHECKED_PATH: Final = "/checkout"
PROBE_SECONDS: Final = 3
WITHIN_SECONDS: Final = 30
"""The default `within` of `verify`. The twin's startup probe has as long."""


def _image(build: str) -> str:
    return f"localhost/raftsafe-lab/keys:{hashlib.sha256(CODE.encode()).hexdigest()[:12]}-{build}"


def load_images(lab: Lab) -> None:
    for build in (OLD_BUILD, NEW_BUILD):
        if not lab.has_image(_image(build)):
            with tempfile.TemporaryDirectory(prefix="raftsafe-bench-") as folder:
                code = f'#define BUILD "{build}"\n{CODE}'
                lab.load(images.static(Path(folder, "keys.tar"), _image(build), "server", code))


def service() -> Document:
    spec = {"selector": {"app": WEB}, "ports": [{"port": PORT}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": WEB}, "spec": spec}


def secret(key: str) -> Document:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET}, "stringData": {FIELD: key}}


def moved(replicas: int, build: str, reports: starts.Starts, verify_options: str) -> Document:
    annotations = {
        "raftsafe.io/inject": "true",
        "raftsafe.io/replace-secrets": SECRET,
        "raftsafe.io/verify": f":{PORT}{CHECKED_PATH} {verify_options}".strip(),
    }
    return _deployment(replicas, _container(build), reports, annotations)


def twin(replicas: int, build: str, reports: starts.Starts) -> Document:
    probe = _probe(CHECKED_PATH) | {"failureThreshold": WITHIN_SECONDS // PROBE_SECONDS}
    return _deployment(replicas, _container(build) | {"startupProbe": probe}, reports, {})


def _probe(path: str) -> Document:
    return {"httpGet": {"path": path, "port": PORT}, "periodSeconds": PROBE_SECONDS, "timeoutSeconds": 5}


def _container(build: str) -> Document:
    key = {"name": "KEY", "valueFrom": {"secretKeyRef": {"name": SECRET, "key": FIELD}}}
    return {
        "name": "app",
        "image": _image(build),
        "command": ["/bin/server"],
        "ports": [{"containerPort": PORT}],
        "env": [key, *starts.VARIABLES],
        "resources": {"requests": {"cpu": "10m"}},
        "volumeMounts": [starts.MOUNT],
        "readinessProbe": _probe("/healthz"),
    }


def _deployment(replicas: int, container: Document, reports: starts.Starts, annotations: Document) -> Document:
    template = {
        "metadata": {"labels": {"app": WEB}, "annotations": annotations},
        "spec": {"containers": [container], "volumes": [reports.volume]},
    }
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": WEB}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": WEB}, "spec": spec}
