"""Builds the plans and verdicts of canaries, as the leader would store them."""

from typing import Any

from msgspec.structs import replace

from raftsafe.model.canaries import Evidence, Step, Way
from raftsafe.model.levels import Level
from raftsafe.node.delivery import policy
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.plan import Participant, Plan
from raftsafe.node.store.records import Record
from raftsafe.node.store.verdict import Passed, Proof

RELEASED_MS = 7
BOTH_FORMS = (Level.PLANS - 1, NEWEST)
"""The storage levels at which a plan is kept in the older columns, and in its own."""


def participant(workload: str = "payments/Deployment/api", **more: Any) -> Participant:
    """Return a workload that reloads and verifies. Its service account has its name."""
    namespace, _, name = workload.split("/")
    usual = {"account": f"{namespace}/{name}", "way": Way.RELOAD, "turn": 0, "evidence": Evidence.CHECK}
    return Participant(workload=workload, **usual | {"is_reader": True, "is_required": True} | more)


def first_pod(pod: str, **more: Any) -> Participant:
    """Return a workload whose first pod is `pod` (namespace/name). That of a/web-0 is a/Deployment/web."""
    namespace, _, name = pod.partition("/")
    usual = {"workload": f"{namespace}/Deployment/{name.rsplit('-', 1)[0]}", "step": Step.STARTING}
    return participant(**usual | {"pod": pod, "uid": f"uid-{name}"} | more)


def plan_of(*participants: Participant | str, **more: Any) -> Plan:
    """Return a plan. A string stands for the workload with that first pod."""
    listed = tuple(first_pod(each) if isinstance(each, str) else each for each in participants)
    has_admitted = any(each.pod for each in listed) or bool(more.get("released_ms"))
    return Plan(participants=listed, **{"has_admitted": has_admitted} | more)


def released(plan: Plan | None) -> Plan:
    """Return the plan after its first pods have passed. Without one, a pod of another workload has."""
    participants = (plan or plan_of("payments/prover-0")).participants
    return plan_of(*(replace(each, step=Step.PASSED) for each in participants), released_ms=RELEASED_MS)


def passed(pod: str = "payments/api-0", **more: Any) -> Passed:
    return Passed((Proof(first_pod(pod).workload, pod, Evidence.CHECK),), **more)


def version_in(record: Record, pod: str, wall_ms: int = 0, account: str = "api") -> Record:
    """Return the version that is meant for a pod (namespace/name) that reloads, and has no version on trial yet."""
    on_trial = policy.gets_trial(record, pod, "", 0, can_change=True)
    return policy.version_for(record, pod.partition("/")[0], account, wall_ms, on_trial=on_trial)
