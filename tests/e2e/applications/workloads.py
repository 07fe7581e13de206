"""The manifests of the matrix: unmodified nginx and gunicorn, in each way to consume a secret.

Both present a token to a backend, and respond with the token that it accepted.
"""

import enum
from pathlib import Path
from typing import Any, Final, NamedTuple

from . import starts

IMAGE: Final = "localhost/raftsafe/examples:1"
PORT: Final = 8080
PROGRAMS: Final = Path(__file__).with_name("programs")

Document = dict[str, Any]


class Way(enum.StrEnum):
    FILE = "file only"
    SIGNAL = "signal"
    HTTP = "HTTP"
    VARIABLE = "variable with restart"
    SIDECAR = "native sidecar"
    JOB = "Job"
    TWO = "two workloads"


RESTARTED_WAYS: Final = (Way.VARIABLE, Way.SIDECAR, Way.TWO)


class Program(NamedTuple):
    """A server, and a token with which it fails in one way."""

    failure: str
    script: str
    probes: Document
    value_format: str = "{}"
    wrong_token: str = "typo"


_GUNICORN: Final = "exec gunicorn --no-control-socket --chdir=/programs --timeout=120"
_CLIENT: Final = f"rm -f /shared/pid; {_GUNICORN} --bind=:{PORT} --pid=/shared/pid client"
_PROXY: Final = (
    'sed "s|TOKEN_FILE|$TOKEN_FILE|; s|BACKEND|$BACKEND_SERVICE_HOST|" /programs/proxy.conf > /shared/nginx.conf; '
    "exec nginx -e stderr -c /shared/nginx.conf"
)
_HEADER: Final = 'proxy_set_header Authorization "{}";'
_BACKEND: Final = "exec nginx -c /programs/backend.conf"

_HEALTH: Final = {"httpGet": {"path": "/health", "port": PORT}}
_GUNICORN_PROBES: Final = {
    "livenessProbe": _HEALTH | {"initialDelaySeconds": 10, "periodSeconds": 10},
    "readinessProbe": _HEALTH | {"initialDelaySeconds": 5, "periodSeconds": 5},
}
"""From "Kubernetes Deployment" in gunicorn's manual (docs/content/guides/docker.md)."""
_NGINX_PROBES: Final = {"readinessProbe": {"httpGet": {"path": "/", "port": PORT}}}
"""From the nginx chart that `helm create` writes. Without its liveness probe, an unready pod keeps running."""

AT_ONCE: Final = Program("exits at once", f"export RETRY_SECONDS=0; {_CLIENT}", _GUNICORN_PROBES)
LATE: Final = Program("exits late", f"export RETRY_SECONDS=45; {_CLIENT}", _GUNICORN_PROBES)
NEVER_READY: Final = Program("never Ready", _PROXY, _NGINX_PROBES, _HEADER)
SILENT: Final = Program("reload fails silently", _PROXY, _NGINX_PROBES, _HEADER, 'stray"quote')
"""With a syntax error, a running nginx keeps its old configuration, and a new one exits."""
FAILURES: Final = (AT_ONCE, LATE, NEVER_READY, SILENT)

_NOTIFY: Final = {
    Way.SIGNAL: "signal HUP /shared/pid",
    Way.HTTP: "http POST http://127.0.0.1:9000/reload",
    **dict.fromkeys(RESTARTED_WAYS, "restart"),
}


def backend() -> list[Document]:
    """Return the backend, and the files of all programs."""
    files = {path.name: path.read_text() for path in PROGRAMS.iterdir() if path.is_file()}
    pod = _pod([_container("app", _BACKEND, _listens(PORT))])
    return [
        _object("v1", "ConfigMap", "programs", data=files),
        _object("v1", "Service", "backend", spec={"selector": {"app": "backend"}, "ports": [{"port": PORT}]}),
        _workload("Deployment", "backend", {"labels": {}}, pod),
    ]


def consumers(
    name: str, secret: str, way: Way, program: Program, reports: starts.Starts, **spec: Any
) -> list[Document]:
    """Return a service account and its workloads, whose pods have the label case=`name`.

    The workload `name` runs the program, and reports its starts. `spec` is added to the spec of each workload.
    """
    if way in (Way.VARIABLE, Way.JOB, Way.TWO):
        settings, setup = {"env": f"{secret} as TOKEN"}, 'TOKEN_FILE=/shared/token; printf %s "$TOKEN" > $TOKEN_FILE'
    else:
        settings, setup = {"secrets": secret}, f"TOKEN_FILE=/run/secrets/raftsafe/{secret}"
    settings |= {"inject": "true"} | ({"notify": _NOTIFY[way]} if way in _NOTIFY else {})
    server = _container("app", f"{setup}; export TOKEN_FILE; {starts.REPORT}; {program.script}", program.probes)
    server["env"] = starts.VARIABLES
    server["volumeMounts"].append(starts.MOUNT)
    pod = _pod([server], name)
    pod["volumes"].append(reports.volume)
    if way == Way.SIGNAL:
        settings["user"] = "0"
    elif way == Way.HTTP:
        pod["containers"].append(_container("reloader", f"{_GUNICORN} --bind=:9000 reloader", _listens(9000)))
    elif way == Way.SIDECAR:
        pod["initContainers"] = [server | {"restartPolicy": "Always"}]
        pod["containers"] = [_container("main", "exec sleep infinity", {})]
    annotations = {f"raftsafe.io/{key}": value for key, value in settings.items()}
    metadata = {"labels": {"case": name}, "annotations": annotations}
    kind = {Way.JOB: "Job", Way.TWO: "StatefulSet"}.get(way, "Deployment")
    documents = [_object("v1", "ServiceAccount", name), _workload(kind, name, metadata, pod, **spec)]
    if way == Way.TWO:  # this one works with any value
        unaffected = _pod([_container("app", _BACKEND, _listens(PORT))], name)
        documents.append(_workload("Deployment", f"front-{name}", metadata, unaffected, **spec))
    return documents


def _object(version: str, kind: str, name: str, **fields: Any) -> Document:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


def _workload(kind: str, name: str, metadata: Document, pod: Document, **spec: Any) -> Document:
    template = {"metadata": metadata | {"labels": metadata["labels"] | {"app": name}}, "spec": pod}
    if kind == "Job":
        template["spec"] = pod | {"restartPolicy": "Never"}
        return _object("batch/v1", kind, name, spec={"template": template})
    return _object(
        "apps/v1", kind, name, spec={"selector": {"matchLabels": {"app": name}}, "template": template} | spec
    )


def _pod(containers: list[Document], account: str = "default") -> Document:
    return {
        "serviceAccountName": account,
        "shareProcessNamespace": True,
        "terminationGracePeriodSeconds": 5,
        "containers": containers,
        "volumes": [
            {"name": "programs", "configMap": {"name": "programs"}},
            {"name": "shared", "emptyDir": {"medium": "Memory"}},
        ],
    }


def _listens(port: int) -> Document:
    return {"readinessProbe": {"tcpSocket": {"port": port}}}


def _container(name: str, script: str, probes: Document) -> Document:
    """The probes get a timeout that allows for a busy host."""
    return {
        "name": name,
        "image": IMAGE,
        "command": ["sh", "-ec", script],
        "resources": {"requests": {"cpu": "20m"}},
        "volumeMounts": [{"name": volume, "mountPath": f"/{volume}"} for volume in ("programs", "shared")],
    } | {kind: probe | {"timeoutSeconds": 5} for kind, probe in probes.items()}
