"""Checks whether the running store could start again. There is a finding only if something would prevent that.

A running store node has its keys in memory and its volume mounted, so it works on although a new pod would get neither.
"""

from collections.abc import Iterator
from typing import Any, Final

from raftsafe.cli.doctor import commands, outages
from raftsafe.cli.doctor.facts import Facts, Installed
from raftsafe.cli.doctor.finding import Finding, few, node_statuses
from raftsafe.control.controller.replacement import volumes
from raftsafe.control.controller.replacement.facts import terminating
from raftsafe.version import DOCS

DO_NOT_RESTART: Final = "do not restart the store's pods"


def restart(facts: Facts) -> Iterator[Finding]:
    """Report the keys and the volumes that running store nodes use, and that their next pods would lack."""
    yield from _check_keys(facts)
    yield from _check_volumes(facts)


def what_a_new_pod_lacks(facts: Facts) -> str:
    """Return what could be lost by deleting the store's pods in turn, or "". The nodes need not have responded."""
    installed = facts.installed
    if any(status.restart_trouble for status in node_statuses(facts)):
        return "the root key"
    if not isinstance(installed, Installed):
        return ""
    if not installed.identity:
        return "the root key"
    if any(volumes.why_unusable(member.claim, member.volume) for member in installed.members.values()):
        return "its volume"
    pods = outages.own_pods(installed)[0]
    # Among three or more, a member without a volume gets its data from the others.
    return "the data" if len(pods) <= 2 and any(map(is_ephemeral, pods)) else ""


def is_ephemeral(pod: Any) -> bool:
    """Return whether a member's data ends with its pod."""
    return any(each["name"] == "data" and "emptyDir" in each for each in pod["spec"].get("volumes") or ())


def _check_keys(facts: Facts) -> Iterator[Finding]:
    """Fail if a node has found that Kubernetes lacks its keys, and cannot repair that."""
    troubles = {status.node: status.restart_trouble for status in node_statuses(facts) if status.restart_trouble}
    if troubles:
        names = sorted(troubles)
        what = f"a new pod would not get the root key of {few(names)}: {troubles[names[0]]}"
        remedy = f"{DO_NOT_RESTART}, which may have the only copy of the key; see {DOCS}/recovery.md#restoring-etcd"
        yield Finding("restart", "FAIL", what, remedy)


def _check_volumes(facts: Facts) -> Iterator[Finding]:
    """Report running voters whose next pod would not get their volume. Fail if the intact ones are no majority."""
    members = facts.installed.members if isinstance(facts.installed, Installed) else {}
    statuses = node_statuses(facts)
    voters = max((status.voters for status in statuses), key=len, default=())
    running = {name for status in statuses for name in (status.node, *status.connected)}
    causes = {
        name: why
        for name, member in members.items()
        if name in voters and (why := volumes.why_unusable(member.claim, member.volume))
    }
    if not causes.keys() & running:
        return
    what = few([f"the PVC of {name} {why}" for name, why in causes.items()])
    deleted = {name for name in causes if terminating(members[name].claim)}
    # A member that is down already must be back before another is stopped.
    first = min(causes, key=lambda name: (name in running, name not in deleted, name))
    replace = commands.safe(facts, f"replace {first}")
    if not volumes.costs_quorum(len(causes), len(voters)):
        yield Finding("restart", "warn", what, f"{replace} moves the member to a new volume")
        return
    if len(voters) <= 2:
        steps = f"restore it into a new store: {DOCS}/recovery.md#all"
    else:
        # `safe replace` does not count a member whose PVC is being deleted, so it may find no majority.
        step = commands.kubectl(facts, f"delete pod {first}") if first in deleted else replace
        steps = f"give one member a new volume with {step}. When all members are ready, run this check again"
    remedy = f"{DO_NOT_RESTART}. Run {commands.safe(facts, 'backup save FILE --verify')}, and then {steps}"
    yield Finding("restart", "FAIL", f"{what}: a restart would lose the quorum or all data", remedy)
