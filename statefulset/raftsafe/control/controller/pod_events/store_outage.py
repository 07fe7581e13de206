"""Explains to waiting pods why no sidecar can reach the store: no member runs, or cluster DNS is down."""

import socket
from collections.abc import Sequence

from raftsafe.install.installation import NODE_SELECTOR, delivery_address
from raftsafe.kube import pod_status, pod_summary
from raftsafe.kube.api import Api
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.model.kube.pod import decode


def find_cause(api: Api, namespace: str) -> str:
    """Return the cause, or "" if none is evident. Raises UnavailableError or ForbiddenError."""
    listed = api.items(kube_paths.PODS.within(namespace), labelSelector=NODE_SELECTOR)
    if cause := _why_no_member_serves(list(map(pod_summary.for_status, listed))):
        return cause
    host, _, port = delivery_address(namespace).rpartition(":")
    try:
        socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except socket.gaierror:
        return f"cluster DNS does not resolve {host}, although a member is ready"
    return ""


def _why_no_member_serves(members: Sequence[MutableDocument]) -> str:
    """Describe the state of the members without their messages, which other namespaces may not read."""
    if not members:
        return "it has no pods, because it is scaled to 0 or they cannot be created"
    if any(map(pod_status.is_serving, members)):
        return ""
    if not all(map(pod_status.placed, members)):
        return "its members cannot be scheduled, as after a preemption or an eviction"
    if any(decode(member).status.is_abandoned for member in members):
        return "a Kubernetes node is down, and no member is ready"
    return "no member is ready"
