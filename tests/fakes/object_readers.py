"""Gives pods and lists to the code that reads them."""

import asyncio
import tempfile
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from raftsafe.cli.doctor.egress import Destination
from raftsafe.cli.doctor.finding import Finding
from raftsafe.cli.doctor.moves import checks, prediction
from raftsafe.cli.doctor.moves.gathering import gather
from raftsafe.cli.doctor.moves.objects import Object
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import Endpoint
from raftsafe.kube.session import Session
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.kube.census import Census, list_objects
from raftsafe.node.kube.kube_api import KubeApi
from raftsafe.node.tokens.resource_watch import ResourceWatch

INJECTOR = InjectorSettings("sidecar", "safe-delivery.raftsafe:8400")


def in_doctor(pod: dict[str, Any]) -> list[Finding]:
    """Examine a live Deployment with this template, none of whose secrets is in the store."""
    body = {"metadata": {"name": "web"}, "spec": {"template": pod}, "status": {"replicas": 1}}
    scene = Scene(Destination("raftsafe"), INJECTOR, 0, live=[Object("Deployment", "shop", "web", body)])
    return checks.examine(scene, prediction.predict(scene))


def examine_cluster(api: Any, namespace: str = "") -> list[Finding]:
    """Run the checks of live workloads, with an empty store."""
    target = SimpleNamespace(
        user=SimpleNamespace(api=api), cluster=SimpleNamespace(namespace="raftsafe"), default_namespace="default"
    )
    return checks.examine(*gather.for_cluster(target, namespace, SimpleNamespace(installed=None, secrets=[]), 1))


def in_node(pod: dict[str, Any]) -> object:
    """Summarize a running pod with these containers as its native sidecars, for a canary or a rotation."""
    natives = [{**container, "restartPolicy": "Always"} for container in pod["spec"]["containers"]]
    sidecar = {"name": "sidecar", "env": [{"name": "SAFE_TARGET", "value": "/run/files"}]}
    listed = {
        "metadata": {**pod["metadata"], "name": "web", "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {**pod["spec"], "initContainers": natives, "containers": [sidecar]},
        "status": {"phase": "Running"},
    }
    return Census(None, "", SystemClock())._parse_pod(listed)


def _as_node(url: str, read: Callable[[KubeApi], Any]) -> int:
    async def run(token: Path) -> int:
        api = KubeApi(url, None, token)
        try:
            return await read(api)
        finally:
            await api.close()

    with tempfile.NamedTemporaryFile() as token:
        return asyncio.run(run(Path(token.name)))


async def _count_pods(api: KubeApi) -> int:
    return len(await list_objects(api, "/api/v1", "pods", "shop", lambda pod: pod["metadata"]["name"]))


async def _count_uids(api: KubeApi) -> int:
    watch = ResourceWatch("pods", api, SystemClock())
    await watch.list(10_000)
    return len(watch)


LISTERS: dict[str, Callable[[str], int]] = {
    "safe-control and doctor": lambda url: sum(1 for _ in Api(Endpoint(url)).items("/api/v1/pods")),
    "safe": lambda url: sum(1 for _ in Session(Endpoint(url)).items("/api/v1/pods")),
    "node, pods": lambda url: _as_node(url, _count_pods),
    "node, metadata": lambda url: _as_node(url, _count_uids),
}
"""Each counts the pods of the API server at a URL."""
