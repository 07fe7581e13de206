"""A Deployment whose application reads a secret only at startup, for a canary run.

The sidecars and safe-control's restarts are real. This module plays the workload's controller and the kubelet, and
records the write with which each application starts.
"""

import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from raftsafe.client.connection import Connection
from raftsafe.client.errors import ClientError
from raftsafe.client.http import Client
from raftsafe.control.controller.restarting.restarts import Restarts
from raftsafe.control.controller.store import Store
from raftsafe.control.injector.patch import INJECTED
from raftsafe.dev.chaos import payload
from raftsafe.dev.chaos.history import Secret
from raftsafe.install import manifests
from raftsafe.kube.api import Api, utc_now
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.errors import UnavailableError

from ....fakes import cluster as objects
from ....fakes.apiserver import ApiServer
from ....fakes.cluster import Document, Key
from ....fakes.sidecars import has_secrets
from .applications import Cluster

NAMESPACE: Final = "shop"
NAME: Final = "web"
KEY: Final = Secret(f"{NAMESPACE}/key", ("token",), (f"{NAMESPACE}/{NAME}",))
REPLICAS: Final = 3
FAILS_AFTER_SECONDS: Final = 10.0
"""With a bad write, an application is Ready for this long. That is enough for a rolling update to replace all pods."""
CONTROL: Final = "raftsafe/safe-control"
RESTART_ROLE: Final = "raftsafe-restart"
_DEPLOYMENT: Final = ("apps", "deployments", NAMESPACE, NAME)
_SETTINGS: Final = {"SAFE_NOTIFY": "restart", "SAFE_SECRETS": KEY.name}


