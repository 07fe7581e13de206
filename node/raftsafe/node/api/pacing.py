"""Paces a busy namespace while another one is making changes, so that the other's changes are delivered promptly.

A namespace is *quiet* if it makes few changes, which every node can see in the log. For some seconds after a change, a
quiet namespace is *favored*: every other namespace is then *paced*. A paced namespace gets only a fixed *share* of this
node, however many identities it uses, and requests beyond the share wait in a queue. A sustained flood of large values
is paced too. At all other times nothing waits here, so one team, or several busy ones, can use the whole node.

The first change after a pause needs several reviews by the API server, each of which takes many iterations of the event
loop. So on a loaded node, pacing starts as soon as such a request arrives, and the node announces that to the others.

Costs are in the rate limit units of raftsafe.node.api.limits.

This node is *loaded* if a namespace has just been busy or over its share. A namespace is *exposed* if the node is
loaded and none of its own recent changes paces the others. A queue is in *debt* if it has been charged more than its
share has paid for so far.
"""

import asyncio
import dataclasses
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from raftsafe.node.base.clock import Clock
from raftsafe.node.store.changes import Change, per_namespace

SHARE_DIVISOR: Final = 10
"""A namespace's share is a tenth of the rate limit of one identity."""
FAVOR_SECONDS: Final = 10.0
"""How long a quiet namespace is favored after one of its changes is applied."""
ARRIVAL_FAVOR_SECONDS: Final = 1.0
"""How long it is favored when its change has only arrived. That may be rejected, so it counts only after a pause."""
PAUSE_SECONDS: Final = FAVOR_SECONDS - ARRIVAL_FAVOR_SECONDS
"""After this long without a change, a namespace may stop being favored before its next change is delivered."""
QUIET_CHANGES_PER_SECOND: Final = 20.0
"""The rate, across the store, up to which a namespace is quiet. It is less than a share allows on one node."""
BURST_SECONDS: Final = 4.0
"""A namespace can use this many seconds of its share at once."""
MAX_WAIT_SECONDS: Final = 2.0
"""The longest that a request waits in a queue."""
TICK_SECONDS: Final = 0.4
"""Queues advance at multiples of this on the wall clock, and therefore on all nodes at once. Their changes then share
one log batch and one delivery, and disks and pods are idle between batches.
"""
MAX_DEBT_SECONDS: Final = 1.2
"""The most seconds of its share that a namespace can owe. Adding TICK_SECONDS gives less than MAX_WAIT_SECONDS, so a
sequential caller is never rejected.
"""
WRITE_COST: Final = 20
"""The cost of one change on all nodes together, when there are too few changes for batching."""
BYTES_PER_COST_UNIT: Final = 2048
"""The bytes that cost one unit, in a request or in a delivery."""
DELIVERY_COST: Final = 4
"""The cost of sending a change to one pod and reading its receipt."""
FLOOD_BYTES: Final = 32 << 20
"""After this many bytes of concurrent large changes, a namespace is paced until it pauses for FAVOR_SECONDS."""
MAX_QUEUES: Final = 10_000
"""The number of namespaces and queues that are tracked. The one that has been idle longest is dropped first."""

QueueKey = tuple[str, bool]
"""Identifies a queue: (namespace, is_change). Reads have their own queue, so that polling delays no write."""
REJECTIONS_QUEUE: Final[QueueKey] = ("", False)
"""The one queue for all rejected requests, because a rejected caller may have no namespace."""


@dataclasses.dataclass(slots=True)
class PacingQueue:
    """The requests that wait for one share, and how much of the share has been used."""

    free_at: float
    """When the share will have paid for everything charged so far, in monotonic seconds."""
    turn: asyncio.Lock = dataclasses.field(default_factory=asyncio.Lock)
    """Held by the request at the head of the queue."""
    waiting: int = 0


