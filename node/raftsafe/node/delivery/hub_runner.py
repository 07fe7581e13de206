"""Runs the hub on the event loop, and performs its actions on the connections.

The hub works in short slices, between which the loop serves other tasks.
"""

import asyncio
import itertools
import logging
import math
from collections import Counter, defaultdict, deque
from collections.abc import Callable
from typing import Final

from raftsafe.node.base.clock import Clock
from raftsafe.node.delivery.actions import Action, DecryptionFailed, Send, Withheld
from raftsafe.node.delivery.connection import Connection, Limits
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.refusals import DeliveryAudit
from raftsafe.node.delivery.roster import Roster
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.node.delivery.trail import MAX_CLAIMED_VERSIONS, Trail
from raftsafe.node.store.changes import Change, per_namespace
from raftsafe.node.tokens.verify import Workload

log = logging.getLogger("node.delivery.server")  # users search their logs for this name

FLOOD_CHANGES_PER_SECOND: Final = 200
"""From this rate on, a namespace's changes are delivered in one batch per tick. Otherwise its pods would write files,
and this node would read their receipts, in every loop iteration.
"""
POSTPONE_FROM_SUBSCRIBERS: Final = 200
"""While this many subscribers wait for their turn, receipts are postponed. One costs about as much as a delivery."""
MAX_POSTPONED_SECONDS: Final = 1.0
RECEIPTS_PER_SLICE: Final = 64
"""How many postponed receipts are handled in one iteration of the event loop."""


