"""Decides the next step of a member's replacement, or explains why there is none. Pure.

A replacement is recorded, then the PVC is deleted, then the pod, and the StatefulSet creates both again. Each step
follows from the current state, so any process can take the next one. Until the first deletion every condition is
checked again, and the replacement is dropped if one no longer holds. The old volume is released only after the other
voters have committed a fresh write.

The record has the outages, the current replacement, and for each member a *note* that explains its state to operators.

`safe replace` deletes the member's volume even if it could move to another Kubernetes node, unless the old one is
fenced.
"""

import dataclasses
import datetime
from collections.abc import Mapping
from typing import Final

from raftsafe.control.controller.replacement import rules, zones
from raftsafe.control.controller.replacement.facts import Absence, Facts, Member, absence, terminating, uid
from raftsafe.control.controller.replacement.record import Outage, Record, Replacement
from raftsafe.install.installation import KEEP_CLEAR, KEEP_ZONE_CLEAR
from raftsafe.kube import pod_status, scheduling
from raftsafe.kube.pod_status import CORDONED
from raftsafe.model.kube.documents import Document

ABANDONED_AFTER_SECONDS: Final = 60.0
"""After this long, safe-control drops a manual replacement that has deleted nothing, as its command has ended."""
ZONE_TIMEOUT_SECONDS: Final = 20.0
"""How long a new pod may be pending before it may go to any zone. A zone is a preference, not a condition."""
SHARE_NODE_AFTER_SECONDS: Final = 40.0
"""After this long without a free Kubernetes node, `safe replace` lets the new pod share one with another member."""
STALLED_AFTER_SECONDS: Final = 600.0
"""After this long, a replacement no longer prevents `safe replace` from starting another."""
_RETIRED_SHARE: Final = 1 / 3
"""The share of the wait that a Kubernetes node gets if it is on its way out. An upgrade's next drain is held meanwhile,
and EKS gives up on one after 15 minutes, which is the whole default wait.
"""


@dataclasses.dataclass(frozen=True)
class Commit:
    """Have the store commit an entry, and decide again with `Facts.write`."""


@dataclasses.dataclass(frozen=True)
class DeleteClaim:
    claim: Document


@dataclasses.dataclass(frozen=True)
class DeletePod:
    pod: Document
    force: bool
    """Whether to delete it without waiting for its kubelet."""


Action = Commit | DeleteClaim | DeletePod


@dataclasses.dataclass(frozen=True)
class Decision:
    """The next step. The caller must store `record` and set `labels` before it carries out `action`."""

    record: Record
    action: Action | None = None
    labels: Mapping[str, frozenset[str]] = dataclasses.field(default_factory=dict)
    """For each label that steers the scheduler, the pods that must have it. It is removed from all others."""
    done: str = ""
    """The member whose replacement has just ended with a ready pod, or ""."""
    refused: str = ""
    """Why `safe replace` cannot start, or ""."""
    under_way: bool = False
    """For `safe replace`: whether this step or an earlier one makes the first deletion."""


@dataclasses.dataclass(frozen=True)
class _Step:
    """The decision for one member."""

    note: str = ""
    """The member's state, as a sentence for operators."""
    current: Replacement | None = None
    """The replacement that is in progress after this step."""
    action: Action | None = None
    done: bool = False


def automatically(facts: Facts, after: float | None) -> Decision:
    """Decide safe-control's next step: continue the recorded replacement, or consider members, longest outage first.

    `after` is how many seconds a Kubernetes node must have been down or drained. None disables new replacements.
    """
    outages = _outages(facts)
    current = _current_replacement(facts)
    steps: dict[str, _Step] = {}
    if current is not None:
        member = facts.members[current.member]
        # After its first deletion, a replacement is always continued.
        if not _nothing_deleted(member, current):
            steps[member.name] = _continue(facts, member, current)
        elif current.manual and abs(facts.now - current.at) < ABANDONED_AFTER_SECONDS:
            # `safe replace` has recorded this replacement and may still be running, so leave it to that command.
            steps[member.name] = _Step(facts.record.notes.get(member.name, ""), current)
        else:
            steps[member.name] = _consider(facts, member, outages.get(member.name), after, "")
    for member in sorted(
        facts.members.values(), key=lambda candidate: (_outage_start(outages, candidate), candidate.name)
    ):
        if member.name not in steps:
            # Only one member is replaced at a time: the first whose step has a replacement or an action.
            in_progress = next((name for name, step in steps.items() if step.current or step.action), "")
            steps[member.name] = _consider(facts, member, outages.get(member.name), after, in_progress)
    chosen = next((step for step in steps.values() if step.current or step.action), _Step())
    notes = {name: step.note for name, step in steps.items() if step.note}
    record = Record(outages, chosen.current, notes, volumes=facts.record.volumes)
    done = next((name for name, step in steps.items() if step.done), "")
    return Decision(record, chosen.action, _steering_labels(facts, chosen.current), done)