class Pacer:
    """Decides which namespaces are paced, and queues their requests."""

    def __init__(self, clock: Clock, rate: int, delivery_cost: Callable[[str], float]) -> None:
        """Create a pacer.

        `rate` is the rate limit of one identity, and `delivery_cost(name)` returns the cost of sending a secret to this
        node's pods.
        """
        # `_rate` is the share of one namespace, in cost units per second.
        self._clock = clock
        self._rate = rate / SHARE_DIVISOR
        self._delivery_cost = delivery_cost
        self._queues: dict[QueueKey, PacingQueue] = {}
        """The queues, with the least recently used first."""
        self._calm_at: dict[str, float] = {}
        """By namespace: when its recent changes would have ended if they had come at the quiet rate."""
        self._favored_until: dict[str, float] = {}
        """Until when each namespace is favored. Only the two that last longest are kept."""
        self._loaded_at = -FAVOR_SECONDS
        """When a namespace was last busy, or a queue was over its share."""
        self._last_arrival_at: dict[str, float] = {}
        """By team: when one of its arriving changes last started pacing."""
        self._announced_arrivals: dict[str, object] = {}
        """By node: the arrival that it announced last."""
        self._floods: dict[str, tuple[int, float]] = {}
        """By namespace: the bytes of its recent large changes, and when that count expires."""

    def record_changes(self, changes: Sequence[Change]) -> None:
        """Record changes applied through any node, in log order, and charge paced namespaces for their delivery."""
        now = self._clock.now()
        counts = per_namespace(changes)
        for namespace, count in counts.items():
            self._count_changes(namespace, count, now)
        if paced := set(filter(self.is_paced, counts)):
            for name, _ in changes:
                if (namespace := name.partition("/")[0]) in paced:
                    self.charge((namespace, True), self._delivery_cost(name))

    def _count_changes(self, namespace: str, count: int, now: float) -> None:
        """Record `count` changes. Favor the namespace if it is still quiet, and stop favoring it if it is busy.

        The backlog is how long the namespace's recent changes would still take at the quiet rate. The namespace is
        quiet while that is less than half of BURST_SECONDS.
        """
        if namespace not in self._calm_at:
            _make_room(self._calm_at, lambda calm_at: now - calm_at > PAUSE_SECONDS)
        backlog_seconds = max(0.0, self._calm_at.pop(namespace, now) - now) + count / QUIET_CHANGES_PER_SECOND
        self._calm_at[namespace] = now + min(backlog_seconds, BURST_SECONDS)
        if backlog_seconds < BURST_SECONDS / 2:
            self._favor(namespace, now + FAVOR_SECONDS)
        else:
            self._favored_until = {
                other: until for other, until in self._favored_until.items() if other != namespace and now < until
            }
            self._loaded_at = now

    def _favor(self, namespace: str, until: float) -> None:
        """Pace all other namespaces until at least `until`."""
        self._favored_until[namespace] = max(until, self._favored_until.get(namespace, until))
        # Two are enough: every namespace differs from at least one of them, and is paced by that one.
        if len(self._favored_until) > 2:
            del self._favored_until[min(self._favored_until, key=self._favored_until.__getitem__)]

    def is_exposed(self, namespace: str) -> bool:
        """Return whether this node is loaded, and the namespace has no recent change that paces the others.

        `_calm_at` is up to BURST_SECONDS later than the namespace's last change, so that much is subtracted from the
        pause.
        """
        now = self._clock.now()
        return (
            now - self._calm_at.get(namespace, -FAVOR_SECONDS) > PAUSE_SECONDS - BURST_SECONDS
            and now - self._loaded_at < ARRIVAL_FAVOR_SECONDS
        )

    def record_arrival(self, namespace: str, team: str) -> bool:
        """Favor an exposed namespace for a change that has just arrived, unless the team already caused that recently.

        Returns whether it did.
        """
        now = self._clock.now()
        is_first_after_pause = now - self._last_arrival_at.get(team, -FAVOR_SECONDS) > PAUSE_SECONDS
        if is_first_after_pause:
            self._last_arrival_at = {
                other: at for other, at in self._last_arrival_at.items() if now - at <= PAUSE_SECONDS
            } | {team: now}
            self._favor(namespace, now + ARRIVAL_FAVOR_SECONDS)
        return is_first_after_pause

    def receive_announcements(self, announcements: Mapping[str, Mapping[str, Any]]) -> None:
        """Favor the namespaces for which other nodes have announced a new arrival.

        The announced "arrived" is (namespace, time), and absent until a change has arrived at that node.
        """
        for node, parts in announcements.items():
            match arrival := parts.get("arrived"):
                case (str(namespace), *_) if arrival != self._announced_arrivals.get(node):
                    self._announced_arrivals[node] = arrival
                    self._favor(namespace, self._clock.now() + ARRIVAL_FAVOR_SECONDS)

    def record_large_change(self, namespace: str, size: int) -> None:
        """Record a large change that is proposed concurrently with other requests of its namespace.

        A few of these occupy the disks for so long that pacing would start too late for another namespace's change.
        """
        now = self._clock.now()
        self._floods = {other: (total, until) for other, (total, until) in self._floods.items() if now < until}
        total, _ = self._floods.get(namespace, (0, 0.0))
        self._floods[namespace] = total + size, now + FAVOR_SECONDS

    def is_paced(self, namespace: str) -> bool:
        """Return whether the namespace is limited to its share now: it is flooding, or another one is favored."""
        if not self._favored_until and not self._floods:
            return False
        now = self._clock.now()
        flood_bytes, flood_ends_at = self._floods.get(namespace, (0, 0.0))
        if flood_bytes > FLOOD_BYTES and now < flood_ends_at:
            return True
        return any(other != namespace and now < until for other, until in self._favored_until.items())

    def charge(self, key: QueueKey, cost: float) -> None:
        """Charge `cost` to a queue's share without waiting.

        Up to BURST_SECONDS of unused share count as credit. Only a paced namespace goes into debt, by at most
        MAX_DEBT_SECONDS; for any other, the excess is forgiven.
        """
        now = self._clock.now()
        queue = self._queue(key)
        queue.free_at = max(queue.free_at, now - BURST_SECONDS) + cost / self._rate
        if queue.free_at > now:
            self._loaded_at = now
            queue.free_at = min(queue.free_at, now + MAX_DEBT_SECONDS) if self.is_paced(key[0]) else now

    def queue_length(self, key: QueueKey) -> int | None:
        """Return the number of requests in the queue, or None if a new request would not have to wait."""
        if not self.is_paced(key[0]):
            return None
        queue = self._queue(key)
        return queue.waiting if queue.waiting or queue.free_at > self._clock.now() else None

    async def wait_and_charge(self, key: QueueKey, cost: float) -> bool:
        """Wait in the queue, and then charge `cost`. Returns False, without charging, after MAX_WAIT_SECONDS."""
        queue = self._queue(key)
        queue.waiting += 1
        try:
            async with asyncio.timeout(MAX_WAIT_SECONDS), queue.turn:
                # Sleep until the debt is paid, and then until the next multiple of TICK_SECONDS.
                if (owed := queue.free_at - self._clock.now()) > 0 and self.is_paced(key[0]):
                    paid_at = self._clock.wall_ms() / 1000 + owed
                    until_next_tick = -paid_at % TICK_SECONDS
                    await asyncio.sleep(owed + until_next_tick)
                self.charge(key, cost)
        except TimeoutError:
            return False
        finally:
            queue.waiting -= 1
        return True

    def _queue(self, key: QueueKey) -> PacingQueue:
        """Return the queue for `key`, creating it if needed, and mark it as the most recently used."""
        queue = self._queues.pop(key, None)
        if queue is None:
            queue = new = PacingQueue(self._clock.now() - BURST_SECONDS)
            _make_room(self._queues, lambda old: not old.waiting and old.free_at <= new.free_at)
        self._queues[key] = queue
        return queue


def _make_room[Entry](entries: dict[Any, Entry], is_idle: Callable[[Entry], bool]) -> None:
    """Drop the oldest entries while they are idle, and so no different from new ones, or while no other would fit."""
    while entries:
        key, oldest = next(iter(entries.items()))
        if len(entries) < MAX_QUEUES and not is_idle(oldest):
            return
        del entries[key]
