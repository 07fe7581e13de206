"""Checks the Kubernetes nodes: which are down and what happens next, and whether voters share a node or a zone.

`machine` is the name of a Kubernetes node, and "machines" is the name of the check.

An outage is *confirmed* once Kubernetes has marked the node NotReady. `outages.own_pods` returns the members' pods
first, and those of safe-control second.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from raftsafe.cli.doctor import commands, outages
from raftsafe.cli.doctor.checks.restart import is_ephemeral
from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import Finding, Level, few, installation_check, node_statuses
from raftsafe.cli.doctor.outages import Outage
from raftsafe.control.controller.replacement import volumes
from raftsafe.control.controller.replacement.record import ZONES
from raftsafe.install.installation import CONTROL, REPLACE_AFTER, REPLACEMENT
from raftsafe.kube import pod_status
from raftsafe.terminal import output
from raftsafe.version import DOCS

_DATA_COST: Final = {
    True: ", and all data, because the volumes are local",
    None: ", and all data if the volumes are local",
    False: "",
}
"""What else is lost with a Kubernetes node that has all voters, by whether their volumes are local."""


@installation_check("machines")
def machines(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Report the Kubernetes nodes that are down or that no port-forward reaches."""
    if isinstance(installed.pods, Unknown):
        yield Finding("machines", "skipped", installed.pods.why)
        return
    all_outages = outages.outages(facts)
    with_members = [outage for outage in all_outages if outage.members]
    yield from (_member_outage_finding(facts, installed, outage, all_outages) for outage in with_members)
    if others := [outage for outage in all_outages if not outage.members]:
        yield _other_outages_finding(installed, others)
    if unreached := _port_forward_finding(facts, installed, {outage.machine for outage in all_outages}):
        yield unreached
    elif not all_outages:
        yield Finding("machines", "ok", "no Kubernetes node of the store is known to be down")


def _member_outage_finding(
    facts: Facts, installed: Installed, outage: Outage, all_outages: Sequence[Outage]
) -> Finding:
    """Build the finding for a failed Kubernetes node that hosts members, including what safe-control will do."""
    statuses = node_statuses(facts)
    reached = {name for status in statuses for name in (status.node, *status.connected)}
    lost = [name for name in outage.members if name not in reached]
    subject = f"Kubernetes node {outage.machine} {outage.state}"
    what = subject + (f" since {output.when(outage.since_ms)}" if outage.since_ms else "")
    what += "" if outage.confirmed else " (not marked NotReady yet)"
    describe_command = f"`kubectl describe node {outage.machine}`"
    # Kubernetes considers the node down, but its members still run.
    if not lost and outage.confirmed:
        what += f": its kubelet is not reporting, but the other members are still connected to {few(outage.members)}"
        return Finding("machines", "warn", what, f"check its kubelet: {describe_command}", subject)
    remedy_prefix = "to replace it now"
    if lost:
        what += f": {few(lost)} {'is' if len(lost) == 1 else 'are'} unreachable" + _describe_other_pods(
            installed, [outage]
        )
    else:  # members take 3 s to notice a loss
        lost = list(outage.members)
        remedy_prefix = "if they lose their connection to it, to replace it immediately"
        what += f": the other members are still connected to {few(lost)}"
    members_down = sum(len(other.members) for other in all_outages)
    # The quorum is lost if no responding member has one. If none responds, at least half must be known to be down.
    if not any(status.quorum for status in statuses) and (
        statuses or 2 * members_down >= len(outages.own_pods(installed)[0])
    ):
        remedy = (
            f"bring the Kubernetes node back ({describe_command}); if it is permanently lost, see {DOCS}/recovery.md"
        )
        return Finding(
            "machines", "FAIL", f"{what}. Without a quorum, safe-control does not replace members", remedy, subject
        )
    plans = dict.fromkeys(_describe_replacement(facts, installed, name, all_outages) for name in lost)
    # If no member responds, this is a failure, as it is in the quorum check.
    level: Level = "FAIL" if not statuses and not isinstance(facts.nodes, Unknown) else "warn"
    return Finding(
        "machines",
        level,
        f"{what}. {'. '.join(plans)}",
        f"{remedy_prefix}: {_replace_command(facts, lost[0])}",
        subject,
    )


