"""Determines which Kubernetes nodes are down, and which of the store's pods run on them. Performs no I/O.

Kubernetes marks a node NotReady about 50 s after its last heartbeat. Until then, there are two signs of an outage: its
kubelet answers no port-forward while others do, and its Lease falls behind the others.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import node_statuses
from raftsafe.kube import pod_status
from raftsafe.model.kube.pod import decode

MAX_LEASE_LAG_MS: Final = 15_000
"""A Lease that is this much older than the newest one has missed a heartbeat. Heartbeats are 10 s apart."""
SELECTED_NODE_ANNOTATION: Final = "volume.kubernetes.io/selected-node"
"""Annotation of a PersistentVolumeClaim: the Kubernetes node for which its volume was provisioned."""


@dataclass(frozen=True)
class Outage:
    """A Kubernetes node that is down."""

    machine: str
    """The name of the Kubernetes node."""
    state: str
    """Completes the sentence "Kubernetes node NAME ..."."""
    confirmed: bool
    """Whether Kubernetes has noticed the outage."""
    since_ms: int
    """When Kubernetes noticed it, or 0 if that is unknown."""
    members: Sequence[str]
    """The store's pods that run on the node or wait for a volume on it."""
    control: Sequence[str]
    """The pods of safe-control on the node."""


def own_pods(installed: Installed) -> tuple[Sequence[Any], Sequence[Any]]:
    """Return the pods of the members and the pods of safe-control. A list that is unknown is returned empty."""
    members, control = (() if isinstance(pods, Unknown) else pods for pods in (installed.pods, installed.control))
    return members, control


def kubernetes_node_of(installed: Installed, pod: Any) -> str:
    """Return the Kubernetes node that a pod runs on, or that its volume ties it to if it is unschedulable, or ""."""
    if node := pod_status.machine(pod):
        return node
    message = pod_status.condition(pod, "PodScheduled").get("message") or ""
    if isinstance(installed.claims, Unknown) or not (
        "Volume's node affinity" in message or "volume node affinity" in message
    ):
        return ""
    claim = f"data-{pod['metadata']['name']}"
    metadata: Any = next((pvc["metadata"] for pvc in installed.claims if pvc["metadata"]["name"] == claim), {})
    return str((metadata.get("annotations") or {}).get(SELECTED_NODE_ANNOTATION, ""))


def relevant_nodes(installed: Installed) -> list[str]:
    """Return the Kubernetes nodes of the store's pods, followed by those of pods with a disconnected sidecar."""
    own = {kubernetes_node_of(installed, pod) for pods in own_pods(installed) for pod in pods} - {""}
    others = {pod.machine for pod in installed.census.pods.values() if pod is not None} - own - {""}
    return [*sorted(own), *sorted(others)]


def outages(facts: Facts) -> list[Outage]:
    """Return an Outage for each relevant Kubernetes node that is confirmed or suspected to be down."""
    return list(_outages(facts, facts.installed)) if isinstance(facts.installed, Installed) else []


def down_nodes(facts: Facts) -> set[str]:
    return {outage.machine for outage in outages(facts)}


def _outages(facts: Facts, installed: Installed) -> Iterator[Outage]:
    """Yield an Outage for each relevant Kubernetes node that Kubernetes reports as down, or that only seems to be."""
    for machine in relevant_nodes(installed):
        members, control = (
            [pod for pod in pods if kubernetes_node_of(installed, pod) == machine] for pods in own_pods(installed)
        )
        member_and_control_names = [[pod["metadata"]["name"] for pod in pods] for pods in (members, control)]
        if confirmation := _confirmed_outage(installed, machine, [*members, *control]):
            # The confirmation holds the node's state and the time at which that began.
            yield Outage(machine, confirmation[0], True, confirmation[1], *member_and_control_names)
        elif _seems_down(facts, installed, machine, [*members, *control]):
            yield Outage(machine, "does not respond", False, 0, *member_and_control_names)


def _confirmed_outage(installed: Installed, machine: str, pods: Sequence[Any]) -> tuple[str, int] | None:
    """Return the state of a node and since when it is in it, if Kubernetes has noticed that it is down.

    If the user may not read Node objects, the conditions of the node's pods are used instead.
    """
    if machine in installed.machines:
        if (node := installed.machines[machine]) is None:
            return "no longer exists", 0
        since = pod_status.not_ready_since(node)
        return None if since is None else ("is NotReady", since)
    # A pod is abandoned if the node controller, and not its kubelet, has marked it not ready.
    conditions = [pod_status.condition(pod, "Ready") for pod in pods if decode(pod).status.is_abandoned]
    if conditions or machine in installed.census.not_ready_nodes:
        return "is NotReady", min(
            (pod_status.ms(condition.get("lastTransitionTime")) for condition in conditions), default=0
        )
    return None


def _seems_down(facts: Facts, installed: Installed, machine: str, pods: Sequence[Any]) -> bool:
    """Return whether a node seems to be down: none of its pods responded, and it shows a sign of an outage."""
    answered = {status.node for status in node_statuses(facts)}
    handshakes = {} if isinstance(installed.handshakes, Unknown) else installed.handshakes
    answered |= {name for name, why in handshakes.items() if why is None}
    if answered & {pod["metadata"]["name"] for pod in pods}:
        return False
    if machine in installed.leases and max(installed.leases.values()) - installed.leases[machine] > MAX_LEASE_LAG_MS:
        return True
    # A kubelet also refuses a port-forward to a pod that is starting or stopping.
    running = {pod["metadata"]["name"] for pod in pods if pod_status.is_serving(pod)}
    return bool(answered) and bool(running & pods_without_port_forward(facts, installed))


def pods_without_port_forward(facts: Facts, installed: Installed) -> set[str]:
    """Return the store's pods whose kubelet did not answer a port-forward."""
    nodes = () if isinstance(facts.nodes, Unknown) else facts.nodes
    return {node.server for node in nodes if node.no_kubelet} | set(installed.unreachable_webhooks)
