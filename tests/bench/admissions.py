"""Measures the CPU time that `safe-control` spends on each new pod, compared with the last release.

    python -m tests.bench.admissions [--quick] [--json FILE] [--release COMMIT]

A real API server calls the webhook on loopback, so the figures include TLS, any reinvocation, reading the namespace's
policies, and what the controller does for the pod. It needs the programs of `tests/lab/install`, and the Git history.
Exit code 0 whatever the figures are, 1 if they could not be measured.
"""

import dataclasses
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from raftsafe.dev.harness import DevCluster
from raftsafe.install import installation, manifests

from ..process.integrations.control_plane import ControlPlane, control_plane
from ..process.upgrade import builds
from ..waiting import until
from .children import BenchError
from .idle_nodes import cpu_seconds
from .rows import cluster, control
from .runner import run_rows
from .table import Line, Sample

PODS = "/api/v1/namespaces/default/pods"
SKIP_FIRST = "skip-first-entry"
"""A pod with this label reaches only the webhook's second entry, as if the first had failed."""
WAYS = {
    "one pod at a time": (1, {}),
    "20 pods at a time": (20, {}),
    "second entry, with a handshake for each pod": (1, {SKIP_FIRST: "true"}),
}
"""The number of clients, and their pods' labels."""


@dataclasses.dataclass(frozen=True)
class Plan:
    pods: int = 60
    repetitions: int = 3
    idle_seconds: float = 10.0
    release: str = builds.LAST_RELEASE


def _pod(labels: dict[str, str]) -> dict[str, Any]:
    """Return a pod that uses a replaced Secret as a variable, a volume and a single file."""
    container = {
        "name": "app",
        "image": "example.com/app:1",
        "command": ["app"],
        "env": [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}}],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
        "volumeMounts": [
            {"name": "db", "mountPath": "/db"},
            {"name": "db", "mountPath": "/one", "subPath": "password"},
        ],
    }
    annotations = {"raftsafe.io/inject": "true", "raftsafe.io/replace-secrets": "db"}
    return {
        "metadata": {"generateName": "web-", "labels": labels, "annotations": annotations},
        "spec": {"containers": [container], "volumes": [{"name": "db", "secret": {"secretName": "db"}}]},
    }


def _install(plane: ControlPlane, port: int) -> None:
    """Apply the manifests, with a webhook Service that leads to this port on loopback."""
    documents = manifests.load()
    for document in documents:
        if (document["kind"], document["metadata"]["name"]) == ("Service", installation.CONTROL):
            document["spec"] = {"type": "ExternalName", "externalName": "localhost"}
        if document["kind"] == "StatefulSet":
            document["spec"]["replicas"] = 1
        for entry in document.get("webhooks", ()):
            entry["clientConfig"]["service"]["port"] = port
            if entry["name"].startswith("first."):
                entry["objectSelector"] = {"matchExpressions": [{"key": SKIP_FIRST, "operator": "DoesNotExist"}]}
    (plane.folder / "install.yaml").write_text(manifests.render(documents), "utf-8")
    plane.shell("kubectl apply -f install.yaml && kubectl create serviceaccount default")


def _measure(plane: ControlPlane, pid: int, plan: Plan) -> Iterator[tuple[str, float]]:
    """Yield the milliseconds of CPU time for one pod in each way, and for one second without pods."""
    until(lambda: plane.http.post(PODS, json=_pod({})).is_success, "a pod is admitted", pause=0.5, error=BenchError)
    for way, (clients, labels) in WAYS.items():
        for _ in range(plan.repetitions):
            before = cpu_seconds(pid)
            with ThreadPoolExecutor(clients) as pool:
                created = list(pool.map(lambda pod: plane.create(PODS, **pod), [_pod(labels)] * plan.pods))
            yield way, 1000 * (cpu_seconds(pid) - before) / plan.pods
            if not all(pod["spec"].get("initContainers") for pod in created):
                raise BenchError("a pod was created without the sidecar")
    before = cpu_seconds(pid)
    time.sleep(plan.idle_seconds)
    yield "a second without new pods", 1000 * (cpu_seconds(pid) - before) / plan.idle_seconds


def run(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with (
        tempfile.TemporaryDirectory() as folder,
        control_plane(Path(folder)) as plane,
        DevCluster(dataclasses.replace(cluster.OPTIONS, nodes=1)) as store,
    ):
        released = builds.of_revision(plan.release, plane.folder / "release").commands["safe-control"]
        _install(plane, port := control.free_port())
        for version, program in ((plan.release, released), ("checkout", ())):
            with control.started(control.server_of(plane), store, program, port) as pid:
                said(f"creating pods with safe-control of {version}, process {pid}")
                for what, milliseconds in _measure(plane, pid, plan):
                    figures[what][version].append(milliseconds)
            plane.http.delete(PODS).raise_for_status()
    return [
        Line("CPU time", what, "ms", Sample.of(found["checkout"]), Sample.of(found[plan.release]), plan.release)
        for what, found in figures.items()
    ]


if __name__ == "__main__":
    sys.exit(run_rows(__doc__.partition("\n")[0], {"admissions": run}, Plan(), Plan(40, 1, 2.0), {"release": str}))
