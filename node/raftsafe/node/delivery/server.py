"""Serves sidecars on one TLS port, and connects them to the hub, which decides what each is sent.

The work in one iteration of the event loop must not grow with the number of sidecars, because Raft's heartbeats share
that loop.

A sidecar opens its stream with HELLO, and is "greeting" until the node answers with WELCOME. GOAWAY tells it to
reconnect. A SYNC makes it write its files, and it answers with a receipt of the versions that it then has. The roster
lists all connections.
"""

import asyncio
import logging
import math
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final

from raftsafe.model.api.answers import Standing
from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.base.clock import Clock
from raftsafe.node.base.histogram import Histogram
from raftsafe.node.base.listener.acceptor import Acceptor
from raftsafe.node.delivery.connection import Connection, Limits
from raftsafe.node.delivery.first_set import FirstSet, Gate
from raftsafe.node.delivery.greeter import Greeter, HelloCheck, NoteVerifier
from raftsafe.node.delivery.heartbeat import Heartbeat
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.hub_runner import HubRunner
from raftsafe.node.delivery.orphans import Orphans
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.refusals import OVER_LIMIT_RETRY_MS, DeliveryAudit, Refusals
from raftsafe.node.delivery.rollout import all_receipts, orphaned_standings, standings
from raftsafe.node.delivery.roster import Roster
from raftsafe.node.delivery.trail import Trail
from raftsafe.node.store.changes import Change
from raftsafe.node.store.records import Record
from raftsafe.node.tokens.revocations import Revocations
from raftsafe.node.tokens.verify import Workload
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons

log = logging.getLogger("node.delivery.server")

GOAWAY_PAUSE_SECONDS: Final = 0.1
"""The pause between two groups of sidecars that are sent GOAWAY. Each is served here until its turn, whereas in a crowd
at another node it would have no stream for seconds.
"""
MIN_DRAIN_GROUP_SIZE: Final = 5
"""The smallest group during a graceful stop. This many handshakes fit into one pause with any TLS curve."""
MAX_DRAIN_GROUPS: Final = 100
"""Groups grow so that there are at most this many, which takes a third of the 30 s that the pod has to stop."""
RECONNECT_GROUP_SIZE: Final = 150
"""The size of a group when all sidecars must reconnect. They gain nothing by waiting here."""
BYTES_PER_EFFORT: Final = 4 << 10
"""This much received data counts like one message toward Limits.effort."""
TYPICAL_HELLO_BYTES: Final = 16 << 10
"""The size of a HELLO with a token and a few hundred secrets. Such a HELLO is still accepted when large ones have used
up the limit.
"""


def never_revoked(token: str, namespace: str, serviceaccount: str) -> bool:
    """Report no token as revoked. This is the default where there is no API server to ask."""
    return False


async def always_up_to_date(timeout: float) -> bool:
    """Report this node as up to date. This is the default where there are no other nodes."""
    return True