def manually(facts: Facts, name: str, began: float) -> Decision:
    """Decide the next step of `safe replace` for one member. `began` is when the command started. The outages and notes
    of other members are left as they are.
    """
    member = facts.members[name]
    current = _current_replacement(facts)
    # A replacement that had stalled before this command began is ignored.
    active = current if current is not None and began - current.at < STALLED_AFTER_SECONDS else None
    if active is not None and active.member != name:
        return _refused(facts, current, f"{active.member} is being replaced, and only one member is replaced at a time")
    if active is not None and not _nothing_deleted(member, active):
        created = scheduling.seconds(member.pod["metadata"].get("creationTimestamp")) if member.pod else facts.now
        # If the new pod stays unscheduled for too long, stop keeping it apart from the other members.
        stuck = not member.machine and facts.now - max(created, active.at) > SHARE_NODE_AFTER_SECONDS
        step = _continue(facts, member, dataclasses.replace(active, apart=False) if stuck else active)
        under_way = True
    else:
        step = _begin(facts, member, rules.manual(facts, member), "")
        under_way = isinstance(step.action, DeleteClaim | DeletePod)
        if step.current is None and step.action is None:
            # The rules refuse. Drop this member's own replacement, which has deleted nothing, but keep a stalled one.
            return _refused(facts, None if active else current, step.note)
    notes = {key: text for key, text in {**facts.record.notes, name: step.note}.items() if text}
    record = Record(facts.record.outages, step.current, notes, volumes=facts.record.volumes)
    return Decision(
        record, step.action, _steering_labels(facts, step.current), name if step.done else "", "", under_way
    )


def _refused(facts: Facts, current: Replacement | None, why: str) -> Decision:
    """Return a decision that refuses `safe replace` and leaves `current` as the recorded replacement."""
    return Decision(
        dataclasses.replace(facts.record, current=current), None, _steering_labels(facts, current), refused=why
    )


def _current_replacement(facts: Facts) -> Replacement | None:
    """Return the recorded replacement, unless its member has been removed by scaling down."""
    current = facts.record.current
    return current if current is not None and current.member in facts.members else None


def _outage_start(outages: dict[str, Outage], member: Member) -> float:
    """Return when the member's outage began, or 0 if it has none."""
    return outages[member.name].since if member.name in outages else 0.0


def _outages(facts: Facts) -> dict[str, Outage]:
    """Return the outage of each member that is disconnected and whose Kubernetes node has failed or was drained. An
    outage starts when it is first observed, and again whenever the Node's readiness changes or it is drained again.
    """
    outages = {}
    for member in facts.members.values():
        absent = absence(facts, member)
        if absent is not None and not rules.is_connected(facts, member):
            recorded = facts.record.outages.get(member.name)
            continues = recorded is not None and recorded.machine == absent.machine and absent.since <= recorded.since
            outages[member.name] = (
                recorded if recorded and continues else Outage(absent.machine, max(facts.now, absent.since))
            )
    return outages


def _nothing_deleted(member: Member, current: Replacement) -> bool:
    """Return whether the replacement has not made its first deletion: the PVC, or the pod if the PVC is kept."""
    if current.claim:
        return uid(member.claim) == current.claim and not terminating(member.claim)
    return bool(current.pod) and uid(member.pod) == current.pod


def _consider(facts: Facts, member: Member, outage: Outage | None, after: float | None, in_progress: str) -> _Step:
    """Decide whether safe-control starts to replace this member. `in_progress` is another member that is being
    replaced, or "".

    `after` is how many seconds its Kubernetes node must have been down, or None if automatic replacement is off.
    """
    if (absent := absence(facts, member)) is None:
        return _Step()
    machine = f"Kubernetes node {absent.machine}" if absent.machine else "its Kubernetes node"
    command = f"`safe replace {member.name}`"
    if outage is None:
        state = "cordoned" if absent.drained else "not ready"
        return _Step(f"{member.name} is not replaced: {machine} is {state}, but the member is still connected")
    lost = "has been gone" if _is_node_deleted(facts, absent) else "has been down"
    state = CORDONED if absent.drained else lost
    down = f"{machine} {state} since {_format_time(outage.since)}"
    prefix = f"{member.name} is not replaced yet ({down}): "
    if after is None:
        return _Step(f"{member.name} is not replaced ({down}): automatic replacement is off; run {command}")
    if in_progress:
        return _Step(f"{prefix}{in_progress} is replaced first")
    plan = rules.automatic(facts, member, absent)
    due = outage.since + after * (_RETIRED_SHARE if _is_retired(facts, member, absent) else 1)
    if not isinstance(plan, str) and facts.now < due:
        awaited = "be uncordoned" if absent.drained else "come back"
        plan = f"the Kubernetes node has until {_format_time(due)} to {awaited}; {command} does not wait"
    return _begin(facts, member, plan, prefix)


