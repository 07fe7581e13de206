"""Where the scheduler would let a pod run, judged from the documents of Nodes and pods. Pure.

A machine is a Kubernetes Node. A parameter named `pod` is the pod's `spec`, not the whole object.

It covers readiness, cordons, taints, node selectors, required node affinity and resource requests. topology.py covers
the rules that depend on other pods. The limits of CSI drivers are left to the scheduler.

https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/
"""

import collections
import dataclasses
import json
from collections.abc import Iterable, Mapping
from decimal import Decimal
from typing import Final

from raftsafe.kube import pod_status
from raftsafe.model import quantity as kube_quantity
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.labels import holds, selects

Amounts = Mapping[str, Decimal]

OUT_OF_SERVICE: Final = "node.kubernetes.io/out-of-service"
ZONE: Final = "topology.kubernetes.io/zone"
_CORDON: Final = "node.kubernetes.io/unschedulable"
_DRIVERS: Final = "csi.volume.kubernetes.io/nodeid"


def quantity(text: object) -> Decimal:
    """Parse a quantity that the API server has validated, such as 100m or 4Gi. A missing one is 0."""
    return kube_quantity.parse(str(text)) or Decimal(0)


def seconds(timestamp: str | None) -> float:
    """Convert an API server timestamp to seconds since the epoch, or None to 0."""
    return pod_status.ms(timestamp) / 1000


@dataclasses.dataclass(frozen=True, slots=True)
class Machine:
    """The fields of a Kubernetes Node that matter for scheduling. The whole object can be large."""

    name: str
    labels: Mapping[str, str]
    ready: bool
    since: float
    """When `ready` last changed."""
    cordoned_at: float | None
    """None if it is not cordoned, and 0 if the time is unknown."""
    taints: tuple[Document, ...]
    allocatable: Amounts
    drivers: frozenset[str] = frozenset()
    """The names of its CSI drivers."""

    @classmethod
    def of(cls, node: Document) -> Machine:
        spec = node.get("spec") or {}
        status = node.get("status") or {}
        ready = pod_status.condition(node, "Ready")
        taints = tuple(spec.get("taints") or ())
        cordoned_at = next((seconds(taint.get("timeAdded")) for taint in taints if taint["key"] == _CORDON), 0.0)
        return cls(
            name=node["metadata"]["name"],
            labels=node["metadata"].get("labels") or {},
            ready=ready.get("status") == "True",
            since=seconds(ready.get("lastTransitionTime")),
            cordoned_at=cordoned_at if spec.get("unschedulable") else None,
            taints=taints,
            allocatable={key: quantity(value) for key, value in (status.get("allocatable") or {}).items()},
            drivers=_drivers((node["metadata"].get("annotations") or {}).get(_DRIVERS) or "{}"),
        )

    @property
    def zone(self) -> str:
        """Empty if the Node has no zone label."""
        return self.labels.get(ZONE, "")

    @property
    def out_of_service(self) -> bool:
        """Whether somebody has declared it powered off, so that Kubernetes detaches its volumes."""
        return not self.ready and any(taint["key"] == OUT_OF_SERVICE for taint in self.taints)


def _drivers(annotation: str) -> frozenset[str]:
    """Return the names of a Node's CSI drivers. They are the keys of the JSON object in the annotation _DRIVERS."""
    try:
        return frozenset(json.loads(annotation))
    except ValueError, TypeError:
        return frozenset()


def why_not(pod: Document, machine: Machine) -> str:
    """Return why a pod with this spec cannot run on the node, as a phrase that follows the node's name, or ""."""
    if not machine.ready:
        return "is not ready"
    if machine.cordoned_at is not None:
        return "is cordoned"
    if taint := untolerated_taint(pod, machine):
        return f"has the taint {taint}"
    if not matches_node_affinity(pod, machine):
        return "does not match the pod's node selector or affinity"
    return ""


def untolerated_taint(pod: Document, machine: Machine) -> str:
    """Return the key of a taint that keeps a pod with this spec off the node, or ""."""
    for taint in machine.taints:
        if taint["effect"] != "PreferNoSchedule" and not any(
            _tolerates(toleration, taint) for toleration in pod.get("tolerations") or ()
        ):
            return str(taint["key"])
    return ""


def matches_node_affinity(pod: Document, machine: Machine) -> bool:
    """Return whether the node matches the node selector and the required node affinity of a pod with this spec."""
    affinity = ((pod.get("affinity") or {}).get("nodeAffinity") or {}).get(
        "requiredDuringSchedulingIgnoredDuringExecution"
    )
    return selects({"matchLabels": pod.get("nodeSelector")}, machine.labels) and admits(affinity, machine)


def _tolerates(toleration: Document, taint: Document) -> bool:
    """Return whether a toleration matches a taint. An empty effect or key in the toleration matches any."""
    return (
        toleration.get("effect") in (None, "", taint["effect"])
        and toleration.get("key") in (None, "", taint["key"])
        and (toleration.get("operator") == "Exists" or toleration.get("value", "") == taint.get("value", ""))
    )


def admits(selector: Document | None, machine: Machine) -> bool:
    """Return whether a NodeSelector, as in pods and PersistentVolumes, matches the node. None matches every node."""
    if selector is None:
        return True
    return any(
        # Unlike an empty label selector, an empty term matches no node.
        (term.get("matchExpressions") or term.get("matchFields"))
        and selects(term, machine.labels)
        and all(holds(requirement, {"metadata.name": machine.name}) for requirement in term.get("matchFields") or ())
        for term in selector.get("nodeSelectorTerms") or ()
    )


def requests(pod: Document) -> dict[str, Decimal]:
    """Return what the scheduler reserves for a pod with this spec, including one of the node's pod slots. Init
    containers count with their peak, and sidecar containers count throughout.
    """
    running: dict[str, Decimal] = collections.defaultdict(Decimal)
    peak: dict[str, Decimal] = collections.defaultdict(Decimal)
    # Each init container runs beside the sidecar containers (restartPolicy: Always) that started before it.
    for container in pod.get("initContainers") or ():
        for key, amount in _requested(container).items():
            peak[key] = max(peak[key], running[key] + amount)
            running[key] += amount if container.get("restartPolicy") == "Always" else 0
    for container in pod.get("containers") or ():
        for key, amount in _requested(container).items():
            running[key] += amount
    # Pod-level requests, if there are any, replace those that were added up from the containers.
    total = {key: max(amount, peak[key]) for key, amount in running.items()} | _requested(pod)
    for key, value in (pod.get("overhead") or {}).items():
        total[key] = total.get(key, Decimal(0)) + quantity(value)
    return total | {"pods": Decimal(1)}


def _requested(owner: Document) -> dict[str, Decimal]:
    """Return the requests of a container or a pod spec. A container's limit is the default for its request."""
    resources = owner.get("resources") or {}
    # Only a pod spec has the field `containers`.
    container_limits = {} if "containers" in owner else resources.get("limits") or {}
    return {key: quantity(value) for key, value in {**container_limits, **(resources.get("requests") or {})}.items()}


def lacks(pod: Document, machine: Machine, running: Iterable[Document]) -> str:
    """Return a resource of which the node has too little for this pod spec beside the `running` pods, or ""."""
    taken = [requests(other["spec"]) for other in running if not pod_status.ended(other)]
    for key, amount in sorted(requests(pod).items()):
        if amount and amount + sum(amounts.get(key, 0) for amounts in taken) > machine.allocatable.get(key, 0):
            return key
    return ""
