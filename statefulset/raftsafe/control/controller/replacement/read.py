"""Reads the members and the cluster around them from the API server, for replacement and for `safe doctor`."""

import functools
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from raftsafe.control.controller.replacement.facts import Member, Survey
from raftsafe.control.controller.replacement.placement import claim_template
from raftsafe.install import installation
from raftsafe.kube import pod_summary
from raftsafe.kube.scheduling import Machine
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document

if TYPE_CHECKING:
    from raftsafe.kube.api import Api

NODES: Final = kube_paths.NODES.everywhere()
VOLUMES: Final = kube_paths.VOLUMES.everywhere()
STORAGE: Final = kube_paths.root("storage.k8s.io/v1")


def survey(api: Api) -> Survey:
    """Read the Nodes and StorageClasses. The other lists are read when they are first needed."""

    def list_pods(namespace: str, selector: str) -> list[Document]:
        path = kube_paths.PODS.within(namespace) if namespace else kube_paths.PODS.everywhere()
        return list(map(pod_summary.for_scheduling, api.items(path, labelSelector=selector)))

    def pods_on(name: str) -> list[Document]:
        listed = api.items(kube_paths.PODS.everywhere(), fieldSelector=kube_paths.fields({"spec.nodeName": name}))
        return list(map(pod_summary.for_scheduling, listed))

    def namespace_labels() -> dict[str, Mapping[str, str]]:
        namespaces = (item["metadata"] for item in api.items(kube_paths.NAMESPACES.everywhere()))
        return {item["name"]: item.get("labels") or {} for item in namespaces}

    return Survey(
        {node.name: node for node in map(Machine.of, api.items(NODES))},
        list(api.items(kube_paths.below(STORAGE, "storageclasses"))),
        functools.cache(lambda: [volume for volume in api.items(VOLUMES) if _is_available(volume)]),
        functools.cache(lambda: list(api.items(kube_paths.below(STORAGE, "csistoragecapacities")))),
        functools.cache(pods_on),
        functools.cache(list_pods),
        functools.cache(namespace_labels),
    )


def machine(api: Api, name: str) -> Machine | None:
    """Read one Node, or return None if it does not exist. This uses a list request, because the role of safe-control
    does not allow the verb `get` on Nodes.
    """
    return next(map(Machine.of, api.items(NODES, fieldSelector=kube_paths.by_name(name))), None)


def statefulset(api: Api, namespace: str) -> Document | None:
    """Read the store's StatefulSet. Return None if it does not exist or is being deleted."""
    owner = api.get(kube_paths.STATEFUL_SETS.one(namespace, installation.STATEFULSET))
    return None if owner is None or owner["metadata"].get("deletionTimestamp") else owner


def pods(api: Api, namespace: str) -> dict[str, Document]:
    """Read the members' pods, by name."""
    listed = api.items(kube_paths.PODS.within(namespace), labelSelector=installation.NODE_SELECTOR)
    return {pod["metadata"]["name"]: pod for pod in listed}


def members(api: Api, namespace: str, owner: Document, *, volumes: bool) -> dict[str, Member]:
    """Read each member's pod and PVC, and its PersistentVolume if `volumes` is true. `owner` is the StatefulSet.

    The StatefulSet controller creates a PVC before its pod. Pods are therefore read first, so that a pod without a PVC
    really has none.
    """
    pods_by_name = pods(api, namespace)
    template = claim_template(owner)
    result = {}
    for name in installation.pod_names(owner["spec"].get("replicas", 1)):
        claim = (
            api.get(kube_paths.CLAIMS.one(namespace, f"{template['metadata']['name']}-{name}")) if template else None
        )
        volume_name = claim["spec"].get("volumeName") if claim and volumes else None
        result[name] = Member(
            name,
            pods_by_name.get(name),
            claim,
            api.get(kube_paths.below(VOLUMES, volume_name)) if volume_name else None,
        )
    return result


def _is_available(volume: Document) -> bool:
    return (volume.get("status") or {}).get("phase") == "Available" and not volume["metadata"].get("deletionTimestamp")
