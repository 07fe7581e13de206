"""Measures what canaries ask of a real API server with thousands of pods, beside the last release.

    python -m tests.bench.api_load [--quick] [--json FILE] [--pods N] [--seconds N]

It needs the programs of `tests/process/integrations/install`. Everything runs on loopback. Each canary waits for a restart
that nobody carries out. All pods have `notify: restart`, and one of them changes every second. Bytes are counted on the
wire, from the put on. Exit code 0 whatever the figures are, 1 if they could not be measured.
"""

import contextlib
import dataclasses
import json
import re
import socket
import socketserver
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, NamedTuple

import httpx

from raftsafe.dev import programs
from raftsafe.install import installation

from ..process.integrations.control_plane import ControlPlane, control_plane
from .children import BenchError, disk
from .generator import fleet
from .large.systems import ReleaseCluster, builds
from .load.api import HOST, client_context
from .many_pods import NO_ADMISSION, injected
from .rows import cluster
from .runner import positive, run_rows
from .table import Line, Sample

NAMESPACES: Final = tuple(f"team-{number}" for number in range(32))
PODS_PER_WORKLOAD: Final = 20
TIMEOUT_SECONDS: Final = 120.0
DAY_MS: Final = 86_400_000
READS: Final = re.compile(
    r'^apiserver_request_total{.*resource="(?:pods|deployments)".*verb="(?:GET|LIST|WATCH)".* (\S+)$'
)


@dataclasses.dataclass(frozen=True)
class Plan:
    pods: int = 5000
    seconds: int = 60


class Load(NamedTuple):
    requests_per_second: float
    """The requests for pods and workloads."""
    kib_per_second: float
    late_kib_per_second: float
    """The same in the second half, which excludes the first list."""


def _scenarios(*, is_checkout: bool = True) -> dict[str, dict[str, dict[str, Any]]]:
    """Return, for each row, the options of the put that begins each secret's change."""
    everybody = {"grants": ["*/*"]}
    unchecked = {"allow_suspicious": True} if is_checkout else {}  # the last release neither needs nor knows it
    return {
        "1 canary for all pods": {"team-0/all": {**everybody, "canary": True}},
        "32 canaries, a namespace each": {f"{ns}/wide": {"grants": [f"{ns}/*"], "canary": True} for ns in NAMESPACES},
        "32 canaries, a workload each": {f"{ns}/own": {"grants": [f"{ns}/app-0"], "canary": True} for ns in NAMESPACES},
        "waiting for an applier and a date": {
            "team-0/applied": {**everybody, "applier": "team-0/absent", **unchecked},
            "team-0/later": {**everybody, "canary": True, "not_before_ms": round(time.time() * 1000) + DAY_MS},
        },
    }


