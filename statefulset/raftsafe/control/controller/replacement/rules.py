"""Decides whether a member may be replaced now. Pure.

Each `why_` function returns an explanation for operators, or "" if there is no obstacle. That alone never allows a
deletion, which needs a DeletionPermit.

`facts.write` is a log entry that was committed only to show that the store has a quorum. facts.py defines *fenced*.
"""

from dataclasses import dataclass
from typing import Final

from raftsafe.control.controller.replacement.facts import Absence, Facts, Member, absence, terminating, uid
from raftsafe.control.controller.replacement.placement import Placement
from raftsafe.control.controller.replacement.record import Replacement
from raftsafe.kube import pod_status
from raftsafe.kube.scheduling import OUT_OF_SERVICE
from raftsafe.model.api.answers_cluster import DIVERGED

WRITE_VALID_SECONDS: Final = 10.0
"""How long a committed write counts as evidence of a quorum, and so allows a deletion."""


@dataclass(frozen=True)
class HealthyMajority:
    """The other members are a healthy majority of the voters."""


@dataclass(frozen=True)
class DeletionPermit:
    """Allows deleting a member's PVC or old pod. Callers must treat any other value as a refusal."""


def is_connected(facts: Facts, member: Member) -> bool:
    """Return whether any store node is connected to the member, whatever the state of its Kubernetes node."""
    return any(member.name in status.connected for status in facts.nodes.values())


def write_is_due(facts: Facts) -> bool:
    """Return whether a new write must be committed before a deletion, because there is no recent one."""
    return facts.write is None or not 0 <= facts.now - facts.write.at <= WRITE_VALID_SECONDS


def check_majority(facts: Facts, member: Member, index: int = 0) -> HealthyMajority | str:
    """Verify that the other members are a healthy majority that has applied the log up to `index`, or say why not."""
    if (store := facts.store) is None:
        return "no ready member reports a majority, so this member's volume may hold the only copy of a write"
    healthy = [
        other.name
        for other in facts.others(member)
        if (status := facts.nodes.get(other.name)) is not None
        and other.name in store.voters
        and status.state in ("leader", "follower")
        and status.quorum
        and status.disk_ok
        and status.applied >= index
        and not terminating(other.pod)
        and not terminating(other.claim)
    ]
    # The two counts differ while the store is being scaled. The larger one needs the larger majority.
    voters = max(len(store.voters), len(facts.members))
    if 2 * len(healthy) > voters:
        return HealthyMajority()
    return f"without {member.name} only {len(healthy)} of {voters} voters are ready and healthy, not a majority"


def why_no_majority(facts: Facts, member: Member) -> str:
    """Explain why the other members are not a healthy majority, or return ""."""
    majority = check_majority(facts, member)
    return "" if isinstance(majority, HealthyMajority) else majority


def permit_deletion(facts: Facts, member: Member) -> DeletionPermit | str:
    """Return a permit if a majority without this member holds `facts.write`, and otherwise the reason for refusing.

    The caller must first check that the write is recent, with `write_is_due`.
    """
    if facts.write is None or not facts.write.index:
        return f"the store did not commit a write without {member.name}"
    majority = check_majority(facts, member, facts.write.index)
    return DeletionPermit() if isinstance(majority, HealthyMajority) else majority


def needs_machine(facts: Facts, member: Member) -> bool:
    """Return whether the member waits for the scheduler, rather than for a failed Kubernetes node."""
    return not member.machine and absence(facts, member) is None


def _why_busy(facts: Facts, member: Member) -> str:
    """Explain which scaling, join or update must finish first, or return "". Members on failed Kubernetes nodes are
    ignored, because waiting for them would never end.
    """
    store = facts.store
    status = facts.owner.get("status") or {}
    assert store is not None
    if store.size != len(facts.members) or not set(store.voters) <= facts.members.keys():
        return "the store is being scaled"
    updating = status.get("updateRevision") != status.get("currentRevision")
    for other in facts.others(member):
        if absence(facts, other) is not None:
            continue
        if needs_machine(facts, other):
            return f"{other.name} has to be scheduled first"
        if other.name in store.learners or other.name not in store.voters:
            return f"{other.name} has to join the store first"
        if updating and not (other.pod and pod_status.is_serving(other.pod)):
            return f"the rolling update has to bring {other.name} back first"
    return ""


def _why_volume_is_needed(facts: Facts, member: Member) -> str:
    """Explain that the member's volume has the only copy of acknowledged writes, or return ""."""
    for status in facts.nodes.values():
        for fault in status.volume_faults:
            if (fault.node, fault.cause) == (member.name, DIVERGED):
                return f"{fault.message}. Bring its Kubernetes node back, and {fault.hint}"
    return ""


def automatic(facts: Facts, member: Member, absent: Absence) -> Replacement | str:
    """Return the replacement that safe-control may start after its wait, or the reason why it may not."""
    assert facts.survey is not None
    placement = Placement(facts, facts.survey, member)
    if why := why_no_majority(facts, member) or _why_busy(facts, member) or placement.why_no_machine():
        return why
    # The old volume can be attached to another Kubernetes node, so it is reused instead of deleted.
    if member.machine and not terminating(member.claim) and placement.volume_follows():
        if absent.fenced:
            return _replacement(facts, member, reuse=True, apart=True, manual=False)
        return _why_volume_is_needed(facts, member) or (
            "its volume can move to an available Kubernetes node, but only after this one is fenced: make sure that "
            f"it is powered off, then run `kubectl taint node {absent.machine} "
            f"{OUT_OF_SERVICE}=nodeshutdown:NoExecute`. Or give the member a new volume: `safe replace {member.name}`"
        )
    why = _why_volume_is_needed(facts, member) or placement.why_no_volume()
    return why or _replacement(facts, member, reuse=False, apart=True, manual=False)


def manual(facts: Facts, member: Member) -> Replacement | str:
    """Return the replacement that `safe replace` may start, or the reason why it may not. The member's Kubernetes node
    need not have failed.
    """
    if why := why_no_majority(facts, member):
        return why
    if facts.survey is None:
        # The user may not read Nodes, so the placement cannot be checked.
        return _replacement(facts, member, reuse=False, apart=False, manual=True)
    placement = Placement(facts, facts.survey, member)
    absent = absence(facts, member)
    # Reuse the old volume if it can be attached to another Kubernetes node, and the old pod is known not to run.
    if member.machine and absent and absent.fenced and not terminating(member.claim) and placement.volume_follows():
        return _replacement(facts, member, reuse=True, apart=True, manual=True)
    # Unlike an automatic replacement, this one may share a Kubernetes node if no free one is suitable.
    apart = not placement.why_no_machine() and not placement.why_no_volume()
    why = placement.why_no_machine_at_all() or placement.why_no_volume_at_all()
    return why or _replacement(facts, member, reuse=False, apart=apart, manual=True)


def _replacement(facts: Facts, member: Member, *, reuse: bool, apart: bool, manual: bool) -> Replacement:
    """Return a replacement of the member's current pod and, unless its volume is reused, of its PVC."""
    pod = uid(member.pod) if member.machine else ""
    claim = "" if reuse else uid(member.claim)
    return Replacement(member.name, pod, claim, apart, manual, facts.now)
