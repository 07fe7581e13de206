"""Chooses the canaries that the leader follows at one time. Pure."""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from raftsafe.node.store.records import Record

MAX_ACTIVE_CANARIES: Final = 32
"""Canaries that run at one time. Others wait until one of these ends, and start oldest first."""
RESERVED_PER_NAMESPACE: Final = 4
"""Canaries that a namespace may run even beyond MAX_ACTIVE_CANARIES, up to as many again in the whole store."""
MAX_IDLE_CANARIES: Final = 64
"""Canaries that are observed while they wait for a user, apart from the others. Any further ones stay as they are."""


def active(canaries: Iterable[Record], wall_ms: int) -> list[Record]:
    """Return the canaries that run now. A deletion or the wait for an applier suspends a canary."""
    by_age = {
        (record.trying.index, record.name): record
        for record in canaries
        if record.trying is not None and not (record.deleted or record.awaits_applier or _is_early(record, wall_ms))
    }
    oldest_first: list[Record] = []
    idle: list[Record] = []
    for _, record in sorted(by_age.items()):
        # A wait for a user can last for days, so it must not take the turn of a canary that would end by itself.
        (idle if waits_for_user(record) else oldest_first).append(record)
    return oldest_first[:MAX_ACTIVE_CANARIES] + _reserved_canaries(oldest_first) + _observed(idle)


def waits_for_user(record: Record) -> bool:
    assert record.trying is not None
    plan = record.trying.plan
    return record.trying.is_paused or (plan is not None and plan.is_blocked)


def _is_early(record: Record, wall_ms: int) -> bool:
    """No pod could try a version before its validity window begins, and would lose the one that is valid."""
    assert record.trying is not None
    return not record.trying.has_admitted and record.attributes.starts_after(wall_ms)


def _reserved_canaries(oldest_first: list[Record]) -> list[Record]:
    """Return the canaries beyond MAX_ACTIVE_CANARIES that run anyway, as the oldest few of their namespace."""
    counts: Counter[str] = Counter()
    reserved = []
    for position, record in enumerate(oldest_first):
        namespace = record.name.partition("/")[0]
        counts[namespace] += 1
        if position >= MAX_ACTIVE_CANARIES and counts[namespace] <= RESERVED_PER_NAMESPACE:
            reserved.append(record)
    return reserved[:MAX_ACTIVE_CANARIES]


def _observed(idle: list[Record]) -> list[Record]:
    """Return the idle canaries that run now. Namespaces take turns, and the newest go first, because an old one may
    never end.
    """
    counts: Counter[str] = Counter()
    turns = {}
    newest_first = sorted(idle, key=lambda record: -record.written_ms)
    for record in newest_first:
        namespace = record.name.partition("/")[0]
        counts[namespace] += 1
        turns[record.name] = counts[namespace]
    return sorted(newest_first, key=lambda record: turns[record.name])[:MAX_IDLE_CANARIES]
