"""Names the ways in which a held pod gets work although it is not Ready, or leaves clients without a pod. Pure.

A hold only keeps a pod out of the ready endpoints of its Services. A load balancer that leaves no mark on the pod or a
Service cannot be seen, and neither can a web server that also takes work from a queue.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from raftsafe.client.rollouts.plan import Remark
from raftsafe.model.kube import rolling_update
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.services import selects

_GKE_GATE: Final = "cloud.google.com/load-balancer-neg-ready"
"""GKE adds this readiness gate to the pods, so their template does not have it."""
_GKE_GROUPS: Final = "cloud.google.com/neg-status"
"""A Service has this annotation while a load balancer can address its pods directly."""
_LATTICE_GATE_PREFIX: Final = "application-networking.k8s.aws/"
_FAILS: Final = "can fail requests despite its hold"
_OWN_CHECK: Final = "ignores readiness, and uses its own health check"
_USE_CONTAINER: Final = "test the value in an init container, with `raftsafe.io/verify: container NAME`"
_GKE: Final = Remark(f"{_FAILS}: GKE's container-native load balancer {_OWN_CHECK}", _USE_CONTAINER)
_LATTICE: Final = Remark(f"{_FAILS}: the load balancer of Amazon VPC Lattice {_OWN_CHECK}", _USE_CONTAINER)
_NO_SERVICE: Final = Remark(
    "can fail requests or jobs despite its hold: no Service selects it, and a held pod still takes work from a queue",
    _USE_CONTAINER,
)
_HOST_PORT: Final = Remark(
    f"{_FAILS}: a held pod answers on its node's port", "let clients and load balancers use a Service instead"
)


def describe(
    pod: Document, kind: str, workload: Document | None, services: Sequence[Document] | None
) -> Iterator[Remark]:
    """Yield each warning about the workload of a pod that holds, as a sentence that lacks its subject.

    `services` are those of its namespace. They and the `workload` are None if the user may not read them.
    """
    spec = pod["spec"]
    selecting = [service for service in services or () if selects(service, pod)]
    gates = [gate.get("conditionType", "") for gate in spec.get("readinessGates") or ()]
    has_gke_groups = any(_GKE_GROUPS in (service["metadata"].get("annotations") or {}) for service in selecting)
    if _GKE_GATE in gates or has_gke_groups:
        yield _GKE
    if any(gate.startswith(_LATTICE_GATE_PREFIX) for gate in gates):
        yield _LATTICE
    if _listens_on_node(spec):
        yield _HOST_PORT
    elif services is not None and not selecting:
        yield _NO_SERVICE
    for service in selecting:
        yield from _describe_service(service, kind, workload)


def _describe_service(service: Document, kind: str, workload: Document | None) -> Iterator[Remark]:
    name = f"the Service {service['metadata']['name']}"
    if service["spec"].get("publishNotReadyAddresses"):
        remedy = "remove its `publishNotReadyAddresses`, or let clients use another Service"
        yield Remark(f"{_FAILS}: {name} sends requests to pods that are not Ready", remedy)
    if service["spec"].get("internalTrafficPolicy") == "Local" and not _keeps_pod_on_each_node(kind, workload):
        remedy = "set `internalTrafficPolicy: Cluster`"
        if kind == "DaemonSet":
            remedy += ", or give the rolling update `maxSurge: 1` and `maxUnavailable: 0`"
        problem = f"{name} uses only a client's own node, where the held pod can replace the only one"
        yield Remark(f"{_FAILS}: {problem}", remedy)


def _listens_on_node(spec: Document) -> bool:
    ports = (port for container in spec.get("containers") or () for port in container.get("ports") or ())
    return bool(spec.get("hostNetwork")) or any(port.get("hostPort") for port in ports)


def _keeps_pod_on_each_node(kind: str, workload: Document | None) -> bool:
    """A canary adds its held pod if the rolling update may stop none before a new one is Ready."""
    return workload is not None and not rolling_update.first_step(kind, workload).stopped