def _is_retired(facts: Facts, member: Member, absent: Absence) -> bool:
    """Return whether the absent member's Kubernetes node is on its way out: it is deleted, or it stays drained while
    another member's is cordoned too. A reboot looks different: the node goes down, and is uncordoned before the next.
    """
    assert facts.survey is not None
    machines = facts.survey.machines
    if (own := machines.get(absent.machine)) is None:
        return True
    others = (machines[other.machine] for other in facts.others(member) if other.machine in machines)
    return own.ready and absent.drained and any(other.cordoned_at is not None for other in others)


def _is_node_deleted(facts: Facts, absent: Absence) -> bool:
    """Return whether the absent member's Node object no longer exists."""
    return facts.survey is not None and absent.machine not in facts.survey.machines


def _format_time(seconds: float) -> str:
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


def _begin(facts: Facts, member: Member, plan: Replacement | str, prefix: str) -> _Step:
    """Take the next step up to the first deletion: commit a write, record the replacement, and then delete.

    `plan` is the replacement that the rules allow, or the reason why they allow none, which is noted after `prefix`.
    """
    if isinstance(plan, str):
        return _Step(prefix + plan)
    current = facts.record.current
    # Whether this same plan is already in the record, has deleted nothing, and has not stalled.
    is_recorded = (
        current is not None
        and dataclasses.replace(plan, at=current.at) == current
        and _nothing_deleted(member, current)
        and abs(facts.now - current.at) < STALLED_AFTER_SECONDS
    )
    # A deletion needs a recently committed write, as evidence that the store has a quorum.
    if rules.write_is_due(facts):
        return _Step(facts.record.notes.get(member.name, ""), current if is_recorded else None, Commit())
    verdict = rules.permit_deletion(facts, member)
    if not isinstance(verdict, rules.DeletionPermit):
        return _Step(f"{prefix}{verdict}")
    note = f"{member.name} is being replaced: it gets a new pod" + (" and a new volume" if plan.claim else "")
    # Record the plan first. The first deletion follows in the next step.
    if current is None or not is_recorded:
        return _Step(note, plan)
    if member.claim is not None and current.claim:
        return _Step(note, current, DeleteClaim(member.claim))
    return _Step(note, current, _delete_pod(facts, member))


def _continue(facts: Facts, member: Member, current: Replacement) -> _Step:
    """Return the next step of a replacement that has made its first deletion."""
    prefix = f"{member.name} is being replaced: "
    pod = member.pod
    has_old_claim = bool(current.claim) and uid(member.claim) == current.claim
    # The pod is still the old one, or is scheduled with the old PVC, so it has to be deleted.
    if member.machine and (has_old_claim or uid(pod) == current.pod):
        # The PVC is not removed while the pod exists, so until then the old volume can still save the store.
        if (action := _delete_pod(facts, member)) is None:
            return _Step(f"{prefix}the old pod is stopping", current)
        if not (no_majority := rules.why_no_majority(facts, member)) and rules.write_is_due(facts):
            return _Step(facts.record.notes.get(member.name, ""), current, Commit())
        verdict = no_majority or rules.permit_deletion(facts, member)
        if not isinstance(verdict, rules.DeletionPermit):
            return _Step(f"{prefix}the old pod and volume are kept for now, because {verdict}", current)
        return _Step(f"{prefix}the old pod is stopping", current, action)
    if has_old_claim:
        return _Step(f"{prefix}the old PersistentVolumeClaim is terminating", current)
    return _await_new_pod(facts, member, current, prefix)


