"""Identify the store whose pods a chaos run deletes, and refuse a run that would lose its data. Pure."""

import dataclasses
from collections.abc import Iterable
from typing import Final

from raftsafe.dev.chaos.plan import RunSettings
from raftsafe.install.installation import NODE_LABELS, STATEFULSET, pod_names
from raftsafe.kube import pod_status
from raftsafe.model.kube.documents import Document

NODE: Final = "node"
"""The name of the store's container."""


class TargetError(Exception):
    """The store cannot be used for this run."""


@dataclasses.dataclass(frozen=True)
class StoreTarget:
    namespace: str
    nodes: tuple[str, ...]
    """The names of its pods."""
    image: str
    pull_policy: str
    where: Document
    """Its nodeSelector and tolerations, which the run's pods use too."""
    kept: bool
    """Its pods have PersistentVolumeClaims, so their data survives a deletion."""


def read_target(namespace: str, statefulset: Document | None, webhook: Document | None) -> StoreTarget:
    """Describe the store from its StatefulSet and its MutatingWebhookConfiguration. Raise TargetError if either is
    unusable.
    """
    if statefulset is None or not labelled(statefulset):
        raise TargetError(f"namespace {namespace} has no raftsafe StatefulSet {STATEFULSET}")
    spec = statefulset["spec"]
    pod = spec["template"]["spec"]
    container = next((candidate for candidate in pod["containers"] if candidate["name"] == NODE), None)
    if container is None or spec.get("replicas", 1) < 1:
        raise TargetError(f"the StatefulSet {STATEFULSET} in {namespace} runs no node")
    hooks: list[Document] = (webhook or {}).get("webhooks") or [{}]
    client = hooks[0].get("clientConfig") or {}
    if not client.get("caBundle") or (client.get("service") or {}).get("namespace") != namespace:
        raise TargetError(
            f"the sidecar injection webhook is not active for the store in {namespace}, so no pod could read secrets"
        )
    return StoreTarget(
        namespace,
        pod_names(spec.get("replicas", 1)),
        container["image"],
        container.get("imagePullPolicy", "IfNotPresent"),
        {key: pod[key] for key in ("nodeSelector", "tolerations") if pod.get(key)},
        bool(spec.get("volumeClaimTemplates")),
    )


def check(settings: RunSettings, target: StoreTarget) -> None:
    """Raise TargetError if the plan deletes a majority of the pods at once (not `settings.minority`), and the store has
    no persistent volumes (not `target.kept`). That would lose its secrets.
    """
    if not target.kept and not settings.minority:
        raise TargetError(
            "its pods have no volumes (emptyDir): deleting a majority at once loses every secret. Choose a lower "
            "--percentage, or --sequence serial"
        )


def labelled(document: Document) -> bool:
    """Return whether an object has the labels of a raftsafe store."""
    return NODE_LABELS.items() <= (document["metadata"].get("labels") or {}).items()


def waiting(nodes: Iterable[str], pods: Iterable[Document], gone: Iterable[str] = ()) -> list[str]:
    """Return the names in `nodes` that have no ready pod. Pods with a UID in `gone` are ignored."""
    ready = [pod for pod in pods if pod_status.is_serving(pod) and pod_status.uid(pod) not in set(gone)]
    names = {pod["metadata"]["name"] for pod in ready}
    return [name for name in nodes if name not in names]
