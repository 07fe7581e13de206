"""The pods that are compared. Each application takes one secret as a variable, a directory and a subPath file."""

from pathlib import Path
from typing import Final

from ...e2e.twins.scene import OLD, SECRETS, Document, pod_spec

TWIN, FLOOR, MOVED, CLASSIC, PROBE = "twin", "floor", "moved", "classic", "probe"
LAST_RELEASE: Final = "last release"
IDLE: Final = "trap exit TERM; sleep 1d & wait"
APPLICATION: Final = f"""\
read -r file </db/password; read -r single </subpath
[ "$PASSWORD $file $single" = "{OLD} {OLD} {OLD}" ] || exit 1
date '+mark running %s.%N'
{IDLE}
"""
TRACER: Final = Path(__file__).parents[1] / "workers" / "traced_sidecar.py"


def _spec(secret: str) -> Document:
    spec = pod_spec(APPLICATION, {"cpu": "50m"}, volumes=[{"name": "db", "secret": {"secretName": secret}}])
    spec["containers"][0] |= {
        "env": [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": secret, "key": "password"}}}],
        "volumeMounts": [
            {"name": "db", "mountPath": "/db"},
            {"name": "db", "mountPath": "/subpath", "subPath": "password"},
        ],
    }
    return spec


def twin() -> Document:
    return {"metadata": {"generateName": "twin-"}, "spec": _spec(SECRETS["plain"])}


def moved() -> Document:
    annotations = {"raftsafe.io/inject": "true", "raftsafe.io/replace-secrets": SECRETS["moved"]}
    return {"metadata": {"generateName": "moved-", "annotations": annotations}, "spec": _spec(SECRETS["moved"])}


def classic() -> Document:
    pod = moved()
    pod["metadata"]["annotations"]["raftsafe.io/mode"] = "classic"
    return pod


def with_probe(injected: Document) -> Document:
    """Return a copy of an injected pod that a startup probe holds back, instead of the gate."""
    check = {"exec": {"command": ["env", "SAFE_CHECK_WAIT=5", "safe-sidecar", "check"]}}
    probe = check | {"periodSeconds": 1, "timeoutSeconds": 60, "failureThreshold": 720}
    sidecar = injected["spec"]["initContainers"][0] | {"startupProbe": probe}
    return {"metadata": {"generateName": "probe-"}, "spec": injected["spec"] | {"initContainers": [sidecar]}}


def with_image(injected: Document, image: str) -> Document:
    """Return a copy of an injected pod whose sidecar and gate have this image."""
    containers = [each | {"image": image} for each in injected["spec"]["initContainers"]]
    return {"metadata": {"generateName": "image-"}, "spec": injected["spec"] | {"initContainers": containers}}


def floor(injected: Document) -> Document:
    """Return the twin with the volumes and init containers of an injected pod. The sidecar sleeps, and the gate exits."""
    spec = _spec(SECRETS["plain"])
    sidecar, gate = injected["spec"]["initContainers"]
    spec["initContainers"] = [sidecar | {"command": ["sh", "-c"], "args": [IDLE]}, gate | {"command": ["true"]}]
    spec["volumes"] += [each for each in injected["spec"]["volumes"] if each["name"] != "db"]
    return {"metadata": {"generateName": "floor-"}, "spec": spec}


def traced(injected: Document) -> Document:
    """Return a copy of an injected pod whose sidecar logs the steps of its start."""
    sidecar, gate = injected["spec"]["initContainers"]
    command = ["sh", "-c", "date '+mark shell %s.%N'; exec python -c \"$@\"", "sh", TRACER.read_text("utf-8")]
    return moved() | {"spec": injected["spec"] | {"initContainers": [sidecar | {"command": command}, gate]}}


def verified(hold: str) -> Document:
    """Return an idle pod with `verify`. Its first check is due only after the measurement, so it needs no server."""
    annotations = {
        "raftsafe.io/inject": "true",
        "raftsafe.io/notify": "restart",
        "raftsafe.io/verify": f"http GET http://127.0.0.1:8080/ delay=600 within=3600 hold={hold}",
    }
    return {"metadata": {"generateName": "hold-", "annotations": annotations}, "spec": pod_spec(IDLE, {"cpu": "1m"})}


def marker() -> Document:
    """Return a pod that does nothing, and leaves the machine's room to the measured ones."""
    return {"metadata": {"generateName": "marker-"}, "spec": pod_spec(IDLE, {"cpu": "1m"})}


def neighbour() -> Document:
    """Return a pod that takes all the CPU time that it can get."""
    script = f"for _ in 1 2; do timeout 900 sh -c 'while :; do :; done' & done; {IDLE}"
    return {"metadata": {"generateName": "neighbour-"}, "spec": pod_spec(script, {"cpu": "250m"})}
