"""Chooses which waiting versions are tracked, so that stuck ones cannot block the others. Pure.

The choice depends only on the records and the time, so every node makes the same one.
"""

import heapq
import math
from collections import defaultdict
from operator import attrgetter
from typing import Final

from raftsafe.node.store.quotas import namespace_of
from raftsafe.node.store.records import Record

MAX_TRACKED_STEPS: Final = 32
"""The places that namespaces share equally. Versions that do not fit take turns of TURN_MS."""
TURN_MS: Final = 8000
MAX_LATEST: Final = 8
"""Further places, each for the latest change of a namespace: after `rotate --now`, logins fail until it is tracked."""


def select_tracked(waiting: list[Record], wall_ms: int) -> list[Record]:
    """Return the waiting versions whose turn it is."""
    if len(waiting) <= MAX_TRACKED_STEPS:
        return waiting
    by_namespace: defaultdict[str, list[Record]] = defaultdict(list)
    for record in sorted(waiting, key=attrgetter("name")):
        by_namespace[namespace_of(record.name)].append(record)
    queues = list(by_namespace.values())
    updated = attrgetter("updated_ms")
    latest = heapq.nlargest(MAX_LATEST, (max(queue, key=updated) for queue in queues), key=updated)
    # A secret can wait for its applier and for its applications at once.
    return list({id(record): record for record in latest + _share_places(queues, wall_ms // TURN_MS)}.values())


def _share_places(queues: list[list[Record]], turn: int) -> list[Record]:
    """Give each queue an equal share. What a short one does not need goes to the longer ones."""
    served, rounds = _page(queues, MAX_TRACKED_STEPS, turn)
    chosen: list[Record] = []
    for position, queue in enumerate(sorted(served, key=len)):
        share = (MAX_TRACKED_STEPS - len(chosen)) // (len(served) - position)
        chosen += _page(queue, share, rounds)[0]
    return chosen


def _page[Item](items: list[Item], size: int, turn: int) -> tuple[list[Item], int]:
    """Return this turn's items, and how often all have had a turn. The last page is filled up from the first."""
    rounds, page = divmod(turn, math.ceil(len(items) / size))
    return (items[page * size :] + items[: page * size])[:size], rounds
