"""Measures `safe-control` and `safe doctor` with thousands of injected pods on a real API server.

    python -m tests.bench.many_pods [--quick] [--json FILE] [--sizes N,N,...] [--workloads N]

It needs root, and the programs of `tests/process/integrations/install`. Everything runs on loopback. No kubelet runs, so every
pod stays Pending, which is the most work for doctor. Nine in ten pods have a simulated sidecar at a store of one node.
A namespace has 100 pods. Finally, doctor runs again with Deployments that replace a Secret, 20 in each namespace.
Exit code 0 whatever the figures are, 1 if they could not be measured.
"""

import base64
import contextlib
import dataclasses
import json
import math
import os
import re
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import jsonpatch

from raftsafe.control.controller.bundle import BUNDLE
from raftsafe.control.injector import admission
from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.dev import programs, reviews
from raftsafe.dev.harness import DevCluster
from raftsafe.dev.issuer import ADMIN
from raftsafe.install import installation
from raftsafe.sidecar.wire import reasons

from ..process.integrations import kubelet
from ..process.integrations.control_plane import ControlPlane, control_plane
from .children import BenchError
from .generator import fleet
from .idle_nodes import cpu_seconds
from .rows import cluster, control
from .runner import run_rows
from .table import Line, Sample
from .write import sizes

PODS_PER_WORKLOAD = 20
PODS_PER_NAMESPACE = 100
WORKLOADS_PER_NAMESPACE = 20
PODS_PER_MACHINE = 50
CONNECTED_SHARE = 0.9
SECRET = "shared/key"
TOKEN_SECONDS = 7200
TIMEOUT_SECONDS = 300.0
CLIENTS = 4
"""Concurrent requests that create pods."""
NO_ADMISSION = (
    "--disable-admission-plugins=MutatingAdmissionWebhook,ValidatingAdmissionWebhook,ValidatingAdmissionPolicy"
)
"""There is no Service at which to call the webhook. The pods are injected here instead."""
INJECTOR = InjectorSettings("sidecar", installation.delivery_address(installation.NAMESPACE))
LEASE = f"/apis/coordination.k8s.io/v1/namespaces/{installation.NAMESPACE}/leases/safe-control"


@dataclasses.dataclass(frozen=True)
class Plan:
    sizes: tuple[int, ...] = (1_000, 10_000)
    """The numbers of pods, in ascending order."""
    workloads: int = 1_000


class Cost(NamedTuple):
    cpu_seconds: float
    peak_mib: float
    elapsed_seconds: float
    lease_gap_seconds: float = 0.0
    """The longest time without a renewal of safe-control's Lease."""


class Store(DevCluster):
    """One store node. It trusts the development issuer, so that sidecars put no load on the API server."""

    plane: ControlPlane

    def __init__(self) -> None:
        super().__init__(dataclasses.replace(cluster.OPTIONS, nodes=1))

    def sidecar_token(self, number: int) -> str:
        """Register a pod with the issuer, and return its token."""
        (namespace, account, machine), name = _place(number), fleet.pod_name(number)
        pod = self.issuer.api.pods[name] = reviews.pod(namespace, account, name, machine, {})
        pod["metadata"]["uid"] = self.issuer.pod_uid(namespace, account, name)
        audience = installation.DELIVERY_AUDIENCE
        return self.issuer.token(
            namespace, account, audience=audience, pod=name, machine=machine, lifetime=TOKEN_SECONDS
        )


def _place(number: int) -> tuple[str, str, str]:
    """Return a pod's namespace, workload and Kubernetes node. The service account has the workload's name."""
    return (
        f"team-{number // PODS_PER_NAMESPACE}",
        f"app-{number // PODS_PER_WORKLOAD}",
        f"worker-{number // PODS_PER_MACHINE}",
    )


def _pod(number: int) -> dict[str, Any]:
    """Return a pod of a Deployment, before injection. The first workload of each namespace asks for restarts."""
    namespace, workload, machine = _place(number)
    restarts = {"raftsafe.io/notify": "restart"} if number % PODS_PER_NAMESPACE < PODS_PER_WORKLOAD else {}
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": workload, "uid": workload, "controller": True}
    container = {
        "name": "app",
        "image": "example.com/app:1",
        "env": [{"name": f"SETTING_{setting}", "value": "value"} for setting in range(10)],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
        "readinessProbe": {"httpGet": {"path": "/ready", "port": 8080}},
    }
    metadata = {
        "name": fleet.pod_name(number),
        "namespace": namespace,
        "labels": {"app": workload},
        "annotations": {"raftsafe.io/inject": "true", "raftsafe.io/secrets": SECRET, **restarts},
        "ownerReferences": [owner],
    }
    return {
        "metadata": metadata,
        "spec": {"nodeName": machine, "serviceAccountName": workload, "containers": [container]},
    }


