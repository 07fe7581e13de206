"""Decides what becomes of a canary, from its stored plan and one look at the cluster. Pure.

1. Each workload that gets what the version changes has one first pod (follow.py). They go in turns, so that a wrong
   value fails where it costs least. Workloads that hold go first, then others with `verify`, and then the rest. A turn
   begins once the pods of the earlier ones are healthy.
2. When each first pod has been watched, the version is released to all pods (release.py). The watch is skipped if the
   version has cured a workload of the first turn, because the settled version then serves nobody.
3. When the rollouts have ended, the version settles (conclude.py).

A failure at any time undoes it (judge.py). Without proof it waits for a user, with no time limit.

A workload whose old pods are failing is tried like any other. But its failure is *excused*, and it is not waited for,
if another workload can vouch for the version. The check of a required workload may be the only one that uses the
secret. So it is excused only if it has no server to ask, and not by a later turn.
"""

import math
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from raftsafe.model.canaries import Cause, Gap, Step, Way
from raftsafe.node.canaries import conclude, follow, judge, order, release
from raftsafe.node.canaries.look import Look, Workload
from raftsafe.node.store.plan import MAX_LISTED, MAX_PARTICIPANTS, Participant, Plan
from raftsafe.node.store.records import Record
from raftsafe.node.store.verdict import Undone, Verdict

Failures = Mapping[str, Undone]
"""By workload."""


def decide(record: Record, look: Look) -> Plan | Verdict:
    """Return the plan that the running canary of `record` should have now, or its verdict."""
    canary = record.trying
    assert canary is not None
    stored = canary.plan or Plan(has_admitted=canary.has_admitted)
    plan = _with_workloads(stored, look)
    plan = replace(plan, partners=order.partners(record, plan, look.others))
    if partner := order.undone_partner(record, plan, look.partners):
        return Undone(Cause.PARTNER, detail=partner)

    plan = replace(plan, behind=order.ahead(record, plan, look.others))
    plan, failures = _followed(record, plan, look, is_resuming=bool(stored.behind))
    if (undone := _unexcused(plan, failures)) is not None:
        return replace(undone, partner=next((name for name, _ in plan.partners), ""))
    if plan.behind:
        return plan

    if not plan.released_ms and (advanced := _advanced(record, plan, failures, look)) != plan:
        plan, failures = _followed(record, advanced, look)
    if plan.released_ms and _is_over(plan, failures, look) and (verdict := conclude.verdict(record, plan, look)):
        return verdict
    has_admitted = plan.has_admitted or bool(plan.released_ms) or any(each.pod for each in plan.participants)
    return replace(plan, has_admitted=has_admitted, is_blocked=_is_blocked(record, plan, look))


def without_listing(record: Record, errors: Mapping[str, str]) -> Undone | None:
    """Return the only decision that needs no API server: a running pod that was lent has failed its check.

    `errors` has what the sidecars of the first pods report, by pod.
    """
    plan = record.trying and record.trying.plan
    lent = [each for each in plan.participants if each.way is Way.RELOAD and not each.is_failing] if plan else []
    failed = next((each.pod for each in lent if each.pod in errors), None)
    return None if failed is None else Undone(Cause.CHECK_FAILED, failed, errors[failed])


# -- the plan ----------------------------------------------------------------------------------------------------------


def _with_workloads(plan: Plan, look: Look) -> Plan:
    """Add the workloads that the plan lacks, and take over what a release has changed about the others."""
    known = [_as_described(each, look.workload(each.workload)) for each in plan.participants]
    if plan.released_ms:
        return replace(plan, participants=tuple(known))
    names = {each.workload for each in known}
    missing = [each for each in look.workloads.values() if each.listed and each.name not in names]
    new = [_participant(each, look) for each in missing]
    new = sorted(new, key=_position)[: MAX_PARTICIPANTS - len(known)]
    return replace(plan, participants=tuple(sorted((*known, *new), key=_position)))


