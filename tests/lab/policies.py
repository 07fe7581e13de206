"""Translates NetworkPolicies into the iptables rules of one machine. `enforcer` installs them.

As with most network plugins, a pod on the host network counts as its Kubernetes node: no selector matches it. Traffic
between a pod and its own Kubernetes node is always allowed.
"""

import ipaddress
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

Document = Mapping[str, Any]
Labels = Mapping[str, str]
Network = ipaddress.IPv4Network | ipaddress.IPv6Network

CHAIN: Final = "LAB-POLICIES"
_EVERYWHERE: Final = {4: "0.0.0.0/0", 6: "::/0"}


class Pod(NamedTuple):
    """What policies see of a pod. `addresses`: by IP version. `ports`: numbers by name and protocol."""

    namespace: str
    labels: Labels
    machine: str
    addresses: Mapping[int, str]
    ports: Mapping[tuple[str, str], int]


class Policy(NamedTuple):
    namespace: str
    spec: Document


class Cluster(NamedTuple):
    """Of two pods that report the same address, as after a reboot, the later in `pods` has it."""

    namespaces: Mapping[str, Labels]
    pods: Sequence[Pod]
    policies: Sequence[Policy]


class _Direction(NamedTuple):
    """`peers`: the field of a rule. `own` and `other`: the iptables options for the selected pod and for its peer."""

    name: str
    peers: str
    own: str
    other: str

    @property
    def chain(self) -> str:
        return f"LAB-{self.name.upper()}"


_INGRESS: Final = _Direction("Ingress", "from", "-d", "-s")
_EGRESS: Final = _Direction("Egress", "to", "-s", "-d")


def labels_of(document: Document) -> Labels:
    return document["metadata"].get("labels") or {}


def policy_of(document: Document) -> Policy:
    return Policy(document["metadata"]["namespace"], document["spec"])


def pod_of(document: Document) -> Pod | None:
    """Return None for a pod that has no address of its own."""
    spec, status = document["spec"], document["status"]
    if spec.get("hostNetwork") or status.get("phase") in ("Succeeded", "Failed") or not status.get("podIPs"):
        return None
    addresses = {ipaddress.ip_address(each["ip"]).version: each["ip"] for each in status["podIPs"]}
    ports = {
        (port["name"], port["protocol"]): port["containerPort"]
        for container in (*spec.get("initContainers", ()), *spec["containers"])
        for port in container.get("ports", ())
        if "name" in port
    }
    return Pod(document["metadata"]["namespace"], labels_of(document), spec["nodeName"], addresses, ports)


def table(cluster: Cluster, machine: str, version: int) -> str:
    """Return the input for `iptables-restore --noflush` that replaces the lab's chains for one IP version."""
    lines = ["*mangle", *(f":{chain} -" for chain in (CHAIN, _EGRESS.chain, _INGRESS.chain))]
    exempt = ["-m conntrack --ctstate ESTABLISHED,RELATED", "-m addrtype --src-type LOCAL"]
    if version == 6:
        exempt += [f"-p icmpv6 --icmpv6-type neighbor-{each}" for each in ("solicitation", "advertisement")]
    lines += [f"-A {CHAIN} {each} -j RETURN" for each in exempt]
    family = _Family(cluster, version)
    for direction in (_EGRESS, _INGRESS):
        lines.append(f"-A {CHAIN} -j {direction.chain}")
        lines += [f"-A {direction.chain} {rule}" for rule in family.rules(machine, direction)]
    return "\n".join([*lines, "COMMIT", ""])