def _await_new_pod(facts: Facts, member: Member, current: Replacement, prefix: str) -> _Step:
    """Return the next step once the old pod and PVC are gone. A new pod that cannot get its volume is recreated."""
    pod = member.pod
    if pod is None:
        return _Step(f"{prefix}the StatefulSet has not created the new pod yet", current)
    if not member.machine and member.claim is None and current.claim:
        # The StatefulSet created this pod while it still saw the old PVC. It creates a PVC only with the next pod.
        recreate = None if terminating(pod) else DeletePod(pod, force=False)
        return _Step(f"{prefix}the StatefulSet has not created the new pod yet", current, recreate)
    if pod_status.is_serving(pod):
        return _Step(done=True)
    if _is_scheduled_without_volume(member, current):
        note = f"{prefix}the new pod was scheduled without a volume, and is recreated"
        return _Step(note, current, _delete_pod(facts, member))
    if absence(facts, member) is not None:  # the new Kubernetes node has failed too, which starts a new outage
        return _Step()
    state = (
        f"the new pod on Kubernetes node {member.machine} is not a voter yet"
        if member.machine
        else "the new pod is pending"
    )
    return _Step(prefix + state + (f" ({problem})" if (problem := pod_status.problem(pod)) else ""), current)


def _is_scheduled_without_volume(member: Member, current: Replacement) -> bool:
    """Return whether the scheduler has assigned the new pod while it still saw the old PVC, which has the same name.

    Such a pod never starts, because a PVC that waits for its first consumer is bound only during scheduling.
    """
    is_bound = member.claim is not None and bool(member.claim["spec"].get("volumeName"))
    return bool(current.claim and member.machine) and not is_bound


def _delete_pod(facts: Facts, member: Member) -> DeletePod | None:
    """Return the action that deletes the member's pod, or None while its grace period runs. The deletion is forced if
    its Kubernetes node is down or that period has expired.
    """
    assert member.pod is not None
    deadline = scheduling.seconds(member.pod["metadata"].get("deletionTimestamp"))
    if absence(facts, member) is not None or 0 < deadline < facts.now:
        return DeletePod(member.pod, force=True)
    return None if deadline else DeletePod(member.pod, force=False)


def _steering_labels(facts: Facts, current: Replacement | None) -> dict[str, frozenset[str]]:
    """Return, for each label that steers the scheduler, the pods that must have it.

    The StatefulSet's anti-affinity keeps the new pod off the Kubernetes node of a pod with KEEP_CLEAR, and out of the
    zone of a pod with KEEP_ZONE_CLEAR.
    """
    if current is None or not (keep_clear := _keep_clear(facts, current)):
        return {}
    member = facts.members[current.member]
    if _pending_seconds(facts, member, current) > ZONE_TIMEOUT_SECONDS:
        return {KEEP_CLEAR: keep_clear}
    avoided = zones.to_avoid(facts, member, reuse=member.claim is not None and not current.claim)
    in_avoided = frozenset(name for name in keep_clear if zones.zone_of(facts, facts.members[name]) in avoided)
    return {KEEP_CLEAR: keep_clear, KEEP_ZONE_CLEAR: in_avoided}


def _pending_seconds(facts: Facts, member: Member, current: Replacement) -> float:
    """Return for how many seconds the new pod has waited for the scheduler, or 0 if it is not waiting.

    The wait starts only when both the pod and its new PVC exist, because the scheduler needs both.
    """
    # `current.claim` is the UID of the PVC that the replacement deletes, or "" if the volume is reused. `member.claim`
    # is the PVC that exists now, if there is one.
    old_claim_uid = current.claim
    has_new_claim = member.claim is not None and uid(member.claim) not in ("", old_claim_uid)
    awaits_claim = bool(old_claim_uid) and not has_new_claim
    is_scheduled = bool(member.machine)
    if member.pod is None or is_scheduled or awaits_claim:
        return 0.0
    created_at = [
        scheduling.seconds(item["metadata"].get("creationTimestamp")) for item in (member.pod, member.claim) if item
    ]
    # A reused PVC, or a pod that was already pending, is older than the replacement, which began at `current.at`.
    return facts.now - max(current.at, *created_at)


def _keep_clear(facts: Facts, current: Replacement) -> frozenset[str]:
    """Return the pods whose Kubernetes nodes the scheduler must avoid until the new pod is scheduled.

    Return none while another member also waits to be scheduled, since it may need a node that has a labeled pod.
    """
    if not current.apart:
        return frozenset()
    member = facts.members[current.member]
    has_old_objects = uid(member.pod) == current.pod or (bool(current.claim) and uid(member.claim) == current.claim)
    others = facts.others(member)
    is_placed = bool(member.machine) and not has_old_objects and not _is_scheduled_without_volume(member, current)
    if is_placed or any(rules.needs_machine(facts, other) for other in others):
        return frozenset()
    return frozenset(other.name for other in others if other.machine)
