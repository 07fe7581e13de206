"""Evaluates whether NetworkPolicies let a pod's sidecar reach the store. Pure.

https://kubernetes.io/docs/concepts/services-networking/network-policies/
"""

import enum
import ipaddress
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from raftsafe.install.installation import DELIVERY_PORT, NODE_LABELS
from raftsafe.model.kube.labels import selects

NAME_LABEL: Final = "kubernetes.io/metadata.name"


class _Match(enum.IntEnum):
    """Ordered, so that min() is "and" and max() is "or"."""

    NO = 0
    MAYBE = 1
    YES = 2


class Destination(NamedTuple):
    """Pods that a sidecar connects to. The defaults describe the store nodes."""

    namespace: str
    namespace_labels: Mapping[str, str] | None = None
    """None if only the namespace's name is known."""
    labels: Mapping[str, str] = NODE_LABELS
    addresses: Sequence[str] = ()
    """Empty if the pods were not seen. They may then have further labels."""
    protocol: str = "TCP"
    port: int = DELIVERY_PORT
    port_name: str = "delivery"


_DNS_SERVERS: Final = (
    Destination("kube-system", None, {"k8s-app": "kube-dns"}, (), "UDP", 53, "dns"),
    Destination("openshift-dns", None, {"dns.operator.openshift.io/daemonset-dns": "default"}, (), "UDP", 5353, "dns"),
)


class Obstacle(NamedTuple):
    policy: str
    """The first policy that restricts the pod."""
    target: str
    is_certain: bool


def obstacle(policies: Sequence[Any], pod: Any, store: Destination) -> Obstacle | None:
    """Return what keeps, or may keep, a pod from the store or from DNS. `policies` are those of its namespace."""
    labels = pod["metadata"].get("labels") or {}
    restricting = [policy for policy in policies if _restricts(policy["spec"], labels)]
    if not restricting or (pod.get("spec") or {}).get("hostNetwork"):
        return None
    rules = [rule for policy in restricting for rule in policy["spec"].get("egress") or ()]
    own = [address["ip"] for address in (pod.get("status") or {}).get("podIPs") or ()]
    matches = {
        "the store": max((_allows(rule, store, own) for rule in rules), default=_Match.NO),
        "DNS": max((_allows_dns(rule, own) for rule in rules), default=_Match.NO),
    }
    target, match = min(matches.items(), key=lambda item: item[1])
    return None if match is _Match.YES else Obstacle(restricting[0]["metadata"]["name"], target, match is _Match.NO)


def _restricts(spec: Any, labels: Mapping[str, str]) -> bool:
    types = spec.get("policyTypes") or (["Egress"] if spec.get("egress") else [])
    return "Egress" in types and selects(spec.get("podSelector") or {}, labels)


def _allows_dns(rule: Any, own: Sequence[str]) -> _Match:
    """A rule that names the port of DNS may lead to a server in an unusual place."""
    names_port = any(_has_port(entry, _DNS_SERVERS[0]) for entry in rule.get("ports") or ())
    return max(_Match.MAYBE if names_port else _Match.NO, *(_allows(rule, server, own) for server in _DNS_SERVERS))


def _allows(rule: Any, target: Destination, own: Sequence[str]) -> _Match:
    if rule.get("ports") and not any(_has_port(entry, target) for entry in rule["ports"]):
        return _Match.NO
    return max((_includes(peer, target, own) for peer in rule.get("to") or ()), default=_Match.YES)


def _has_port(entry: Any, target: Destination) -> bool:
    port = entry.get("port", target.port)
    matches = port == target.port_name if isinstance(port, str) else port <= target.port <= entry.get("endPort", port)
    return bool(matches and entry.get("protocol", "TCP") == target.protocol)


def _includes(peer: Any, target: Destination, own: Sequence[str]) -> _Match:
    if "ipBlock" in peer:  # some network plugins never apply an IP block to pods
        return _Match.MAYBE if _block_may_include(peer["ipBlock"], target, own) else _Match.NO
    if "namespaceSelector" not in peer:  # only the pod's own namespace
        return _Match.NO
    namespace_labels = {**(target.namespace_labels or {}), NAME_LABEL: target.namespace}
    return min(
        _matches(peer["namespaceSelector"] or {}, namespace_labels, are_all=target.namespace_labels is not None),
        _matches(peer.get("podSelector") or {}, target.labels, are_all=bool(target.addresses)),
    )


def _block_may_include(block: Any, target: Destination, own: Sequence[str]) -> bool:
    """`own` are the pod's addresses, if it has any: 0.0.0.0/0 allows nothing to a pod with only IPv6."""
    try:
        allowed, *excepted = (ipaddress.ip_network(each, False) for each in (block["cidr"], *block.get("except", ())))
    except ValueError:
        return False
    if own and all(ipaddress.ip_address(address).version != allowed.version for address in own):
        return False
    return not target.addresses or any(
        address in allowed and not any(address in each for each in excepted)
        for address in map(ipaddress.ip_address, target.addresses)
    )


def _matches(selector: Any, labels: Mapping[str, str], *, are_all: bool) -> _Match:
    """Evaluate a selector. Unless these labels `are_all`, a requirement on any other is undecided."""
    equal = (selector.get("matchLabels") or {}).items()
    terms = [{"key": key, "operator": "In", "values": [value]} for key, value in equal]
    terms += selector.get("matchExpressions") or ()
    decidable = [term for term in terms if are_all or term["key"] in labels]
    if not selects({"matchExpressions": decidable}, labels):
        return _Match.NO
    return _Match.YES if len(decidable) == len(terms) else _Match.MAYBE
