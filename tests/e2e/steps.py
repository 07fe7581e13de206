"""Steps that the end-to-end tests share: installing a store, rotating a value, running a Job and uninstalling."""

import contextlib
import json
from collections.abc import Iterator
from typing import Any

import pytest
import yaml

from raftsafe.kube.errors import UnavailableError

from ..lab.lab import Lab
from .charts.namespace import Namespace
from .documents import APP, PATHS, STORE, Document, installation, workload
from .driver import LABELS, PATIENCE, PODS, Driver
from .healing.store import Store

WAITS = ["python3", "-c", "import signal, sys; signal.signal(signal.SIGTERM, lambda *_: sys.exit(0)); signal.pause()"]
SHOWS = ["python3", "-c", "print('file:', open('/run/secrets/raftsafe/db').read())"]
PRINTS = ["python3", "-c", "import os; print(*map('='.join, os.environ.items()), sep='\\0', end='\\0')"]
BUNDLES = "app.kubernetes.io/managed-by=safe-control"


def needs(driver: Driver, volumes: int) -> None:
    """Skips a test for which the cluster has too few."""
    if driver.storage.room < volumes:
        pytest.skip(f"it takes {volumes} volumes; there are: {driver.storage.told}")


def uids(driver: Driver) -> frozenset[str]:
    return frozenset(each["metadata"]["uid"] for each in driver.pods().values())


def delete(driver: Driver, *names: str, grace: int | None = None) -> None:
    """Delete pods at once, and wait until others with their names are ready."""
    pods = driver.pods()
    gone = frozenset(pods[name]["metadata"]["uid"] for name in names)
    for name in names:
        driver.api.delete(f"{PODS}/{name}", grace)
    driver.wait_ready(len(pods), gone)


def rotates(driver: Driver, value: str) -> None:
    """A new value is acknowledged and is in the workload's file."""
    driver.put("db", value)
    driver.arrives(driver.app_pod("web"), "db", value)


def begins(driver: Driver, documents: list[Document]) -> None:
    driver.install(documents)
    becomes_usable(driver)


def becomes_usable(driver: Driver) -> None:
    """A store that is ready, with somebody who may write, and a webhook that answers."""
    driver.wait_ready(3)
    control = f"/apis/apps/v1/namespaces/{STORE}/deployments/safe-control"
    driver.until(
        lambda: ((driver.api.get(control) or {}).get("status") or {}).get("readyReplicas") == 2,
        "safe-control is ready",
    )
    for name in ("admin", "web", "batch", "once"):
        driver.make({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name, "namespace": APP}})
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "raftsafe-operator"}
    who = [{"kind": "ServiceAccount", "name": "admin", "namespace": APP}]
    binding = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": APP}}
    driver.make({**binding, "roleRef": role, "subjects": who})
    driver.until(lambda: injected(driver), "the API server reaches the webhook")


def injected(driver: Driver) -> bool:
    """Whether a pod that asks would be made with a sidecar. Nothing is made."""
    pod = workload("Deployment", "web", WAITS)["spec"]["template"]
    pod["metadata"]["name"] = "not-made"
    del pod["spec"]["containers"][0]["securityContext"]["runAsUser"]  # a platform that assigns users would refuse it
    answer = driver.core.create_namespaced_pod(APP, pod, dry_run="All", _preload_content=False)
    made = json.loads(answer.data)
    if made.get("kind") == "Status":
        raise UnavailableError(made["message"])  # of the API server, when it does not reach the webhook
    return "raftsafe-sidecar" in [each["name"] for each in made["spec"].get("initContainers") or ()]


def printed_by(driver: Driver, job: Document) -> str:
    """What a Job has written when it is complete."""
    driver.make(job)
    driver.until(lambda: ((driver.find(job) or {}).get("status") or {}).get("succeeded") == 1, "the Job is complete")
    (pod,) = driver.api.items(f"/api/v1/namespaces/{APP}/pods", labelSelector=f"app={job['metadata']['name']}")
    return driver.api.text(f"/api/v1/namespaces/{APP}/pods/{pod['metadata']['name']}/log", container="app")


@contextlib.contextmanager
def namespace() -> Iterator[Namespace]:
    space = Namespace(Store(Lab()), "readers", PATIENCE)
    try:
        yield space
    finally:
        print(space.describe())
        listed = space.safe("list", "-o", "name").split()
        space.lab.kubectl("delete", "namespace", space.name, "--wait=false")
        space.safe("purge", *(name for name in listed if name.startswith(f"{space.name}/")), "--yes")
        # Later tests count the pods of all namespaces.
        space.wait("its pods are gone", lambda: not space.kubectl("get", "pods", "-o", "name"), pause=1)


def uninstalls_completely(driver: Driver, *options: str) -> None:
    """In the order of docs/operating.md, with a SafeSecret and an injected pod that are there until the end.

    `options`: those of the store, other than for its volumes.
    """
    resource = driver.make(yaml.safe_load(driver.safe("seal", f"{APP}/last", "--for", f"{APP}/web", stdin=b"last")))
    driver.arrives(driver.app_pod("web"), "last", "last")
    driver.remove(resource)
    driver.until(lambda: driver.find(resource) is None, "the SafeSecret is gone")
    installed = installation(*driver.storage.options, *options)
    for document in installed:
        driver.remove(document)
    driver.until(lambda: left(driver, installed) == [], "nothing of the installation is left")
    bundles = list(driver.api.items("/api/v1/configmaps", labelSelector=BUNDLES))
    assert [each["metadata"]["namespace"] for each in bundles] == [APP]
    for each in bundles:
        driver.api.delete(f"/api/v1/namespaces/{APP}/configmaps/{each['metadata']['name']}")
    assert list(driver.api.items("/api/v1/configmaps", labelSelector=BUNDLES)) == []
    assert driver.end() == []
    driver.api.delete(f"/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/{APP}")
    driver.api.delete(f"/api/v1/namespaces/{APP}")
    driver.until(lambda: driver.api.get(f"/api/v1/namespaces/{APP}") is None, "the workloads are gone")


def left(driver: Driver, installed: list[Document]) -> list[Any]:
    """What we made, and what carries our label and belongs to no namespace."""
    out = [f"{each['kind']} {each['metadata']['name']}" for each in installed if driver.find(each) is not None]
    webhooks = ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
    for kind in ("ClusterRole", "ClusterRoleBinding", "CustomResourceDefinition", "PriorityClass", *webhooks):
        group, plural = PATHS[kind]
        found = driver.api.items(f"/{group}/{plural}", labelSelector=LABELS.partition(",")[0])
        out += [f"{kind} {each['metadata']['name']}" for each in found]
    return out
