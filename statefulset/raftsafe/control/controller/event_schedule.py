"""Builds Events for troubles, and decides when each is written. Pure.

Writes are rate-limited, so that many pods with one problem do not flood the API server. An Event expires an hour after
its last write (the API server's --event-ttl), so a lasting trouble is written again periodically, as the same Event
with a higher count.

A *pass* is one run of the periodic check that finds troubles.
"""

import dataclasses
import hashlib
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, Final

from raftsafe.control.controller.trouble import Trouble

MAX_TRACKED_TROUBLES: Final = 10_000
"""How many troubles are tracked, at about 300 bytes each. Others wait until some are resolved."""
MAX_EVENTS_PER_PASS: Final = 50
"""With one pass each minute, this keeps the rate below one Event per second."""
REPEAT_SECONDS: Final = 600.0
"""How often the Event of a lasting trouble is written again."""
MAX_MESSAGE_CHARS: Final = 1024
"""The longest Event message that the API server accepts."""
MAX_NAME_CHARS: Final = 200
"""How much of an object's name is used in its Event's name, which may have 253 characters."""
COMPONENT: Final = "safe-control"

Key = tuple[str, str, str, str, str]


@dataclasses.dataclass(slots=True)
class _TroubleHistory:
    since: float
    """When the trouble was first seen."""
    written: float | None = None
    """When its Event was last written, or None if it never was."""
    event: str = ""
    """The name of that Event."""
    count: int = 0
    """The `count` field of that Event."""


def round_robin[Item](items: Iterable[Item], namespace: Callable[[Item], str]) -> list[Item]:
    """Order items round-robin by namespace, so that truncating the result affects the largest namespaces first."""
    counts: Counter[str] = Counter()

    def turn(item: Item) -> int:
        """Return the item's position among the items of its namespace. `sorted` calls this once per item, in order."""
        counts[namespace(item)] += 1
        return counts[namespace(item)]

    return sorted(items, key=turn)


def key(trouble: Trouble) -> Key:
    """Return what identifies a trouble from one pass to the next."""
    return (trouble.namespace, trouble.pod, trouble.uid, trouble.reason, trouble.subject)


def name_prefix(name: str) -> str:
    """Return how the names of an object's Events begin. The end of a long name is replaced by a digest."""
    if len(name) <= MAX_NAME_CHARS:
        return name
    digest = hashlib.sha256(name.encode(errors="replace")).hexdigest()[:8]
    return name[: MAX_NAME_CHARS - len(digest)] + digest


def event_name(trouble: Trouble) -> str:
    """Return the Event's name. It depends only on the pod and the reason, so all replicas update the same Event."""
    return f"{name_prefix(trouble.pod)}.{trouble.reason.lower()}.{trouble.uid[:8]}".rstrip(".")


class EventSchedule:
    """Tracks the troubles that one periodic check finds. Times are in monotonic seconds."""

    def __init__(self) -> None:
        self._entries: dict[Key, _TroubleHistory] = {}

    def __len__(self) -> int:
        return len(self._entries)

    def due(self, troubles: Iterable[Trouble], now: float) -> list[Trouble]:
        """Return the troubles whose Events are due, starting with those that have waited longest.

        `troubles` must contain all current ones: any other is considered resolved, and is forgotten.
        """
        current = {
            key(trouble): trouble
            for trouble in round_robin(troubles, lambda trouble: trouble.namespace)[:MAX_TRACKED_TROUBLES]
        }
        self._entries = {trouble_key: self._entries.get(trouble_key) or _TroubleHistory(now) for trouble_key in current}
        # Each tuple is a sort key. The -1 puts Events that were never written before those that are repeated.
        overdue = [
            (-1.0 if entry.written is None else entry.written, entry.since, trouble_key)
            for trouble_key, entry in self._entries.items()
            if now - entry.since >= current[trouble_key].delay_seconds
            and (entry.written is None or now - entry.written >= REPEAT_SECONDS)
        ]
        oldest_first = [current[trouble_key] for _, _, trouble_key in sorted(overdue)]
        return round_robin(oldest_first, lambda trouble: trouble.namespace)[:MAX_EVENTS_PER_PASS]

    def count(self, trouble: Trouble, event: str) -> int:
        """Return the count with which this replica last wrote the named Event, or 0 if it has not written it."""
        entry = self._entries[key(trouble)]
        return entry.count if entry.event == event else 0

    def record(self, trouble: Trouble, event: str, count: int, now: float) -> None:
        """Record that the Event named `event` was written with this count.

        Pass `trouble` as `due` returned it, even if the Event was written with a more specific reason. The original
        reason is part of the key under which the trouble is tracked.
        """
        entry = self._entries[key(trouble)]
        entry.written = now
        entry.event = event
        entry.count = count


def event(trouble: Trouble, now: str, version: str = "v1", kind: str = "Pod") -> dict[str, Any]:
    """Return a Warning Event for the object that `trouble.pod` names, by default a pod. `now` is in RFC 3339.

    https://kubernetes.io/docs/reference/kubernetes-api/cluster-resources/event-v1/ (core/v1 form)
    """
    reference = {"apiVersion": version, "kind": kind, "namespace": trouble.namespace, "name": trouble.pod}
    return {
        "metadata": {"name": event_name(trouble), "namespace": trouble.namespace},
        "involvedObject": reference | ({"uid": trouble.uid} if trouble.uid else {}),
        "reason": trouble.reason,
        "message": trouble.message[:MAX_MESSAGE_CHARS],
        "type": "Warning",
        "source": {"component": COMPONENT},
        "reportingComponent": f"raftsafe.io/{COMPONENT}",
        "firstTimestamp": now,
        "lastTimestamp": now,
        "count": 1,
    }