def _position(participant: Participant) -> tuple[int, bool, str]:
    return participant.turn, not participant.can_prove, participant.workload


def _participant(workload: Workload, look: Look) -> Participant:
    old = [pod for pod in workload.listed if pod.is_old]
    startups = [math.ceil(pod.status.startup_seconds) or 1 for pod in old if pod.status.startup_seconds is not None]
    participant = Participant(
        workload=workload.name,
        account=workload.newest.spec.account,
        way=workload.way,
        turn=_turn(workload),
        evidence=workload.evidence,
        is_reader=workload.is_reader,
        is_required=False,
        step=Step.WANTED if workload.way is Way.NONE else Step.QUEUED,
        since_ms=look.wall_ms,
        obstacle=workload.inability,
        old=tuple(sorted({pod.spec.revision for pod in old})[:MAX_LISTED]),
        startup_seconds=max(startups, default=0),
    )
    return _as_described(participant, workload)


def _turn(workload: Workload) -> int:
    """A held pod fails no request. Another team's check may not use the secret, so it comes after the owner's."""
    if workload.way is Way.HOLD:
        return 2 if workload.is_foreign else 1
    if workload.is_checked:
        return 4 if workload.is_foreign else 3
    return 5


def _as_described(participant: Participant, workload: Workload) -> Participant:
    """Describe a workload by its newest pod, unless the pod that has begun to try the version is of another kind."""
    if not workload.listed or (participant.pod and participant.restarts != (workload.way in (Way.HOLD, Way.RESTART))):
        return participant
    is_checked = workload.is_checked and workload.is_reader
    return replace(
        participant,
        account=workload.newest.spec.account,
        way=workload.way,
        evidence=workload.evidence,
        is_reader=workload.is_reader,
        # Another team must not be able to keep a version from its owner.
        is_required=is_checked and not workload.is_foreign,
    )


# -- the first pods ----------------------------------------------------------------------------------------------------


def _followed(record: Record, plan: Plan, look: Look, *, is_resuming: bool = False) -> tuple[Plan, Failures]:
    """Bring each participant up to date, and find those that have failed."""
    assert record.trying is not None
    preferred = order.chosen_pods(record, look.others)
    participants = []
    failures = {}
    for stored in plan.participants:
        workload = look.workload(stored.workload)
        each = stored
        if plan.behind:
            each = replace(each, restart_generation=0, replaced_uid="", witness="")
        else:
            each = _resumed(record, plan, each, look, is_resuming=is_resuming)
            each = each if plan.released_ms else follow.with_old_pods_observed(each, workload, look)
            each = follow.with_first_pod(each, workload, look, preferred)
        failure = judge.failure(each, workload, plan.released_ms or record.written_ms, look.wall_ms)
        if failure is not None:
            failures[each.workload] = failure
            each = replace(each, step=Step.CHECKING) if each.is_healthy else each
        elif not plan.behind:
            each = _progressed(record, plan, follow.with_progress(each, workload, look), workload, look)
        participants.append(each)
    return replace(plan, participants=tuple(participants)), failures


def _resumed(record: Record, plan: Plan, each: Participant, look: Look, *, is_resuming: bool) -> Participant:
    """Start waiting for a pod again after another canary's turn, or if a first pod is gone that is still needed.

    A user checks the pod of a pause. And a workload must not stay short of a pod until the others have passed too.
    """
    assert record.trying is not None
    workload = look.workload(each.workload)
    if is_resuming and each.step is Step.WANTED:
        return replace(each, since_ms=look.wall_ms)
    is_lost = each.step not in (Step.QUEUED, Step.WANTED) and workload.find(each.pod, each.uid) is None
    is_short = each.step is Step.PASSED and not plan.released_ms and follow.has_waiting_pod(each, workload)
    if is_lost and (is_resuming or record.trying.is_paused or is_short):
        return replace(each, step=Step.WANTED, since_ms=look.wall_ms, pod="", uid="", obstacle=None)
    return each