def _describe_other_pods(installed: Installed, failed: Sequence[Outage]) -> str:
    """Return a sentence to append that counts the other affected pods on these nodes, or "" if there are none."""
    node_names = {outage.machine for outage in failed}
    workloads = sum(1 for pod in installed.census.pods.values() if pod is not None and pod.machine in node_names)
    control = sum(len(outage.control) for outage in failed)
    parts = [f"{control} of the replicas of {CONTROL}"] if control else []
    parts += (
        [f"at least {workloads} of the pods with a sidecar, which keep their files if they run"] if workloads else []
    )
    where = "that node" if len(node_names) == 1 else "those nodes"
    return f". Also on {where}: {' and '.join(parts)}" if parts else ""


def _describe_replacement(facts: Facts, installed: Installed, member: str, all_outages: Sequence[Outage]) -> str:
    """Describe whether and when safe-control will replace a member, or why it will not."""
    lost_replicas = {name for outage in all_outages for name in outage.control}
    _, control = outages.own_pods(installed)
    working = [pod for pod in control if pod_status.is_serving(pod) and pod["metadata"]["name"] not in lost_replicas]
    if not working and not isinstance(installed.control, Unknown):
        return f"No replica of safe-control is running, so nothing replaces {member}"
    if not isinstance(installed.replacement, Unknown) and (report := installed.replacement.get(member)):
        return f"safe-control reports: {report[: pod_status.MAX_PROBLEM_LENGTH].rstrip('.')}"
    if not working:
        return "It is unknown whether safe-control will replace it"
    # The helpers in `commands` take a workload's spec, so wrap the pod as its template.
    spec = {"template": working[0]}
    wait = commands.env_value(spec, "SAFE_REPLACE_AFTER") or REPLACE_AFTER
    if wait == "off":
        return f"safe-control will not replace {member}: --replace-after is off"
    plan = f"safe-control replaces {member} after {wait} of NotReady, if a Kubernetes node without a voter is free"
    return plan + (
        f" (you may not read its ConfigMap {REPLACEMENT})" if isinstance(installed.replacement, Unknown) else ""
    )


def _replace_command(facts: Facts, member: str) -> str:
    return commands.safe(facts, f"replace {member}")


def _other_outages_finding(installed: Installed, failed: Sequence[Outage]) -> Finding:
    """Build one warning for all failed Kubernetes nodes that host no member."""
    subject = "Kubernetes node " + few([f"{outage.machine} {outage.state}" for outage in failed])
    what = f"{subject}: no member is affected{_describe_other_pods(installed, failed)}"
    remedy = f"Kubernetes recreates its pods elsewhere; see `kubectl describe node {failed[0].machine}`"
    return Finding("machines", "warn", what, remedy, subject)


def _port_forward_finding(facts: Facts, installed: Installed, down: set[str]) -> Finding | None:
    """Report Kubernetes nodes that seem healthy but that no port-forward reaches, if no member responds."""
    unreachable = outages.pods_without_port_forward(facts, installed)
    pods = (pod for pod in outages.own_pods(installed)[0] if pod["metadata"]["name"] in unreachable)
    node_names = sorted({pod_status.machine(pod) for pod in pods if pod_status.is_serving(pod)} - down - {""})
    if node_statuses(facts) or not node_names:
        return None
    subject = f"no port-forward reaches Kubernetes node {few(node_names)}"
    what = f"{subject}; the members there were ready when their kubelets last reported, so the store may be healthy"
    remedy = "check that the API server can reach the kubelets (port 10250, or Konnectivity), or raise --timeout"
    return Finding("machines", "FAIL", what, remedy, subject)


def shared_nodes(pods: Sequence[Any]) -> dict[str, list[str]]:
    """Map each Kubernetes node that runs more than one of these pods to their names."""
    pods_by_node: dict[str, list[str]] = {}
    for pod in pods:
        if pod_status.machine(pod) and not pod["metadata"].get("deletionTimestamp") and not pod_status.ended(pod):
            pods_by_node.setdefault(pod_status.machine(pod), []).append(pod["metadata"]["name"])
    return {machine: sorted(names) for machine, names in sorted(pods_by_node.items()) if len(names) > 1}