class _Family:
    """The cluster as one IP version sees it."""

    def __init__(self, cluster: Cluster, version: int) -> None:
        self._cluster, self._version = cluster, version
        self._pods = {pod.addresses[version]: pod for pod in cluster.pods if version in pod.addresses}

    def rules(self, machine: str, direction: _Direction) -> Iterator[str]:
        for address in sorted(address for address, pod in self._pods.items() if pod.machine == machine):
            pod = self._pods[address]
            if not (specs := self._isolating(pod, direction)):
                continue
            allowed = {address}  # a pod reaches itself, also through a Service
            for spec in specs:
                for rule in spec.get(direction.name.lower(), ()):
                    allowed.update(self._allowed(rule, pod, direction))
            yield from (f"{direction.own} {address} {direction.other} {each} -j RETURN" for each in sorted(allowed))
            yield f"{direction.own} {address} -j DROP"

    def _isolating(self, pod: Pod, direction: _Direction) -> list[Document]:
        specs = (spec for namespace, spec in self._cluster.policies if namespace == pod.namespace)
        return [
            spec
            for spec in specs
            if direction.name in spec["policyTypes"] and _selects(spec.get("podSelector", {}), pod.labels)
        ]

    def _allowed(self, rule: Document, pod: Pod, direction: _Direction) -> Iterator[str]:
        """Yield each address or range that a rule allows, followed by the options for a port."""
        peers = rule.get(direction.peers) or [{"ipBlock": {"cidr": _EVERYWHERE[self._version]}}]
        ranges = [each for peer in peers for each in self._ranges(peer, pod.namespace)]
        if not rule.get("ports"):
            yield from ranges
        for port in rule.get("ports", ()):
            # A port's name has the meaning that the destination gives it.
            if direction is _EGRESS and isinstance(port.get("port"), str):
                options = {each: _port_options(port, self._pods[each]) for each in self._pods_in(ranges)}
            else:
                options = dict.fromkeys(ranges, _port_options(port, pod))
            yield from (f"{peer} {text}" for peer, text in options.items() if text)

    def _ranges(self, peer: Document, own_namespace: str) -> list[str]:
        if "ipBlock" in peer:
            return [str(each) for each in _block(peer["ipBlock"]) if each.version == self._version]
        namespaces = {own_namespace}
        if (selector := peer.get("namespaceSelector")) is not None:
            namespaces = {name for name, labels in self._cluster.namespaces.items() if _selects(selector, labels)}
        return [
            address
            for address, pod in self._pods.items()
            if pod.namespace in namespaces and _selects(peer.get("podSelector", {}), pod.labels)
        ]

    def _pods_in(self, ranges: Sequence[str]) -> list[str]:
        networks = [ipaddress.ip_network(each) for each in ranges]
        addresses = map(ipaddress.ip_address, self._pods)
        return [str(address) for address in addresses if any(address in network for network in networks)]


def _port_options(port: Document, destination: Pod) -> str:
    """Return "" for a name that the destination does not have."""
    protocol = f"-p {port['protocol'].lower()}"
    if "port" not in port:
        return protocol
    first = destination.ports.get((port["port"], port["protocol"])) if isinstance(port["port"], str) else port["port"]
    return f"{protocol} --dport {first}:{port.get('endPort', first)}" if first else ""


def _block(block: Document) -> list[Network]:
    """Return the ranges that remain of an ipBlock without its exceptions."""
    remaining: list[Any] = [ipaddress.ip_network(block["cidr"], strict=False)]
    for hole in (ipaddress.ip_network(each, strict=False) for each in block.get("except", ())):
        split = [each for each in remaining if each.supernet_of(hole)]
        remaining = [each for each in remaining if not each.overlaps(hole)]
        remaining += [part for each in split for part in each.address_exclude(hole)]
    return remaining


def _selects(selector: Document, labels: Labels) -> bool:
    if any(labels.get(key) != value for key, value in selector.get("matchLabels", {}).items()):
        return False
    return all(_holds(each, labels) for each in selector.get("matchExpressions", ()))


def _holds(expression: Document, labels: Labels) -> bool:
    key, operator = expression["key"], expression["operator"]
    found = labels.get(key) in expression["values"] if operator in ("In", "NotIn") else key in labels
    return found == (operator in ("In", "Exists"))