def _progressed(record: Record, plan: Plan, each: Participant, workload: Workload, look: Look) -> Participant:
    assert record.trying is not None
    if plan.released_ms:
        return release.with_rollout(each, workload, plan.released_ms, look)
    is_delaying = each.restarts and not (record.trying.is_paused or plan.is_blocked)
    return follow.with_surplus_spared(each, workload) if is_delaying else each


def _vouchers(participant: Participant, plan: Plan, failures: Failures) -> list[Participant]:
    """Return the workloads that have proved the version, or still may, in place of one whose old pods are failing."""
    if not participant.is_failing:
        return []
    return [
        other
        for other in plan.participants
        if other is not participant and (other.can_prove or _blocks(other)) and other.workload not in failures
        if other.turn <= participant.turn or not participant.is_required
    ]


def _unexcused(plan: Plan, failures: Failures) -> Undone | None:
    failed = (each for each in plan.participants if each.workload in failures)
    return next((failures[each.workload] for each in failed if not _vouchers(each, plan, failures)), None)


def _awaited(plan: Plan, failures: Failures, look: Look) -> list[Participant]:
    """Return the participants without those that are excused, or that have an obstacle and are not required."""
    awaited = []
    for each in plan.participants:
        is_hopeless = follow.has_outage(each, look) and not each.is_healthy
        is_vouched_for = is_hopeless and any(other.is_healthy for other in _vouchers(each, plan, failures))
        is_passed_over = each.obstacle is not None and not _blocks(each)
        if not (each.workload in failures or is_vouched_for or is_passed_over):
            awaited.append(each)
    return awaited


def _blocks(participant: Participant) -> bool:
    return participant.is_required and participant.obstacle not in (None, Gap.GONE)


# -- the turns and the release -----------------------------------------------------------------------------------------


def _advanced(record: Record, plan: Plan, failures: Failures, look: Look) -> Plan:
    """Release the version, or begin the next turn, if the time has come."""
    assert record.trying is not None
    awaited = _awaited(plan, failures, look)
    if not record.trying.is_paused and not _is_blocked(record, plan, look) and _may_release(awaited, look):
        participants = (release.released(each, look.workload(each.workload), look) for each in plan.participants)
        return replace(plan, participants=tuple(participants), released_ms=look.wall_ms)
    turn = min((each.turn for each in plan.participants if each.step is Step.QUEUED), default=0)
    if not all(each.is_healthy for each in awaited if each.turn < turn):
        return plan
    participants = (
        replace(each, step=Step.WANTED, since_ms=look.wall_ms)
        if (each.step, each.turn) == (Step.QUEUED, turn)
        else each
        for each in plan.participants
    )
    return replace(plan, participants=tuple(participants))


def _may_release(awaited: Sequence[Participant], look: Look) -> bool:
    first_turn = min((each.turn for each in awaited), default=0)
    leading = [each for each in awaited if each.turn == first_turn]
    if any(follow.has_outage(each, look) and each.is_healthy and each.can_prove for each in leading):
        return all(each.is_healthy for each in awaited if each.is_required or each.turn == first_turn)
    return all(each.step is Step.PASSED for each in awaited)


def _is_blocked(record: Record, plan: Plan, look: Look) -> bool:
    assert record.trying is not None
    if not plan.released_ms and any(map(_blocks, plan.participants)):
        return True
    # In a pause, the user's own check stands in for a proof.
    needs_proof = conclude.has_running_reader(look) and not record.trying.pause
    return needs_proof and not any(each.can_prove for each in plan.participants)


def _is_over(plan: Plan, failures: Failures, look: Look) -> bool:
    """Return whether each rollout has ended, or is not going to."""
    rolling = (each for each in plan.participants if each.obstacle is None and each.workload not in failures)
    return all(each.is_healthy and release.is_complete(each, look.workload(each.workload)) for each in rolling)