@installation_check("spread")
def spread(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Warn if the quorum depends on one Kubernetes node, or voters share a node or a zone without need."""
    if isinstance(pods := installed.pods, Unknown):
        yield Finding("spread", "skipped", pods.why)
        return
    with_quorum = [status for status in node_statuses(facts) if status.quorum]
    voters = [pod for pod in pods if not with_quorum or pod["metadata"]["name"] in with_quorum[0].voters]
    leader = with_quorum[0].leader if with_quorum else None
    yield from _check_zones(facts, installed, leader)
    yield _check_sharing(facts, installed, voters, leader)


def _check_sharing(facts: Facts, installed: Installed, voters: Sequence[Any], leader: str | None) -> Finding:
    """Judge the voters that share a Kubernetes node, by what its loss would cost and whether another is free."""
    are_local = _are_volumes_local(installed, voters)
    if len(voters) == 1 and pod_status.machine(voters[0]):
        return _check_only_voter(facts, installed, voters[0], are_local)
    if not (shared := shared_nodes(voters)):
        risk = "; their volumes are local, so deleting all of their nodes at once deletes all data" if are_local else ""
        what = f"no two voters share a Kubernetes node{risk}"
        return _unavoidable_risk(what) if risk else Finding("spread", "ok", what)
    sharing = few([f"{' and '.join(names)} share Kubernetes node {machine}" for machine, names in shared.items()])
    names = max(shared.values(), key=len)
    free = installed.free_nodes
    holds_quorum = 2 * len(names) >= len(voters)
    cost = "losing that node would cost " + ("the quorum" if holds_quorum else f"{len(names)} voters")
    if len(names) == len(voters):
        cost += _DATA_COST[are_local]
    if free is None:
        return _unavoidable_risk(f"{sharing}, the only one of this cluster: {cost}")
    if isinstance(free, Unknown):
        return Finding("spread", "skipped", f"{sharing}: {cost}; whether another is free: {free.why}")
    if not free:
        if not holds_quorum:
            return _unavoidable_risk(f"{sharing}; no other is free")
        remedy = (
            "add a Kubernetes node, and this check names the voter to move. An autoscaler adds none by itself: see "
            f"{DOCS}/clusters.md#autoscalers-and-spot-machines"
        )
        return Finding("spread", "warn", f"{sharing}; no other is free: {cost}", remedy, sharing)
    # Suggest the last of these members that is not the leader.
    member_to_move = next(name for name in reversed(names) if name != leader)
    what = f"{sharing} while {few(free)} {'is' if len(free) == 1 else 'are'} free: {cost}"
    return Finding("spread", "warn", what, f"{_replace_command(facts, member_to_move)} moves one", sharing)


def _unavoidable_risk(what: str) -> Finding:
    """Return a finding that passes, because nothing can be done about it, and that the text still shows."""
    return Finding("spread", "ok", what, note=what)


def _check_only_voter(facts: Facts, installed: Installed, voter: Any, are_local: bool | None) -> Finding:
    """Warn about a store of one member, unless the cluster is a single machine outside a cloud."""
    subject = f"the only voter is on Kubernetes node {pod_status.machine(voter)}"
    what = f"{subject}: losing that node would cost the quorum{_DATA_COST[are_local]}"
    if installed.free_nodes is None:
        return _unavoidable_risk(what)
    scale = commands.kubectl(facts, "scale statefulset/safe --replicas=3")
    return Finding("spread", "warn", what, f"unless this store is for development, run {scale}", subject)


def _are_volumes_local(installed: Installed, voters: Sequence[Any]) -> bool | None:
    """Return whether the data of every voter is lost with its Kubernetes node, or None if that is unknown."""

    def is_local(pod: Any) -> bool | None:
        if is_ephemeral(pod):
            return True
        member = installed.members.get(pod["metadata"]["name"])
        return volumes.is_local(member.volume, pod_status.machine(pod)) if member and member.volume else None

    found = set(map(is_local, voters))
    return False if False in found else True if found == {True} else None


def _check_zones(facts: Facts, installed: Installed, leader: str | None) -> Iterator[Finding]:
    """Warn about an avoidable majority in one zone. Without permission to check, use safe-control's report."""
    imbalance = installed.imbalance
    if isinstance(imbalance, Unknown):
        if not isinstance(installed.replacement, Unknown) and (report := installed.replacement.get(ZONES)):
            what = f"safe-control reports: {report[: 2 * pod_status.MAX_PROBLEM_LENGTH]}"
            yield Finding("spread", "warn", what, "ask a cluster administrator to run it", "a zone holds a majority")
    elif imbalance is not None:
        command = _replace_command(facts, imbalance.member_to_move(leader))
        remedy = f"fix that, then run {command}" if imbalance.obstacle else f"{command} moves one to another zone"
        yield Finding("spread", "warn", str(imbalance), remedy, str(imbalance.majority))
