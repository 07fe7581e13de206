"""Finds the pods that are *cut off*: they run, but their sidecar is connected to no store node."""

import dataclasses
from typing import TYPE_CHECKING

from raftsafe.kube import pod_status
from raftsafe.kube.errors import ForbiddenError
from raftsafe.model.kube import cut_off, kube_paths
from raftsafe.model.kube import pods as specs
from raftsafe.model.kube.pod import AnyPod, decode

if TYPE_CHECKING:
    from raftsafe.kube.api import Api


def stays_connected(pod: AnyPod) -> bool:
    """Return whether a pod with a sidecar is cut off unless that is connected.

    That excludes a pod that is not running, is terminating, is on a NotReady Kubernetes node, or belongs to a Job.
    """
    pod = decode(pod)
    is_running = pod.status.phase == "Running" and not pod.is_terminating
    return is_running and not pod.status.is_abandoned and not pod.metadata.workload.is_job


@dataclasses.dataclass(frozen=True, slots=True)
class RunningPod:
    """A pod whose sidecar must be connected."""

    namespace: str
    name: str
    serviceaccount: str
    machine: str
    """The name of its Kubernetes node."""
    created_ms: int
    is_sidecar_down: bool

    @classmethod
    def of(cls, pod: AnyPod, store: str) -> RunningPod | None:
        """Convert a Pod object. Return None unless it must be connected to the store in the namespace `store`."""
        pod = decode(pod)
        if not stays_connected(pod) or all(sidecar.mode != "run" for sidecar in specs.requests(pod, store)):
            return None
        namespace = pod.metadata.namespace
        name = pod.metadata.name
        return cls(namespace, name, pod.spec.account, pod.spec.node_name, pod.created_ms, pod.is_sidecar_down)

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}"


class Causes:
    """Finds out why pods are cut off, and reads each service account once."""

    def __init__(self, api: Api, now_ms: int) -> None:
        self._api = api
        self._now_ms = now_ms
        self._created_ms: dict[str, int | None] = {}

    def of(self, pod: RunningPod) -> str:
        """Return a key of `raftsafe.model.kube.cut_off.CAUSES`. Raises UnavailableError."""
        path = kube_paths.SERVICE_ACCOUNTS.one(pod.namespace, pod.serviceaccount)
        if path not in self._created_ms:
            self._created_ms[path] = self._read_creation(path)
        return cut_off.cause(pod.created_ms, self._created_ms[path], pod.is_sidecar_down, self._now_ms)

    def _read_creation(self, path: str) -> int | None:
        try:
            account = self._api.get(path)
        except ForbiddenError:
            return 0
        return None if account is None else pod_status.ms(account["metadata"].get("creationTimestamp"))
