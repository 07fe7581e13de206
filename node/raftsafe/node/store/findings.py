"""Reads from a canary's plan what it has proved, and what it has not tested. Pure."""

from collections.abc import Iterable

from raftsafe.model.canaries import Evidence, Gap, Step, Waiver
from raftsafe.node.store.canary import Canary
from raftsafe.node.store.plan import Participant, Plan
from raftsafe.node.store.verdict import MAX_GAPS, MAX_PROOFS, Gaps, Passed, Proof, Untried


def proofs(plan: Plan) -> tuple[Proof, ...]:
    """Return the proofs of a released version, the strongest first.

    If the watch was skipped, a pod counts only if a check or a probe has called it healthy.
    """
    found = (
        Proof(each.workload, each.pod, each.evidence)
        for each in plan.participants
        if each.is_healthy and each.can_prove
        if each.step is Step.PASSED or each.evidence in (Evidence.CHECK, Evidence.PROBE)
    )
    strongest_first = sorted(found, key=lambda proof: list(Evidence).index(proof.evidence))
    return tuple(strongest_first[:MAX_PROOFS]) if plan.released_ms else ()


def gaps(canary: Canary, plan: Plan, found: Iterable[tuple[str, Gap]] = ()) -> Gaps:
    """Return the gaps of a plan, with those that the leader has `found` in the cluster."""
    reasons = dict.fromkeys(canary.unchecked, Gap.UNCHECKED) | dict(found)
    reasons |= {each.workload: gap for each in plan.participants if (gap := _gap(each))}
    # Any number of other teams' pods must not displace the other entries.
    kept = sorted(reasons.items(), key=lambda entry: (entry[1] is Gap.UNNAMED, entry))[:MAX_GAPS]
    return tuple(sorted(kept))


def _gap(participant: Participant) -> Gap | None:
    if participant.obstacle is not None:
        return participant.obstacle
    if participant.is_failing and not participant.is_healthy:
        return Gap.UNHEALTHY
    return Gap.FILE_ONLY if participant.is_reader and participant.evidence is Evidence.NONE else None


def on_promotion(canary: Canary, by: str) -> Passed | Untried:
    """Return the verdict of a canary that a user ends early. It passes only if a check or a probe has released it."""
    plan = canary.plan or Plan()
    untested = gaps(canary, plan)
    proved = proofs(plan)
    if any(proof.evidence in (Evidence.CHECK, Evidence.PROBE) for proof in proved):
        return Passed(proved, untested)
    return Untried(Waiver.PROMOTED, by, untested)
