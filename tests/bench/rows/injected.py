"""Row `injected`: how long 1 and 21 injected pods take to become ready, compared with the same pods without a sidecar,
and with a native sidecar that only sleeps.

Needs KUBECONFIG, a cluster with an installed store. Every container that sleeps uses the sidecar's image, because the
Kubernetes nodes have that one already.
"""

import contextlib
import json
import os
import random
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

from raftsafe.dev import programs
from raftsafe.install.installation import NAMESPACE

from ..plan import FootprintPlan
from ..runner import LeftOut
from ..table import Line, Sample
from ..tools import need

TURNS = {1: 9, 21: 3}
"""Repetitions for each number of pods."""
PLAIN, IDLE, INJECTED = KINDS = ("no sidecar", "idle sidecar", "injected")
PATIENCE = 900
SECRETS = 3


def run(plan: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    if not os.environ.get("KUBECONFIG"):
        raise LeftOut("KUBECONFIG is not set; it names a cluster with an installed store")
    kubectl = Kubectl(need("kubectl", "kubernetes-client", said))
    image = kubectl.sidecar_image()
    lines = []
    with namespace(kubectl) as own:
        kubectl("create", "serviceaccount", "writer", "-n", own)
        kubectl(
            "create",
            "rolebinding",
            "writer",
            "-n",
            own,
            "--clusterrole=raftsafe-editor",
            f"--serviceaccount={own}:writer",
        )
        writer = (*programs.command("safe"), "--as-service-account", f"{own}/writer")
        for number in range(SECRETS):
            put = [*writer, "put", f"{own}/s{number}", "--for", f"{own}/default"]
            subprocess.run(put, input=b"value", env=programs.clean(os.environ), check=True, capture_output=True)
        said("injected: warming up, because the first pod of a namespace waits for the CA's ConfigMap")
        seconds(kubectl, own, image, INJECTED, 1)
        for pods, turns in TURNS.items():
            took: dict[str, list[float]] = {kind: [] for kind in KINDS}
            for kind in KINDS * (1 if plan.commands < 10 else turns):
                took[kind].append(seconds(kubectl, own, image, kind, pods))
                said(f"injected: {pods} x {kind}: {took[kind][-1]:.1f} s")
            what, ours = f"{pods} injected pod{'s' * (pods > 1)} ready", Sample.of(took[INJECTED])
            lines += [Line("injected", what, "s", ours, Sample.of(took[kind]), kind) for kind in (IDLE, PLAIN)]
    return lines


class Kubectl:
    def __init__(self, *command: str) -> None:
        self._command = command

    def __call__(self, *arguments: str, document: Any = None) -> str:
        given = None if document is None else json.dumps(document)
        done = subprocess.run([*self._command, *arguments], input=given, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(f"kubectl {' '.join(arguments)}: {done.stderr.strip()}")
        return done.stdout

    def sidecar_image(self) -> str:
        found = json.loads(self("get", "deployments", "-n", NAMESPACE, "-o", "json"))
        for each in found["items"]:
            for container in each["spec"]["template"]["spec"]["containers"]:
                for variable in container.get("env") or ():
                    if variable["name"] == "SAFE_SIDECAR_IMAGE":
                        return str(variable["value"])
        raise LeftOut(f"no store that injects sidecars is installed in namespace {NAMESPACE} of this cluster")


@contextlib.contextmanager
def namespace(kubectl: Kubectl) -> Iterator[str]:
    name = f"raftsafe-bench-{os.getpid()}"
    kubectl("create", "namespace", name)
    try:
        yield name
    finally:
        kubectl("delete", "namespace", name, "--wait=false")


def deployment(image: str, kind: str, pods: int) -> Any:
    labels = {"app": "web"}
    sleeps = {"image": image, "command": ["sleep", "86400"], "imagePullPolicy": "IfNotPresent"}
    pod = {
        "terminationGracePeriodSeconds": 0,
        "initContainers": [{"name": "idle", "restartPolicy": "Always", **sleeps}] if kind == IDLE else [],
        "containers": [{"name": "web", **sleeps}],
    }
    annotations = {"raftsafe.io/inject": "true"} if kind == INJECTED else {}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web"},
        "spec": {
            "replicas": pods,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels, "annotations": annotations}, "spec": pod},
        },
    }


def seconds(kubectl: Kubectl, own: str, image: str, kind: str, pods: int) -> float:
    """From creating the Deployment until its last pod is ready. Deletes it afterwards."""
    time.sleep(random.random())  # the kubelet polls containers every second: start at any point of that period
    began = time.monotonic()
    kubectl("create", "-n", own, "-f", "-", document=deployment(image, kind, pods))
    kubectl("rollout", "status", "deployment/web", "-n", own, f"--timeout={PATIENCE}s")
    took = time.monotonic() - began
    kubectl("delete", "deployment", "web", "-n", own, "--cascade=foreground")
    kubectl("wait", "pods", "--all", "--for=delete", "-n", own, f"--timeout={PATIENCE}s")
    time.sleep(2 + pods / 4)  # without a grace period, the kubelet stops containers after their pods are deleted
    return took
