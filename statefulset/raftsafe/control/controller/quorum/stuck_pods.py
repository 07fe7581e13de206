"""Selects the pods and PVCs that the StatefulSet controller would never replace or remove. Pure.

The controller replaces the next pod when the previous one is ready, and a node is ready when it has a quorum. After a
first installation with a wrong image, the first corrected pod and the others would wait for each other forever. An
update also waits for any other pod that is not ready (disruptions.py), even if it would repair that pod.

`owner` is the store's StatefulSet. A pod's *node* is its container that runs the store, and not a Kubernetes node.

https://kubernetes.io/docs/concepts/workloads/controllers/statefulset/#forced-rollback
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from raftsafe.kube import pod_status
from raftsafe.model.kube.documents import Document

REVISION: Final = "controller-revision-hash"
STUCK_TIMEOUT_SECONDS: Final = 10.0
"""How long a pod or PVC must be stuck before it is deleted. A node that is only restarting is back sooner."""
UNREADY_TIMEOUT_MS: Final = 120_000
"""How long an update waits for an outdated pod to catch up before that pod is updated first."""


def stuck(owner: Document, pods: Sequence[Document], now_ms: int) -> list[Document]:
    """Return the pods to delete, provided that the store can spare them. A pod may be listed twice."""
    return [*held_back(owner, pods), *_blocking_update(owner, pods, now_ms)]


def held_back(owner: Document, pods: Iterable[Document]) -> Iterator[Document]:
    """Yield outdated pods whose node does not run, and so is part of no quorum. With ephemeral volumes, yield only
    those that never ran, because the others may have data."""
    has_pvcs = bool(owner["spec"].get("volumeClaimTemplates"))
    for pod in _outdated(owner, pods):
        would_lose_data = not has_pvcs and _has_run(_node_container(pod))
        if not is_running(pod) and not would_lose_data:
            yield pod


def is_running(pod: Document) -> bool:
    """Return whether the pod's node runs according to its kubelet, and so may vote even if the pod is not Ready."""
    has_process = pod_status.is_ready(pod) or pod_status.is_container_running(pod, "node")
    return has_process and not pod_status.ended(pod)


def is_starting(pod: Document) -> bool:
    """Return whether the pod's node has not passed its startup probe."""
    return _node_container(pod).get("started") is False


def _node_container(pod: Document) -> Document:
    """Return the status of the pod's node, or an empty mapping."""
    containers = (pod.get("status") or {}).get("containerStatuses") or ()
    return next((container for container in containers if container["name"] == "node"), {})


def _blocking_update(owner: Document, pods: Sequence[Document], now_ms: int) -> Iterator[Document]:
    """Yield outdated pods that stay unready while the others are a ready majority. A pod on a failed Kubernetes node
    is left to member replacement."""
    is_rolling = (owner["spec"].get("updateStrategy") or {}).get("type") != "OnDelete"
    if not is_rolling or 2 * sum(map(pod_status.is_serving, pods)) <= max(len(pods), owner["spec"].get("replicas", 1)):
        return
    for pod in _outdated(owner, pods):
        containers = pod_status.condition(pod, "ContainersReady")
        unready_ms = now_ms - pod_status.ms(containers.get("lastTransitionTime"))
        if containers.get("status") == "False" and unready_ms >= UNREADY_TIMEOUT_MS:
            yield pod


def _outdated(owner: Document, pods: Iterable[Document]) -> list[Document]:
    """Return the pods of an older revision that are not terminating, or none if a partition pauses the update."""
    newest = (owner.get("status") or {}).get("updateRevision")
    update = (owner["spec"].get("updateStrategy") or {}).get("rollingUpdate") or {}
    if not newest or update.get("partition"):
        return []
    live = (pod for pod in pods if not pod["metadata"].get("deletionTimestamp"))
    return [pod for pod in live if pod["metadata"]["labels"].get(REVISION) != newest]


def _has_run(container: Document) -> bool:
    """Return whether the container has run before."""
    return bool(container.get("restartCount") or container.get("lastState"))


def never_bound(owner: Document, pvcs: Iterable[Document]) -> Iterator[Document]:
    """Yield the PVCs of an earlier StatefulSet that never got a volume, for example because of a missing StorageClass.
    Once they are deleted, this StatefulSet creates them from its own template.
    """
    for pvc in pvcs:
        metadata = pvc["metadata"]
        pending = (pvc.get("status") or {}).get("phase") == "Pending" and not pvc["spec"].get("volumeName")
        if pending and metadata["creationTimestamp"] < owner["metadata"]["creationTimestamp"]:
            yield pvc


def uses_pvc(pod: Document, pvc_name: str) -> bool:
    volumes = pod["spec"].get("volumes") or ()
    return any((volume.get("persistentVolumeClaim") or {}).get("claimName") == pvc_name for volume in volumes)