class Relay(socketserver.ThreadingTCPServer):
    """Passes connections on to a local port, and counts the bytes that come back."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, port: int) -> None:
        super().__init__((HOST, 0), socketserver.BaseRequestHandler)
        self._port, self._lock, self.received_bytes = port, threading.Lock(), 0

    def finish_request(self, request: Any, client_address: Any) -> None:
        with socket.create_connection((HOST, self._port)) as upstream:
            threading.Thread(target=self._copy, args=(request, upstream, False), daemon=True).start()
            self._copy(upstream, request, True)

    def _copy(self, source: socket.socket, target: socket.socket, counts: bool) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 18):
                with self._lock:
                    self.received_bytes += len(data) if counts else 0
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)


class Store(ReleaseCluster):
    """One node that reaches the API server through `relay`."""

    def __init__(self, build: builds.Build, folder: Path, plane: ControlPlane, relay: Relay) -> None:
        self._plane, token = plane, plane.folder / "node.token"
        token.write_text(plane.token(installation.NAMESPACE, "safe-node"), "ascii")
        settings = {
            "SAFE_API_SERVER": f"https://{HOST}:{relay.server_address[1]}",
            "SAFE_API_CA": str(plane.ca_file),
            "SAFE_API_TOKEN_FILE": str(token),
        }
        super().__init__(build, folder, dataclasses.replace(cluster.OPTIONS, nodes=1, settings=settings))

    def _admin_token(self, person: str, lifetime: float) -> str:
        return self._plane.token("ops", "admin", installation.ADMIN_AUDIENCE)

    def http(self) -> httpx.Client:
        return httpx.Client(
            base_url=f"https://{HOST}:{self.ports.nodes[0].admin}/v1/secrets/",
            headers={"Authorization": f"Bearer {self.folders.admin_token.read_text('ascii')}"},
            verify=client_context(self.folders.ca_file),
            timeout=TIMEOUT_SECONDS,
            trust_env=False,
        )


def _place(number: int) -> tuple[str, str]:
    """Return a pod's namespace and workload. The service account has the workload's name."""
    position, namespace = divmod(number, len(NAMESPACES))
    return NAMESPACES[namespace], f"app-{position // PODS_PER_WORKLOAD}"


def _secrets(namespace: str, workload: str) -> list[str]:
    """Return the secrets that a workload names, which are all that the scenarios grant to it."""
    own = [f"{namespace}/own"] if workload == "app-0" else []
    return ["team-0/all", "team-0/applied", "team-0/later", f"{namespace}/wide", *own]


def _pod_path(number: int) -> str:
    return f"/api/v1/namespaces/{_place(number)[0]}/pods/{fleet.pod_name(number)}"


def _create_workload(plane: ControlPlane, namespace: str, name: str, numbers: list[int]) -> None:
    """Create a Deployment, its service account and its pods."""
    container = {
        "name": "app",
        "image": "example.com/app:1",
        "env": [{"name": f"SETTING_{setting}", "value": "value"} for setting in range(10)],
    }
    secrets = ", ".join(_secrets(namespace, name))
    annotations = {"raftsafe.io/inject": "true", "raftsafe.io/secrets": secrets, "raftsafe.io/notify": "restart"}
    spec = {"nodeName": "worker", "serviceAccountName": name, "containers": [container]}
    template = {"metadata": {"labels": {"app": name}, "annotations": annotations}, "spec": spec}
    plane.create(f"/api/v1/namespaces/{namespace}/serviceaccounts", metadata={"name": name})
    plane.create(
        f"/apis/apps/v1/namespaces/{namespace}/deployments",
        metadata={"name": name},
        spec={"selector": {"matchLabels": {"app": name}}, "template": template},
    )
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": f"{name}-1a", "uid": name, "controller": True}
    labels = {"app": name, "pod-template-hash": "1a"}
    metadata = {"namespace": namespace, "labels": labels, "annotations": annotations, "ownerReferences": [owner]}
    pod = injected({"metadata": metadata, "spec": spec})
    for number in numbers:
        pod["metadata"]["name"] = fleet.pod_name(number)
        plane.create(f"/api/v1/namespaces/{namespace}/pods", **pod)


def _populate(plane: ControlPlane, pods: int) -> None:
    plane.install("safe install")
    for namespace in NAMESPACES:
        plane.create("/api/v1/namespaces", metadata={"name": namespace})
    workloads: dict[tuple[str, str], list[int]] = {}
    for number in range(pods):
        workloads.setdefault(_place(number), []).append(number)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda place: _create_workload(plane, *place, workloads[place]), workloads))


def _sidecar_token(plane: ControlPlane, number: int) -> str:
    namespace, account = _place(number)
    pod = {"apiVersion": "v1", "kind": "Pod", "name": fleet.pod_name(number)}
    spec = {"audiences": [installation.DELIVERY_AUDIENCE], "boundObjectRef": pod}
    return plane.create(f"/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token", spec=spec)["status"]["token"]


@contextlib.contextmanager
def _running(build: builds.Build, plane: ControlPlane) -> Iterator[tuple[httpx.Client, Relay]]:
    """Start a store with one connected sidecar in each namespace."""
    with disk() as folder, Relay(httpx.URL(plane.url).port or 443) as relay, contextlib.ExitStack() as stack:
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        stack.callback(relay.shutdown)
        store = stack.enter_context(Store(build, folder / "store", plane, relay))
        options = {
            "ca_file": str(store.folders.ca_file),
            "ports": [store.ports.nodes[0].delivery],
            "tokens": {number: _sidecar_token(plane, number) for number in range(len(NAMESPACES))},
            "want": {number: _secrets(*_place(number)) for number in range(len(NAMESPACES))},
            "is_notified": False,
        }
        sidecars = stack.enter_context(fleet.start(len(NAMESPACES), options, folder))
        sidecars.wait(lambda state: state.streams.total() == sidecars.size, TIMEOUT_SECONDS)
        yield stack.enter_context(store.http()), relay


def _put(http: httpx.Client, name: str, options: Mapping[str, Any]) -> None:
    value = "b2xk" if options.keys() == {"grants"} else "bmV3"
    if not (response := http.put(name, json={"fields": {"value": value}, **options})).is_success:
        raise BenchError(f"a put failed: {response.text}")


def _count_reads(plane: ControlPlane) -> float:
    return sum(float(found[1]) for found in map(READS.match, plane.http.get("/metrics").text.splitlines()) if found)


def _change_pods(plane: ControlPlane, plan: Plan, seconds: float) -> None:
    """Change a pod every second, for this long."""
    deadline = time.monotonic() + seconds
    while (now := time.monotonic()) < deadline:
        patch = json.dumps({"metadata": {"annotations": {"changed": str(now)}}})
        headers = {"Content-Type": "application/merge-patch+json"}
        plane.http.patch(_pod_path(int(now) * 37 % plan.pods), content=patch, headers=headers).raise_for_status()
        time.sleep(max(0.0, min(now + 1, deadline) - time.monotonic()))


def _measure(http: httpx.Client, relay: Relay, plane: ControlPlane, plan: Plan, changes: Mapping[str, Any]) -> Load:
    """Begin these changes, measure, and purge their secrets. Raises BenchError if one has ended meanwhile."""
    for name, options in changes.items():
        _put(http, name, {"grants": options["grants"]})
    reads_before, bytes_before, began = _count_reads(plane), relay.received_bytes, time.monotonic()
    for name, options in changes.items():
        _put(http, name, options)
    _change_pods(plane, plan, plan.seconds / 2)
    bytes_halfway, halfway = relay.received_bytes, time.monotonic()
    _change_pods(plane, plan, plan.seconds / 2)
    bytes_after, ended = relay.received_bytes, time.monotonic()
    reads = _count_reads(plane) - reads_before
    for name in changes:
        secret = http.get(name).json()
        if not secret.get("applying") and (secret["canary"] or {}).get("state") != "running":
            raise BenchError(f"the change of {name} ended too early: {secret}")
        http.post(f"{name}/purge").raise_for_status()
    return Load(
        reads / (ended - began),
        (bytes_after - bytes_before) / 1024 / (ended - began),
        (bytes_after - bytes_halfway) / 1024 / (ended - halfway),
    )


def run(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    loads: dict[str, list[Load]] = {row: [] for row in _scenarios()}
    with disk() as folder, control_plane(folder, NO_ADMISSION) as plane:
        said(f"creating {plan.pods} pods")
        _populate(plane, plan.pods)
        checkout = builds.Build("checkout", {"safe-node": programs.command("safe-node")})
        for build in (checkout, builds.of_revision(builds.LAST_RELEASE, folder / "build")):
            with _running(build, plane) as (http, relay):
                for row, changes in _scenarios(is_checkout=build is checkout).items():
                    loads[row].append(_measure(http, relay, plane, plan, changes))
                    said(f"{build.name}: {row}: {loads[row][-1]}")
    figures = (("requests", "/s"), ("received", "KiB/s"), ("received in the second half", "KiB/s"))
    return [
        Line(row, what, unit, Sample.of([own]), Sample.of([old]), builds.LAST_RELEASE)
        for row, (ours, theirs) in loads.items()
        for (what, unit), own, old in zip(figures, ours, theirs, strict=True)
    ]


if __name__ == "__main__":
    fields = {"pods": positive, "seconds": positive}
    sys.exit(run_rows(__doc__.partition("\n")[0], {"load": run}, Plan(), Plan(640, 20), fields))
