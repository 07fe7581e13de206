"""Reads which pods and ports a Service sends requests to. Pure."""

from collections.abc import Iterable

from raftsafe.model.kube import labels
from raftsafe.model.kube.documents import Document


def selects(service: Document, pod: Document) -> bool:
    """Unlike other selectors, a Service's empty one selects nothing."""
    selector = service["spec"].get("selector")
    return bool(selector) and labels.selects({"matchLabels": selector}, pod["metadata"].get("labels") or {})


def target_ports(services: Iterable[Document], pod: Document) -> frozenset[int]:
    """Return the ports of the pod that Services give by number. A port with a name is one that the pod declares."""
    ports = (port for service in services if selects(service, pod) for port in service["spec"].get("ports") or ())
    targets = (port.get("targetPort") or port["port"] for port in ports)
    return frozenset(target for target in targets if isinstance(target, int))
