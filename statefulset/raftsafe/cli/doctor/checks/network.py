"""Checks connectivity between store nodes, and from pods to store nodes.

The usual cause of a failure is a new, changed or deleted NetworkPolicy:
https://kubernetes.io/docs/concepts/services-networking/network-policies/
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from raftsafe.cli.doctor import applied, commands, egress
from raftsafe.cli.doctor.facts import Facts, Installed
from raftsafe.cli.doctor.finding import Finding, Level, few, node_statuses
from raftsafe.install.installation import PEER_PORT

NODE_POLICY: Final = "NetworkPolicy safe-node"
"""The policy that admits traffic to the store nodes. Without it, the installation's other policy denies all ingress."""


def network(facts: Facts) -> Iterator[Finding]:
    """Report store nodes that respond to this command but are not connected to each other."""
    statuses = {status.node: status for status in node_statuses(facts)}
    if len(statuses) < 2:
        yield Finding("network", "skipped", "fewer than two nodes can be queried")
        return
    missing = {name: statuses.keys() - {name, *status.connected} for name, status in statuses.items()}
    partitioned = sorted(name for name in statuses if missing[name])
    if not partitioned:
        yield Finding("network", "ok", f"{len(statuses)} nodes reach each other")
        return
    # An isolated node reaches no other. If there are such nodes, only they are named.
    isolated = [name for name in partitioned if len(missing[name]) == len(statuses) - 1]
    subject = few(isolated or partitioned) + (
        " and the other nodes" if len(isolated or partitioned) < len(statuses) else ""
    )
    what = f"{subject} are running, but cannot reach each other"
    level: Level = "warn" if any(status.quorum for status in statuses.values()) else "FAIL"
    remedy = _remedy(facts)
    if unresolved := sorted({peer for name in partitioned for peer in missing[name] & {*statuses[name].unresolved}}):
        what += f": DNS does not resolve {few(unresolved)}"
        if not is_node_policy_broken(facts):
            remedy = "a new pod's name can take 30 s to appear; if it takes longer, check DNS"
    yield Finding("network", level, what, remedy)


def is_node_policy_broken(facts: Facts) -> bool:
    """Return whether the policy that admits traffic to the store nodes is known to be missing or changed."""
    if not isinstance(installed := facts.installed, Installed):
        return False
    return NODE_POLICY in installed.absent or NODE_POLICY in applied.changed_objects(installed.documents)


def _remedy(facts: Facts) -> str:
    """Return the remedy for a partition between store nodes."""
    if not isinstance(facts.installed, Installed):
        return f"check whether a firewall between their hosts blocks port {PEER_PORT}"
    if is_node_policy_broken(facts):
        return f"{commands.reapply(facts)} restores the {NODE_POLICY}, which allows this traffic"
    command = commands.kubectl(facts, "get networkpolicies,pods -o wide")
    return f"{command} shows policies and hosts: a firewall, or a policy of the network plugin, drops port {PEER_PORT}"


def blocking_policy(policies: Sequence[Any], pod: Any, store_namespace: str) -> str:
    """Return the name of the NetworkPolicy that blocks a pod from the store nodes, or "" if none does.

    `policies` are those of the pod's namespace. A rule that cannot be evaluated is assumed to allow the traffic.
    """
    found = egress.obstacle(policies, pod, egress.Destination(store_namespace))
    return found.policy if found and found.is_certain else ""