class HubRunner:
    """Connects the hub to the event loop, the connections and the audit log."""

    def __init__(
        self,
        hub: Hub,
        roster: Roster,
        audit: DeliveryAudit,
        trail: Trail,
        clock: Clock,
        limits: Limits,
        applied_index: Callable[[], int],
        stale: Callable[[], bool],
    ) -> None:
        """`applied_index()` returns this node's log index, and `stale()` whether it has no quorum or is lagging."""
        self._hub = hub
        self._roster = roster
        self._audit = audit
        self.trail = trail
        self._clock = clock
        self._limits = limits
        self._applied_index = applied_index
        self._stale = stale
        self._up_to_date_at = -math.inf
        """When this node was last seen not to be stale, in monotonic seconds."""
        self._scheduled = False
        """Whether a call of `_work` is already waiting in the event loop."""
        self._changes: Counter[str] = Counter()  # by namespace, since the last tick
        self._last_tick_at = self._started_at = clock.now()
        self.started_ms = clock.wall_ms()
        """When this node started."""
        self._postponed: deque[tuple[float, Connection]] = deque()
        """The connections with a postponed receipt, and when it arrived, oldest first."""

    async def load(self) -> None:
        """Tell the hub about every secret in the store. Call it once, before the first subscriber."""
        self.update_staleness()
        self._hub.collect_changes()
        after = self._hub.rebuild()
        while after:
            await asyncio.sleep(0)
            after = self._hub.rebuild(after)
        self.schedule()

    def index(self) -> int:
        """Return the log index that this node has applied."""
        return max(self._applied_index(), self._hub.index)

    def seconds_since_start(self) -> float:
        return self._clock.now() - self._started_at

    def update_staleness(self) -> bool:
        """Update and return whether sidecars are told that they may miss newer versions.

        That is the case once this node has been stale for longer than an election takes. An election alone is not worth
        reporting.
        """
        now = self._clock.now()
        if not self._stale():
            self._up_to_date_at = now
        self._hub.set_stale(now - self._up_to_date_at > self._limits.leaderless)
        return self._hub.stale

    def tick(self, wall_ms: int) -> None:
        """Do the periodic work. The heartbeat timer calls this several times a second."""
        self.update_staleness()
        now = self._clock.now()
        self._hub.set_flooding(self._take_flooding_namespaces(now))
        self._hub.tick(wall_ms)
        self.trail.write_repeat_counts(now)
        self.schedule()

    def _take_flooding_namespaces(self, now: float) -> frozenset[str]:
        """Return the namespaces that have reached the flood rate since the last tick, and restart the count.

        The hub delivers their changes in one batch per tick. The rate is measured over at least 1/8 second, so a few
        changes between two close ticks do not count as a flood.
        """
        threshold = FLOOD_CHANGES_PER_SECOND * max(now - self._last_tick_at, 1 / 8)
        flooding = frozenset(namespace for namespace, count in self._changes.items() if count >= threshold)
        self._changes = Counter()
        self._last_tick_at = now
        return flooding

    # -- connections -----------------------------------------------------------------------------------------------

    def subscribe(self, connection: Connection, identity: Workload, subscription: Subscription) -> None:
        """Register a welcomed connection with the hub, the roster and the audit trail."""
        subscriber_id, actions = self._hub.subscribe(subscription, self._clock.wall_ms())
        self._roster.subscribe(connection, subscriber_id)
        self.trail.connected(
            connection,
            identity,
            subscription,
            dict(itertools.islice(self._hub.claimed_versions(subscription), MAX_CLAIMED_VERSIONS)),
        )
        self._perform(actions)
        self.schedule()

    def unsubscribe(self, connection: Connection, left: bool = False) -> None:
        """End a connection's subscription, if it has one. `left` means that the sidecar sent BYE."""
        if subscriber_id := self._roster.unsubscribe(connection):
            self._hub.unsubscribe(subscriber_id, self._clock.wall_ms(), left)
            self.trail.disconnected(subscriber_id, goodbye=left, last=not self._roster.streams_of_pod(connection))

    def exceeds_limit(self, subscription: Subscription) -> bool:
        """Return whether a pod would get more secrets than a sidecar can hold."""
        return self._hub.exceeds_limit(subscription, self._clock.wall_ms())

    def record_refusal(self, subscription: Subscription, index: int, code: str) -> None:
        """Have the hub list a refused sidecar, with the log index that it has seen and the reason code."""
        self._hub.record_refusal(subscription, index, code, self._clock.wall_ms())

    def drained(self, connection: Connection) -> None:
        """Tell the hub that the network has taken some of a connection's queued frames."""
        if connection.subscriber:
            self._hub.drained(connection.subscriber, connection.queued_bytes)
            self.schedule()

    def postpone_receipt(self, connection: Connection) -> bool:
        """Return whether a receipt waits until other sidecars have their changes, and if so, schedule it.

        One that answers no SYNC is news about the application, and never waits.
        """
        if self._hub.waiting < POSTPONE_FROM_SUBSCRIBERS:
            return False
        subscriber = self._hub.subscriber(connection.subscriber)
        if subscriber is None or not subscriber.unanswered_syncs:
            return False
        self._postponed.append((self._clock.now(), connection))
        self.schedule()
        return True

    # -- the work --------------------------------------------------------------------------------------------------

    def changed(self) -> list[Change]:
        """Take the new changes from the store, schedule their delivery, and return them."""
        changes = self._hub.collect_changes()
        # The counts only serve to detect floods, which do not matter without subscribers.
        if len(self._hub):
            self._changes.update(per_namespace(changes))
        self.schedule()
        return changes

    def schedule(self) -> None:
        """Run a slice of the hub's work in the next loop iteration, if it has any."""
        if not self._scheduled and (self._hub.busy or self._postponed):
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._work)

    def _work(self) -> None:
        """Run one slice of the hub's work, and schedule the next if any is left."""
        self._scheduled = False
        self._perform(self._hub.work(self._clock.wall_ms(), self._applied_index()))
        self._handle_postponed()
        self.schedule()

    def _handle_postponed(self) -> None:
        """Handle some postponed receipts. While the hub still has much to send, take only overdue ones."""
        is_sending = self._hub.waiting >= POSTPONE_FROM_SUBSCRIBERS
        arrived_by = self._clock.now() - MAX_POSTPONED_SECONDS if is_sending else math.inf
        for _ in range(RECEIPTS_PER_SLICE):
            if not self._postponed or self._postponed[0][0] > arrived_by:
                return
            self._postponed.popleft()[1].parse_postponed()

    def _perform(self, actions: list[Action]) -> None:
        """Carry out the hub's actions, with one write for each connection. A value is audited before it is sent."""
        batches: defaultdict[Connection, list[bytes]] = defaultdict(list)
        wall_ms = self._clock.wall_ms()
        for action in actions:
            if isinstance(action, Send):  # tested first, because nearly all actions are
                if (connection := self._roster.subscribed.get(action.subscriber)) is not None:
                    if action.record is not None:
                        self.trail.sent(action.subscriber, action.record, wall_ms)
                    batches[connection].append(action.frame)
            elif isinstance(action, DecryptionFailed):
                log.error("%s version %d cannot be decrypted: %s", action.name, action.version, action.error)
            elif (connection := self._roster.subscribed.get(action.subscriber)) is not None:
                if isinstance(action, Withheld):
                    self._audit.withheld(connection, action.code, action.name)
                else:
                    # The only remaining kind of action is Close.
                    log.info("stream of pod %s closed: %s", connection.pod, action.reason)
                    self.unsubscribe(connection)
                    connection.abort()
        for connection, frames in batches.items():
            connection.send_frames(frames)
            self._hub.drained(connection.subscriber, connection.queued_bytes)