class _LocalStore(Store):
    """Its nodes differ in their ports, and not in their host names."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(
            Connection(cluster.servers(), cluster.folders.ca_file, cluster.folders.admin_token), "{name}", 5.0
        )
        self._urls = dict(zip(cluster.names, cluster.servers(), strict=True))

    def _client_for(self, nodes: Sequence[str], pod_ips: Mapping[str, str]) -> Client:
        return super()._client_for([self._urls[node] for node in nodes], pod_ips)


class Deployment:
    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self._cluster, self._nodes_api = cluster, cluster.issuer.api
        self._objects = objects.Cluster()
        self._objects.admission = self._with_issuers_uid
        self._control_api = ApiServer(folder, self._objects)
        self._control_account = self._control_api.account(CONTROL)
        self._control: Restarts | None = None
        self._numbers = itertools.count()
        self._templates: list[Document] = []
        """The annotations of each pod template so far."""
        self._pods: set[str] = set()
        self._started_at: dict[str, float] = {}
        self.started_with: dict[str, int] = {}
        """The write that each pod's application has read. It includes the pods that are gone."""
        self.fewest_ready = REPLICAS
        self.errors: list[str] = []

    def had(self, number: int) -> set[str]:
        return {pod for pod, write in self.started_with.copy().items() if write == number}

    def all_have(self, number: int) -> bool:
        pods = self._list()
        has_it = [_is_ready(pod) and self.started_with[pod["metadata"]["name"]] == number for pod in pods]
        return has_it == [True] * REPLICAS

    def kill_control(self) -> None:
        """The next safe-control remembers nothing."""
        self._control = None

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        self._install()
        stop = threading.Event()

        def repeat(step: Callable[[], None], pause_seconds: float) -> None:
            try:
                while not stop.wait(pause_seconds):
                    step()
            except Exception as error:
                self.errors.append(f"{step.__name__}: {error!r}")
                raise

        def reconcile_restarts() -> None:
            self._control = control = self._control or Restarts(api, store, {NAMESPACE})
            with contextlib.suppress(UnavailableError, ClientError):
                control.follow_plans(store.canaries())
                control.reconcile()

        api = Api(in_cluster(*self._control_account))
        with _LocalStore(self._cluster) as store:
            steps = ((self._reconcile_pods, 0.2), (reconcile_restarts, 2.0))
            threads = [threading.Thread(target=repeat, args=step, daemon=True) for step in steps]
            for thread in threads:
                thread.start()
            try:
                yield
            finally:
                stop.set()
                for thread in threads:
                    thread.join()
                self._control_api.stop()

    def _install(self) -> None:
        roles = (each for each in manifests.load() if each["kind"] == "ClusterRole")
        (role,) = (each for each in roles if each["metadata"]["name"] == RESTART_ROLE)
        self._nodes_api.roles[RESTART_ROLE] = role["rules"]
        self._nodes_api.bind(RESTART_ROLE, f"system:serviceaccount:{CONTROL.replace('/', ':')}")
        template = {"metadata": {"annotations": {"raftsafe.io/notify": "restart"}}, "spec": {"containers": []}}
        spec = {"replicas": REPLICAS, "template": template}
        self._objects.put("apps", "deployments", {"metadata": {"namespace": NAMESPACE, "name": NAME}, "spec": spec})

    def _with_issuers_uid(self, plural: str, document: Document) -> Document:
        if plural == "pods":
            document["metadata"]["uid"] = self._cluster.issuer.pod_uid(NAMESPACE, NAME, document["metadata"]["name"])
        return document

    def _list(self) -> list[Document]:
        return self._objects.list("", "pods", NAMESPACE)

    def _reconcile_pods(self) -> None:
        """Run one step of the kubelet and the controller, and show the result to the store's nodes."""
        for name in self._pods - {pod["metadata"]["name"] for pod in self._list()}:
            self._pods.remove(name)
            self._cluster.end_workload(name)
            self._nodes_api.delete_pod(self._cluster.issuer.pod_uid(NAMESPACE, NAME, name))
        for pod in self._list():
            with contextlib.suppress(objects.Refusal):  # it was just deleted
                self._run_application(pod)
        self._update()
        pods = self._list()
        self._nodes_api.pods.update({pod["metadata"]["name"]: pod for pod in pods})
        self._nodes_api.workloads["deployments"] = [self._objects.get(_DEPLOYMENT)]
        self.fewest_ready = min(self.fewest_ready, sum(map(_is_ready, pods)))

    def _update(self) -> None:
        """Keep the number of replicas, and roll a new template out with a surge of one pod."""
        deployment, pods = self._objects.get(_DEPLOYMENT), self._list()
        annotations = deployment["spec"]["template"]["metadata"]["annotations"]
        outdated = sorted((pod for pod in pods if pod["metadata"]["annotations"] != annotations), key=_is_ready)
        ready = sum(map(_is_ready, pods))
        if len(pods) < REPLICAS + bool(outdated):
            self._create(annotations)
        elif outdated and (ready > REPLICAS or not _is_ready(outdated[0])):
            with contextlib.suppress(objects.Refusal):
                self._objects.delete(_key(outdated[0]))
        status = {"replicas": len(pods), "updatedReplicas": len(pods) - len(outdated), "availableReplicas": ready}
        status["observedGeneration"] = deployment["metadata"]["generation"]
        self._objects.patch(_DEPLOYMENT, {"status": status}, "status")

    def _revision(self, annotations: Document) -> str:
        """Return the hash of a pod template, and create its ReplicaSet if it is new."""
        if annotations not in self._templates:
            name = f"{NAME}-r{len(self._templates)}"
            metadata = {"namespace": NAMESPACE, "name": name, **_owned_by("Deployment", NAME)}
            self._objects.put("apps", "replicasets", {"metadata": metadata})
            self._templates.append(annotations)
        return f"r{self._templates.index(annotations)}"

    def _create(self, annotations: Document) -> None:
        revision = self._revision(annotations)
        name = f"{NAME}-{revision}-{next(self._numbers)}"
        self._cluster.add_workload(name, namespace=NAMESPACE, serviceaccount=NAME, settings=_SETTINGS)
        self._pods.add(name)
        pod = self._nodes_api.pods.pop(name)
        pod["metadata"] |= {"labels": {INJECTED: "true", "pod-template-hash": revision}, "annotations": annotations}
        pod["metadata"] |= _owned_by("ReplicaSet", f"{NAME}-{revision}")
        pod["spec"]["containers"] = [{"name": "app", "readinessProbe": {"httpGet": {}, "periodSeconds": 1}}]
        self._objects.put("", "pods", pod)
        self._objects.patch(_key(pod), {"status": {"phase": "Pending"}}, "status")

    def _run_application(self, pod: Document) -> None:
        name = pod["metadata"]["name"]
        workload = self._cluster.workloads[name]
        if name not in self.started_with:
            if has_secrets(workload):
                data = (workload.mount / "key" / "token").read_bytes()
                self.started_with[name] = payload.number_of(f"{KEY.name}/token", data)
                self._started_at[name] = time.monotonic()
                self._set_ready(pod, True, utc_now())
            return
        is_bad = self.started_with[name] in self._cluster.applications.bad
        if is_bad and _is_ready(pod) and time.monotonic() - self._started_at[name] >= FAILS_AFTER_SECONDS:
            self._set_ready(pod, False, pod["status"]["containerStatuses"][0]["state"]["running"]["startedAt"])

    def _set_ready(self, pod: Document, ready: bool, started: str) -> None:
        status = {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": str(ready), "lastTransitionTime": utc_now()}],
            "containerStatuses": [{"name": "app", "ready": ready, "state": {"running": {"startedAt": started}}}],
        }
        self._objects.patch(_key(pod), {"status": status}, "status")


def _owned_by(kind: str, name: str) -> Document:
    return {"ownerReferences": [{"apiVersion": "apps/v1", "kind": kind, "name": name, "controller": True}]}


def _key(pod: Document) -> Key:
    return "", "pods", NAMESPACE, pod["metadata"]["name"]


def _is_ready(pod: Document) -> bool:
    return any(condition["status"] == "True" for condition in pod.get("status", {}).get("conditions", ()))
