"""Turns a decision into a command for the Raft log, an audit event and a log line."""

import logging
from collections.abc import Iterator
from typing import Any

from raftsafe.model.canaries import Cause
from raftsafe.node.store import commands, proposing
from raftsafe.node.store.plan import Participant, Plan
from raftsafe.node.store.records import Record
from raftsafe.node.store.verdict import Passed, Undone, Untried, Verdict
from raftsafe.node.writes.committer import AuditEvent

log = logging.getLogger("node.canary")


def sentence(verdict: Undone) -> str:
    """Word an undo. The sentence begins with the pod, which is all that a store below the level PLANS keeps of it."""
    words = {
        Cause.LOST_READINESS: "it was Ready, and lost readiness with this version",
        Cause.PODS_VANISH: "one pod after the other has disappeared with this version",
        Cause.PARTNER: f"it was written together with {verdict.detail}, which was undone",
    }
    why = words.get(verdict.cause, verdict.detail) or "its sidecar reports a failure"
    if verdict.was_held:
        why += "; the pod was held, and never became Ready"
    if verdict.partner:
        why += f"; {verdict.partner} was written together with it, and may be the cause"
    return commands.one_line(f"{verdict.pod}: {why}" if verdict.pod else why)


def audited_command(
    decision: Plan | Verdict, record: Record, origin: commands.Origin, level: int
) -> tuple[commands.Command, AuditEvent | None]:
    """Build the command for a decision. A plan is audited only if it gives the version to more pods."""
    if isinstance(decision, Undone):
        why = sentence(decision)
        undo = commands.Undo(**origin, name=record.name, if_version=record.version, why=why, verdict=decision)
        return undo, AuditEvent("canary.undo", {"reason": why, "cause": decision.cause.value})
    if isinstance(decision, Passed | Untried):
        fields: dict[str, Any] = {"untried": True} if isinstance(decision, Untried) else {"passed": True}
        if decision.gaps:
            fields["skipped"] = [f"{workload}: {gap}" for workload, gap in decision.gaps]
        return proposing.settlement(record, decision, origin, level), AuditEvent("canary.admit", fields)
    command = proposing.advancement(record, decision, origin, level)
    before = _stored(record)
    if decision.released_ms and not before.released_ms:
        return command, AuditEvent("canary.admit", {"wave": 2})
    admitted = {each.pod for each in decision.participants} - {each.pod for each in before.participants} - {""}
    return command, AuditEvent("canary.admit", {"wave": 1, "pods": sorted(admitted)}) if admitted else None


def _stored(record: Record) -> Plan:
    return (record.trying and record.trying.plan) or Plan()


def log_decision(record: Record, decision: Plan | Verdict) -> None:
    subject = f"version {record.version} of {record.name}"
    if isinstance(decision, Undone):
        log.warning("%s was undone: %s", subject, sentence(decision))
    elif isinstance(decision, Untried):
        log.warning("%s goes to all pods untried: %s", subject, decision.waiver)
    elif isinstance(decision, Passed):
        log.info("%s has passed", subject)
    elif news := "; ".join(_news(_stored(record), decision)):
        log.info("%s: %s", subject, news)


def _state(each: Participant) -> str:
    details = (each.step, each.pod, each.obstacle, "restart" if each.restart_generation else "")
    failing = " (its pods with the previous version are failing)" if each.failing_since_ms else ""
    return f"{each.workload}: {' '.join(filter(None, details))}{failing}"


def _news(before: Plan, plan: Plan) -> Iterator[str]:
    known = set(map(_state, before.participants))
    yield from (state for state in map(_state, plan.participants) if state not in known)
    if plan.behind and plan.behind != before.behind:
        yield f"it waits for the canary of {plan.behind}"
    if plan.is_blocked and not before.is_blocked:
        yield "it waits for a user"
    if plan.released_ms and not before.released_ms:
        yield "all pods get it"