def injected(pod: dict[str, Any]) -> dict[str, Any]:
    """Return the pod as the webhook changes it."""
    namespace = pod["metadata"]["namespace"]
    request = {"uid": "1", "kind": {"kind": "Pod"}, "operation": "CREATE", "namespace": namespace, "object": pod}
    review = {"apiVersion": admission.API_VERSION, "kind": "AdmissionReview", "request": request}
    patch = admission.review(review, INJECTOR, installation.NAMESPACE)["response"]["patch"]
    return jsonpatch.apply_patch(pod, json.loads(base64.b64decode(patch)), in_place=True)


def _create_pods(plane: ControlPlane, numbers: range) -> None:
    """Create these pods, with their namespaces and service accounts."""
    for number in numbers:
        namespace, workload, _ = _place(number)
        if number % PODS_PER_NAMESPACE == 0:
            plane.create("/api/v1/namespaces", metadata={"name": namespace})
        if number % PODS_PER_WORKLOAD == 0:
            plane.create(f"/api/v1/namespaces/{namespace}/serviceaccounts", metadata={"name": workload})

    def create(number: int) -> None:
        plane.create(f"/api/v1/namespaces/{_place(number)[0]}/pods", **injected(_pod(number)))

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(create, numbers))


def _create_workloads(store: Store, count: int) -> None:
    """Create moved Deployments, each with its own secret. They are paused, so that the number of pods stays."""
    declared = {}
    for number in range(count):
        namespace, name = f"moved-{number // WORKLOADS_PER_NAMESPACE}", f"app-{number}"
        if number % WORKLOADS_PER_NAMESPACE == 0:
            store.plane.create("/api/v1/namespaces", metadata={"name": namespace})
        container = _pod(number)["spec"]["containers"][0] | {
            "command": ["app"],
            "envFrom": [{"secretRef": {"name": name}}],
        }
        annotations = {"raftsafe.io/inject": "true", "raftsafe.io/replace-secrets": name}
        template = {
            "metadata": {"labels": {"app": name}, "annotations": annotations},
            "spec": {"containers": [container]},
        }
        spec = {"paused": True, "selector": {"matchLabels": {"app": name}}, "template": template}
        store.plane.create(f"/apis/apps/v1/namespaces/{namespace}/deployments", metadata={"name": name}, spec=spec)
        declared[f"{namespace}/{name}"] = {"fields": {"KEY": "value"}, "for": [f"{namespace}/default"]}
    if (applied := store.safe("apply", "-f", "-", stdin=json.dumps({"secrets": declared}).encode())).code:
        raise BenchError(applied.err)


@contextlib.contextmanager
def _installation(folder: Path) -> Iterator[Store]:
    """Start the store and the API server, and install raftsafe. The kubeconfig's token is valid for both."""
    with Store() as store:
        token = store.issuer.token(*ADMIN, audience=installation.ADMIN_AUDIENCE, lifetime=TOKEN_SECONDS)
        (folder / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n", "ascii")
        with control_plane(folder, NO_ADMISSION, "--token-auth-file=tokens.csv") as plane:
            store.plane = plane
            config = json.loads(plane.kubeconfig.read_text("utf-8"))
            config["users"][0]["user"] = {"token": token}
            plane.kubeconfig.write_text(json.dumps(config), "utf-8")
            # The Event about a workload that may not be restarted marks the end of safe-control's first pass.
            plane.shell("safe install --no-restart-workloads | kubectl apply -f -")
            plane.shell("kubectl -n raftsafe scale statefulset --all --replicas 1")
            if (put := store.safe("put", SECRET, "--for", "*/*", stdin=b"value")).code:
                raise BenchError(put.err)
            with kubelet.as_pod(store):
                yield store


@contextlib.contextmanager
def _sidecars(store: Store, count: int) -> Iterator[None]:
    """Connect the sidecars of the first `count` pods."""
    options = {
        "ca_file": str(store.folders.ca_file),
        "ports": [store.ports.nodes[0].delivery],
        "tokens": {number: store.sidecar_token(number) for number in range(count)},
        "want": dict.fromkeys(range(count), (SECRET,)),
    }
    with fleet.start(count, options, store.plane.folder) as sidecars:
        sidecars.wait(lambda state: state.streams.total() == count, TIMEOUT_SECONDS)
        yield


def _peak_mib(pid: int) -> float:
    """Return the highest resident size of a process so far, or 0 if it has exited."""
    peak = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text("utf-8", "replace"))
    return int(peak[1]) / 1024 if peak else 0.0


def _has_finished_first_pass(plane: ControlPlane, namespaces: int) -> bool:
    """Return whether safe-control has published every CA bundle, and has checked the sidecars of all pods."""
    bundles = plane.http.get("/api/v1/configmaps", params={"fieldSelector": f"metadata.name={BUNDLE}"})
    events = plane.http.get("/api/v1/events", params={"fieldSelector": f"reason={reasons.event(reasons.RESTARTS_OFF)}"})
    return len(bundles.json()["items"]) >= namespaces and bool(events.json()["items"])


