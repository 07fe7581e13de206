"""Converts a canary's stored plan and verdict to API responses. They name any team's pods, so use privacy.py."""

from typing import Final

from msgspec import UNSET

from raftsafe.model.api import answers
from raftsafe.model.canaries import Evidence, Step, Way
from raftsafe.node.store import verdict_lookup
from raftsafe.node.store.canary import Canary
from raftsafe.node.store.plan import RELOAD_SECONDS, Participant, Plan
from raftsafe.node.store.records import DELETED, Record, Version
from raftsafe.node.store.verdict import Gaps, Passed, Undone, Verdict

WAVES: Final = 2
"""The first pods, and then all pods."""


def wave(stored: Canary) -> int:
    plan = stored.plan
    return WAVES if plan is not None and plan.released_ms else 1


def canary(record: Record) -> answers.Canary | None:
    if (stored := record.last_canary) is None:
        return None
    plan = stored.plan or Plan()
    before = record.find(stored.before)
    starts_later = not stored.undone and not stored.has_admitted and record.attributes.starts_after(stored.since_ms)
    # safe-control must not restart anything for a version that no pod can get at the moment.
    is_suspended = record.deleted or record.awaits_applier
    verdict = latest_verdict(record)
    return answers.Canary(
        version=stored.version,
        before=stored.before,
        wave=wave(stored),
        waves=WAVES,
        pod=next((each.pod for each in plan.participants if each.pod), verdict.pod if verdict else ""),
        since_ms=stored.since_ms,
        state="undone" if stored.undone else "running",
        why=stored.why,
        absent=before is not None and before.mark == DELETED,
        not_before_ms=record.attributes.start_ms if starts_later else UNSET,
        is_planned=stored.plan is not None,
        first_pods=() if is_suspended else tuple(map(_first_pod, plan.participants)),
        is_blocked=plan.is_blocked,
        behind=plan.behind,
        pause=stored.pause if stored.pause and not stored.undone else UNSET,
        is_rotation=True if stored.contents == "step" else UNSET,
        before_expires_ms=stored.attributes.end_ms if stored.attributes.end_ms and not stored.undone else UNSET,
    )


def _first_pod(participant: Participant) -> answers.FirstPod:
    return answers.FirstPod(
        workload=participant.workload,
        way=participant.way.value,
        turn=participant.turn,
        step=participant.step.value,
        evidence=participant.evidence.value,
        pod=participant.pod,
        uid=participant.uid,
        watched_until_ms=participant.watched_until_ms if participant.step is Step.WATCHED else UNSET,
        obstacle=str(participant.obstacle or ""),
        blocking_pod=participant.blocking_pod,
        is_required=participant.is_required,
        is_failing=participant.is_failing or bool(participant.failing_since_ms),
        restart_generation=participant.restart_generation,
        replaced_uid=participant.replaced_uid,
    )


def pause(record: Record, wall_ms: int) -> answers.Pause | None:
    """Return the pods that a user can check, or None unless the canary is paused and planned."""
    plan = record.trying.plan if record.trying is not None and record.trying.is_paused else None
    if plan is None:
        return None
    able = [each for each in plan.participants if each.way is not Way.NONE]
    serving = [each for each in able if _serves_version(each, wall_ms) and not plan.behind]
    # A workload whose old pods are failing may never have a healthy pod.
    coming = [each for each in able if each not in serving and each.obstacle is None]
    is_complete = all(each.is_failing and serving for each in coming)
    workloads = (
        answers.PausedWorkload(workload=each.workload, pod=each.pod, uid=each.uid)
        if each in serving
        else answers.PausedWorkload(workload=each.workload)
        for each in plan.participants
    )
    return answers.Pause(pods=tuple(each.pod for each in serving), complete=is_complete, workloads=tuple(workloads))


def _serves_version(participant: Participant, wall_ms: int) -> bool:
    """A graceful reload serves with the old value for a while, and only a check shows when that ends."""
    if participant.step is not Step.WATCHED:
        return participant.step is Step.PASSED
    is_certain = participant.restarts or participant.evidence is Evidence.CHECK
    return is_certain or wall_ms >= participant.since_ms + 1000 * RELOAD_SECONDS


def latest_verdict(record: Record) -> answers.CanaryVerdict | None:
    """Return the verdict of the current version, or of the undone one that it replaces."""
    found = verdict_lookup.latest(record)
    return None if found is None else _verdict(*found)


def verdict_of(record: Record, version: Version) -> answers.CanaryVerdict | None:
    found = verdict_lookup.of_version(record, version)
    return None if found is None else _verdict(version.version, found)


def _verdict(version: int, stored: Verdict) -> answers.CanaryVerdict:
    if isinstance(stored, Undone):
        return answers.CanaryVerdict(
            version=version,
            outcome="undone",
            cause=stored.cause.value,
            pod=stored.pod,
            was_held=stored.was_held,
            detail=stored.detail,
            partner=stored.partner,
            by=stored.by,
        )
    untested = _workloads(stored.gaps)
    if isinstance(stored, Passed):
        proofs = (
            answers.Proof(workload=each.workload, pod=each.pod, evidence=each.evidence.value) for each in stored.proofs
        )
        return answers.CanaryVerdict(version=version, outcome="passed", proofs=tuple(proofs), gaps=untested)
    return answers.CanaryVerdict(
        version=version, outcome="untried", waiver=stored.waiver.value, by=stored.by, gaps=untested
    )


def gaps(record: Record) -> tuple[answers.CanaryWorkload, ...]:
    """Return what the ended canary of the current version has not tested."""
    return _workloads(verdict_lookup.gaps(record))


def _workloads(stored: Gaps) -> tuple[answers.CanaryWorkload, ...]:
    return tuple(answers.CanaryWorkload(workload=workload, reason=gap.value) for workload, gap in stored)