class DeliveryServer:
    """The delivery listener. It assembles the parts of this package, and runs on one event loop."""

    def __init__(
        self,
        *,
        context: ssl.SSLContext,
        host: str,
        port: int,
        hub: Hub,
        verify: Callable[[str], Awaitable[Workload]],
        revoked: Callable[[str, str, str], bool] = never_revoked,
        applied_index: Callable[[], int],
        wait_applied: Callable[[int, float], Awaitable[bool]],
        clock: Clock,
        node: str,
        stale: Callable[[], bool],
        limits: Limits | None = None,
        cluster: str = "",
        store: Callable[[], str] = lambda: "",
        inherits: Callable[[str], bool] = lambda _: False,
        confirm: Callable[[float], Awaitable[bool]] = always_up_to_date,
        revocations: Revocations | None = None,
        gate: Gate | None = None,
        note_verifier: NoteVerifier | None = None,
    ) -> None:
        """Assemble the listener. It learns the state of the node through these functions:

        - `verify(token)` returns the workload, or raises Rejected (with a token_* code) or Retry.
        - `revoked(token, namespace, serviceaccount)` returns whether a stream must end. It is called at every
          heartbeat unless `revocations` watches the token, and must not block.
        - `applied_index()` returns the log index that this node has applied.
        - `wait_applied(index, timeout)` returns whether that index was applied in time.
        - `stale()` returns whether this node has no quorum or is lagging.
        - `store()` returns the ID of the store, or "" while it is unknown.
        - `inherits(store)` returns whether this store was restored from that one.
        - `confirm(timeout)` returns whether this node has applied everything that was committed.
        - `gate(workload, hello)` raises Retry while a new pod must wait for a canary.
        - `note_verifier(verifier)` is awaited before a sidecar with a check is welcomed.
        """
        self._host = host
        self._wanted_port = port
        self._hub = hub
        self._clock = clock
        self._node = node
        self._stale = stale
        self.limits = limits = limits or Limits()
        self._acceptor = Acceptor(lambda: Connection(self), context, self._is_full)
        self._roster = Roster()
        self._audit = DeliveryAudit(node, clock)
        self._runner = HubRunner(
            hub, self._roster, self._audit, Trail(node, clock), clock, limits, applied_index, stale
        )
        self._refusals = Refusals(self._audit, clock, limits, self._forget_refused)
        self._heartbeat = Heartbeat(
            self._roster, self._refusals, self._runner.tick, revoked, clock, limits, revocations
        )
        self._check = check = HelloCheck(
            node, cluster, verify, self._runner.index, wait_applied, self._is_settled, limits, stale, store, inherits
        )
        self.is_large_store = False
        """Whether all nodes together have so many pods that new streams are slow. members.py sets it."""
        first_set = FirstSet(confirm, stale, clock, hub.is_applier, gate)
        self._greeter = Greeter(
            node,
            check,
            first_set,
            self._runner,
            self._roster,
            self._refusals,
            limits,
            lambda: self.is_large_store,
            note_verifier,
        )
        self._settle_until = 0.0
        """Until this monotonic time after its start, a stale node lets new sidecars wait while it catches up."""
        self._drain_reason = ""
        """Why this node is stopping, or "" if it is not."""
        self._empty: asyncio.Event | None = None
        """Set when the last connection closes during `drain`, which creates it."""
        self._protocol_errors = 0
        self.orphans = Orphans()
        """The pods of lost members that have not reconnected to any node."""

    # -- what the node calls ---------------------------------------------------------------------------------------

    @property
    def port(self) -> int:
        return self._acceptor.port

    async def start(self) -> None:
        """Index the store and start listening. Raise OSError if the address is not available."""
        self._settle_until = self._clock.now() + self.limits.settling
        await self._runner.load()
        self._acceptor.start(self._host, self._wanted_port)
        self._heartbeat.start()

    def changed(self) -> list[Change]:
        """Take the new changes from the store, deliver them, and return them. Call it after each batch of applied
        commands.
        """
        return self._runner.changed()

    def audience(self, record: Record) -> int:
        """Return how many sidecars of this node a change of the secret may affect."""
        return len(self._hub.affected_subscribers(record))

    def pods_ahead(self, index: int) -> int:
        """Return how many of the pods that contacted this node have seen changes after this log index."""
        return sum(seen > index for seen in self._greeter.ahead.values())

    async def receipts(self) -> list[Receipt]:
        """Return a receipt for each sidecar that is connected or has recently left."""
        return await all_receipts(self._hub)

    def connected_count(self) -> int:
        return len(self._hub)

    def placed_versions(self, name: str) -> list[int]:
        """Return the version of a secret in the files of each connected sidecar that has it."""
        subscribers = filter(None, map(self._hub.subscriber, self._hub.subscriber_ids()))
        return [subscriber.placed[name] for subscriber in subscribers if name in subscriber.placed]

    def has_failing_applier(self, record: Record) -> bool:
        """Return whether a connected pod of the secret's applier reports that it is unhealthy.

        Its wait for room is no failure, unless a user has forced a version, whose login the system may lack.
        """
        namespace, _, account = str(record.attributes.applier).partition("/")
        pods = self._hub.subscribers_wanting(namespace, account, record.name)
        errors = (pod.report.unwell for pod in pods if pod.report is not None and pod.report.unwell)
        return any(record.unconfirmed == "forced" or not reasons.is_wait_for_room(error) for error in errors)

    def rollout(self, record: Record) -> AsyncIterator[Standing]:
        """Yield the rollout status of the secret in each pod of this node."""
        return standings(self._hub, record, self._clock, self._stale)

    async def orphaned(self, record: Record) -> dict[str, tuple[int, list[Standing]]]:
        """Return, for each lost member, when it was lost and the rollout status of its pods that have not
        reconnected.
        """
        return await orphaned_standings(self.orphans, record, self._clock.wall_ms())

    def departed(self) -> list[Receipt]:
        """Return the receipts of the pods that have recently disconnected from this node."""
        return self._hub.departed_receipts()

    @property
    def pod_count(self) -> int:
        """The number of pods that have a stream to this node."""
        return self._roster.pod_count

    @property
    def has_slow_streams(self) -> bool:
        """Whether some streams have the long interval between PINGs of a large store."""
        return self._roster.slow_streams > 0

    def is_slow_stream(self, subscriber_id: int) -> bool:
        return self._roster.subscribed[subscriber_id].is_slow

    async def would_admit(self, subscriber_id: int) -> bool:
        """Return whether this node would accept the token of an open stream for a new one."""
        if (connection := self._roster.subscribed.get(subscriber_id)) is None:
            return False
        try:
            await self._check.identify(connection.token)
        except Rejected, Retry:
            return False
        return True

    def send_away(self, subscriber_id: int, reason: str) -> None:
        """Ask one sidecar to reconnect, to another node if it can."""
        connection = self._roster.subscribed[subscriber_id]
        connection.say_goodbye(m.Goaway(reason, self.limits.avoid_ms), self._clock.now())
        self._runner.unsubscribe(connection)

    @property
    def lag(self) -> Histogram:
        return self._hub.lag

    def stats(self) -> dict[str, int]:
        """Return the counters and gauges for the metrics."""
        return {
            "connections": self._roster.count,
            "subscribers": len(self._roster.subscribed),
            "handshakes": self._acceptor.pending_handshakes,
            "handshakes_failed": self._acceptor.failed,
            "dropped": self._acceptor.dropped,
            **self._greeter.counters,
            "broken": self._protocol_errors,
            "refused": self._refusals.count,
            "silent": self._heartbeat.silent,
            **self._hub.counters,
            "sealed": len(self._hub.undecryptable_names()),
            **self._audit.refusals,
        }

    async def drain(self, reason: str, timeout: float = 5.0, others: tuple[str, ...] = ()) -> int:
        """Stop gracefully, and return how many connections had to be aborted in the end.

        New connections are refused, and the sidecars are sent GOAWAY in groups, with the addresses of the `others` to
        go to. They then have `timeout` seconds to disconnect.
        """
        self._drain_reason = reason
        self._acceptor.close()
        group_size = max(MIN_DRAIN_GROUP_SIZE, math.ceil(self._roster.count / MAX_DRAIN_GROUPS))
        await self._send_goaway(m.Goaway(reason, self.limits.avoid_ms, others), group_size)
        self._empty = asyncio.Event()
        if self._roster.count:
            try:
                async with asyncio.timeout(timeout):
                    await self._empty.wait()
            except TimeoutError:
                log.warning("%d sidecars were still connected after %g s", self._roster.count, timeout)
        return self._abort_all()

    async def reconnect_all(self, reason: str) -> None:
        """Make every sidecar reconnect, here or to another node, because the store named in its WELCOME has changed."""
        log.info("making all sidecars reconnect: %s", reason)
        await self._send_goaway(m.Goaway(reason, 0), RECONNECT_GROUP_SIZE)

    async def _send_goaway(self, goaway: m.Goaway, group_size: int) -> None:
        """Send GOAWAY to all welcomed connections, with a pause after each group.

        The others are refused during a graceful stop, and otherwise left to finish their greeting.
        """
        for count, connection in enumerate(self._roster.connections(), 1):
            if connection.greeted:
                connection.flush()  # GOAWAY may not come before a WELCOME that has been prepared
                connection.say_goodbye(goaway, self._clock.now())
                self._roster.wake(connection)  # closing has a timeout
            elif self._drain_reason:
                self._refusals.unavailable(connection, f"{self._node} is stopping: {self._drain_reason}")
            if not count % group_size:
                await asyncio.sleep(GOAWAY_PAUSE_SECONDS)

    async def close(self) -> None:
        """Stop listening and abort all connections. Call it after `drain`, or instead of it."""
        self._acceptor.close()
        await self._heartbeat.stop()
        self._abort_all()
        # Let the aborted connections clean up, and then write all audit counts, whether or not they are due.
        await asyncio.sleep(0)
        self._runner.trail.write_repeat_counts(math.inf)

    def _abort_all(self) -> int:
        """Abort all connections, and return how many there were."""
        connections = self._roster.connections()
        for connection in connections:
            connection.abort()
        return len(connections)

    def _is_full(self, pending_handshakes: int) -> bool:
        """Return whether a new connection must be closed without a TLS handshake.

        Up to 1024 connections beyond the limit and its reserve still get a handshake, so that they can be told why they
        are refused. The node cannot afford that for more.
        """
        return self._roster.count + pending_handshakes > self.limits.connections + self.limits.reserve + 1024

    def _is_settled(self) -> bool:
        """Return False while this node has just started and may still receive what it missed."""
        return self.now >= self._settle_until or not self._stale()

    # -- the events of a connection (ConnectionOwner) --------------------------------------------------------------

    @property
    def now(self) -> float:
        """The monotonic time of the last timer tick in seconds. A quarter of a second is precise enough for
        connections.
        """
        return self._heartbeat.now

    def opened(self, connection: Connection) -> None:
        """Register a new connection, and refuse it if this node is stopping or full."""
        connection.opened = connection.last_active_at = self.now
        self._roster.add(connection)
        if self._drain_reason:
            self._refusals.unavailable(connection, f"{self._node} is stopping: {self._drain_reason}")
        elif self._roster.count > self.limits.connections + self.limits.reserve:
            self._refusals.unavailable(connection, f"{self._node} already has {self.limits.connections} connections")

    def allowed(self, connection: Connection, size: int) -> bool:
        """Count received bytes, and return whether they may be parsed.

        Unauthenticated connections share one limit, which is doubled for those with a small HELLO. A connection that
        exceeds it is refused.
        """
        if connection.effort_turn != (turn := self._heartbeat.turn):
            connection.effort = 0
            connection.effort_turn = turn
        connection.effort += size // BYTES_PER_EFFORT
        if connection not in self._roster.greeting:
            return True
        total_bytes = self._roster.count_greeting_bytes(connection, size)
        if total_bytes <= self.limits.greeting_bytes * (2 if connection.greeting_bytes <= TYPICAL_HELLO_BYTES else 1):
            return True
        self._refusals.unavailable(connection, f"{self._node} is handling too many new connections")
        return False

    def postpone_receipt(self, connection: Connection) -> bool:
        """Return whether a connection's receipt waits. If so, its `parse_postponed` is called later."""
        return self._runner.postpone_receipt(connection)

    def received(self, connection: Connection, message: m.ClientMessage) -> None:
        """Handle one message from a sidecar, or refuse the sidecar if it has exceeded its rate limit."""
        connection.effort += 1
        if isinstance(message, m.Receipt) and self._hub.take_expected_receipt(connection.subscriber):
            # Refund a receipt that answers a SYNC. Otherwise a flood of changes would get the pod refused.
            connection.effort = max(0, connection.effort - self.limits.effort // 2)
        if connection.effort > self.limits.effort:
            reason = "this sidecar sent more data than a node reads per heartbeat"
            self._refusals.refuse(connection, reasons.TOO_MANY_REQUESTS, reason, after_ms=OVER_LIMIT_RETRY_MS)
        elif isinstance(message, m.Pong):
            pass  # the connection has already recorded the activity
        elif isinstance(message, m.Ping):
            connection.send(m.Pong(message.n))
        elif isinstance(message, m.Receipt):
            self._hub.record_receipt(connection.subscriber, message, self._clock.wall_ms())
            self._runner.schedule()
        elif isinstance(message, m.Hello):
            self._greeter.greet(connection, message)
        elif isinstance(message, m.Token):
            self._greeter.renew(connection, message)
        elif isinstance(message, m.Bye):
            self._runner.unsubscribe(connection, left=True)
            connection.hang_up()

    def broken(self, connection: Connection, rule: str) -> None:
        """Audit and abort a connection that has violated the protocol. It would not understand a refusal."""
        self._protocol_errors += 1
        self._audit.refused(connection, reasons.INVALID, rule)
        connection.abort()

    def drained(self, connection: Connection) -> None:
        """Resume delivery to a connection after the network has taken some of its queued frames."""
        self._runner.drained(connection)

    def lost(self, connection: Connection) -> None:
        """Clean up after a closed connection, and wake `drain` if it was the last."""
        self._roster.remove(connection)
        self._heartbeat.unwatch_token(connection)
        if connection.task is not None:
            connection.task.cancel()
        self._runner.unsubscribe(connection)
        if self._empty is not None and not self._roster.count:
            self._empty.set()

    def _forget_refused(self, connection: Connection) -> None:
        self._roster.leave_greeting(connection)
        self._runner.unsubscribe(connection)