def _measure_control(store: Store, namespaces: int) -> Cost:
    """Run safe-control until it has finished its first pass over all pods. Raises BenchError if it does not."""
    plane = store.plane
    for number in range(namespaces):
        plane.http.delete(f"/api/v1/namespaces/team-{number}/events").raise_for_status()
    with control.started(control.server_of(plane), store) as pid:
        began = renewed_at = time.monotonic()
        renewal, longest_gap, log = None, 0.0, plane.folder / "control.log"
        while not _has_finished_first_pass(plane, namespaces):
            time.sleep(1.0)
            now = time.monotonic()
            if now - began > TIMEOUT_SECONDS:
                raise BenchError(f"safe-control did not finish its first pass: {log.read_text('utf-8')[-1500:]}")
            longest_gap = max(longest_gap, now - renewed_at)
            if (latest := plane.http.get(LEASE).json().get("spec", {}).get("renewTime")) != renewal:
                renewal, renewed_at = latest, now
        return Cost(cpu_seconds(pid), _peak_mib(pid), time.monotonic() - began, longest_gap)


def _measure_doctor(store: Store, workloads: int = 0) -> Cost:
    """Run `safe doctor`. Raises BenchError if it could not check the sidecars, or this many workloads."""
    plane = store.plane
    env = programs.clean(os.environ) | {"KUBECONFIG": str(plane.kubeconfig)}
    command = [*programs.command("safe"), "--context", "test", "doctor", "--json"]
    with (plane.folder / "doctor.json").open("w+b") as report:
        began, peak = time.monotonic(), 0.0
        doctor = subprocess.Popen(command, env=env, stdout=report)
        while not (ended := os.wait4(doctor.pid, os.WNOHANG))[0]:
            peak = max(peak, _peak_mib(doctor.pid))
            time.sleep(0.02)
        doctor.returncode = os.waitstatus_to_exitcode(ended[1])
        cost = Cost(ended[2].ru_utime + ended[2].ru_stime, peak, time.monotonic() - began)
        report.seek(0)
        findings = json.load(report)["checks"]
    if any(finding["check"] == "sidecars" and finding["level"] == "skipped" for finding in findings):
        failures = [finding["what"] for finding in findings if finding["level"] == "FAIL"]
        raise BenchError(f"doctor could not check the sidecars: {failures[:5]}")
    admitted = [finding["what"] for finding in findings if finding["check"] == "admission"]
    if not any(f" {workloads} workload" in what for what in admitted):
        raise BenchError(f"doctor did not check {workloads} workloads: {admitted[:5]}")
    return cost


def _doctor_lines(row: str, cost: Cost) -> list[Line]:
    figures = (
        ("CPU time", "s", cost.cpu_seconds),
        ("peak memory", "MiB", cost.peak_mib),
        ("elapsed time", "s", cost.elapsed_seconds),
    )
    return [Line(row, f"safe doctor: {what}", unit, Sample.of([value])) for what, unit, value in figures]


def run(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    lines, created = [], 0
    with tempfile.TemporaryDirectory() as folder, _installation(Path(folder)) as store:
        for size in plan.sizes:
            said(f"creating {size} pods")
            _create_pods(store.plane, range(created, size))
            created = size
            said("connecting their sidecars")
            with _sidecars(store, round(size * CONNECTED_SHARE)):
                said("running safe-control, and then safe doctor")
                namespaces = math.ceil(size / PODS_PER_NAMESPACE)
                controller, doctor = _measure_control(store, namespaces), _measure_doctor(store)
            said(f"safe-control: {controller}; safe doctor: {doctor}")
            figures = (
                ("safe-control: CPU time until its first pass is done", "s", controller.cpu_seconds),
                ("safe-control: elapsed time of that pass", "s", controller.elapsed_seconds),
                ("safe-control: peak memory", "MiB", controller.peak_mib),
                ("safe-control: longest time between Lease renewals", "s", controller.lease_gap_seconds),
            )
            lines += [Line(f"{size} pods", what, unit, Sample.of([value])) for what, unit, value in figures]
            lines += _doctor_lines(f"{size} pods", doctor)
        said(f"creating {plan.workloads} workloads")
        _create_workloads(store, plan.workloads)
        with _sidecars(store, round(created * CONNECTED_SHARE)):
            lines += _doctor_lines(f"and {plan.workloads} workloads", _measure_doctor(store, plan.workloads))
    return lines


if __name__ == "__main__":
    sys.exit(
        run_rows(
            __doc__.partition("\n")[0], {"pods": run}, Plan(), Plan((100, 300), 40), {"sizes": sizes, "workloads": int}
        )
    )
