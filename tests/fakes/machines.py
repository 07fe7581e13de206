"""Pod and Node objects as Kubernetes writes them while a node is Ready, and after it has stopped reporting."""

from datetime import UTC, datetime, timedelta
from typing import Any

LOST_AT = "2026-01-02T03:04:05Z"
NODES = "safe-delivery.raftsafe.svc:8400"


def ago(seconds: float) -> str:
    return (datetime.now(UTC) - timedelta(seconds=seconds)).strftime("%Y-%m-%dT%H:%M:%SZ")


def pod_status(lost: bool = False) -> dict[str, Any]:
    """The node controller changes nothing but Ready."""
    ready = {"type": "Ready", "status": str(not lost), "lastTransitionTime": LOST_AT}
    return {"phase": "Running", "conditions": [ready, {"type": "ContainersReady", "status": "True"}]}


def machine(name: str, lost: bool = False, **spec: Any) -> dict[str, Any]:
    ready = {"type": "Ready", "status": "Unknown" if lost else "True", "lastTransitionTime": LOST_AT}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name},
        "spec": spec,
        "status": {"conditions": [ready]},
    }


def workload(name: str, on: str, lost: bool = False, mode: str = "run", **settings: str) -> dict[str, Any]:
    """An injected pod of the service account payments/api."""
    env = [
        {"name": key, "value": value} for key, value in {"SAFE_NODES": NODES, "SAFE_TARGET": "/x", **settings}.items()
    ]
    sidecar = {"name": "raftsafe-sidecar", "env": env} | ({"restartPolicy": "Always"} if mode == "run" else {})
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"namespace": "payments", "name": name},
        "spec": {
            "nodeName": on,
            "serviceAccountName": "api",
            "initContainers": [sidecar],
            "containers": [{"name": "app"}],
        },
        "status": pod_status(lost),
    }
