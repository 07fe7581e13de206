"""Relates the canaries that need the same workload. Pure.

Secrets that are written together may work only together, so they share their first pods, and stand or fall together.
Any other two take turns, because the restart for one would replace the first pod of the other. All canaries are in one
order, so no two wait for each other.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from raftsafe.node.store.plan import MAX_LISTED, Participant, Plan
from raftsafe.node.store.records import UNDONE, Record

TOGETHER_MS: Final = 10_000
"""Writes within this time count as one change, such as one commit with several SafeSecrets."""


def _are_together(record: Record, other: Record) -> bool:
    if record.trying is None or other.trying is None or bool(record.trying.pause) != bool(other.trying.pause):
        return False
    is_same_team = record.name.partition("/")[0] == other.name.partition("/")[0]
    return is_same_team and abs(record.written_ms - other.written_ms) <= TOGETHER_MS


def _plan_of(record: Record) -> Plan:
    return (record.trying and record.trying.plan) or Plan()


def _rank(record: Record) -> tuple[bool, bool, int, str]:
    """A canary that is nearly over goes first, and one that waits for a user goes last. Then the older goes first."""
    assert record.trying is not None
    plan = _plan_of(record)
    return not plan.released_ms, record.trying.is_paused or plan.is_blocked, record.trying.index, record.name


def _restarted(participants: Iterable[Participant]) -> set[str]:
    return {each.workload for each in participants if each.restarts}


def _rivals(plan: Plan, others: Iterable[Record]) -> Iterator[Record]:
    needed = _restarted(plan.participants)
    return (other for other in others if needed & _restarted(_plan_of(other).participants))


def ahead(record: Record, plan: Plan, others: Iterable[Record]) -> str:
    """Return a secret whose canary must end before this one goes on, or ""."""
    if plan.released_ms:
        return ""
    earlier = (other for other in _rivals(plan, others) if _rank(other) < _rank(record))
    return min((other.name for other in earlier if not _are_together(record, other)), default="")


def partners(record: Record, plan: Plan, others: Iterable[Record]) -> tuple[tuple[str, int], ...]:
    """Return `Plan.partners`, with those that are new. One that has ended stays, so that its verdict is noticed."""
    new = {other.name: other.version for other in _rivals(plan, others) if _are_together(record, other)}
    return tuple(sorted((dict(plan.partners) | new).items())[:MAX_LISTED])


def undone_partner(record: Record, plan: Plan, secrets: Iterable[Record]) -> str:
    """Return a partner that was undone, or "". One that was written again in time is still a partner."""
    versions = dict(plan.partners)
    for other in secrets:
        tried = other.find(versions.get(other.name, 0))
        if tried is not None and tried.mark == UNDONE and not _are_together(record, other):
            return other.name
    return ""


def chosen_pods(record: Record, others: Iterable[Record]) -> set[str]:
    """Return the UIDs of the first pods that the partners before this canary have chosen."""
    assert record.trying is not None
    own = record.trying.index, record.name
    together = (other for other in others if _are_together(record, other))
    earlier = (other for other in together if other.trying and (other.trying.index, other.name) < own)
    return {each.uid for other in earlier for each in _plan_of(other).participants if each.uid}
