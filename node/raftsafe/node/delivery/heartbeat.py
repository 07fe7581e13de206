"""Runs the delivery listener's only timer, which visits the streams and ticks the hub.

A timer for each stream would mean 10 000 timers. Instead, a heartbeat is divided into beats, and each beat visits one
bucket of streams. A visit sends PING, and ends a stream that is silent or whose token has expired or was revoked.

In a large store, a stream is *slow*: it gets a PING only every few heartbeats. While its token is watched
(node/tokens/watched.py), it *rests* until that PING or an earlier deadline. Any event that needs a visit wakes it.

A tick lets the hub do the work that depends on time. The roster has the connections in BUCKETS buckets.
"""

import asyncio
import functools
import logging
import math
from collections.abc import Callable
from typing import Final

from raftsafe.node.base.clock import Clock
from raftsafe.node.delivery.connection import Connection, Limits
from raftsafe.node.delivery.refusals import Refusals
from raftsafe.node.delivery.roster import BUCKETS, Roster
from raftsafe.node.tokens.revocations import Revocations
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons

log = logging.getLogger("node.delivery.heartbeat")

BEATS_PER_HUB_TICK: Final = 5
"""The hub gets a tick four times a second, when the node's other periodic tasks wake up anyway (node/base/ticks.py)."""
MAX_STREAMS_FOR_COARSE_TIMER: Final = 4096
"""With up to this many streams, the timer wakes only once per hub tick and handles those beats together. That takes a
few milliseconds, because few visits of a large store send a PING, and waking up is much of an idle node's CPU time.
"""
MAX_CATCH_UP_BEATS: Final = BEATS_PER_HUB_TICK
"""The most overdue beats to handle in one iteration of the event loop, which Raft's heartbeats share."""
_EXPIRED: Final = "the token of this stream has expired", "the sidecar rereads its token file before it reconnects"
_REVOKED: Final = (
    "the cluster no longer accepts this token",
    "its pod or service account was deleted; a new pod has a new token",
)


class Heartbeat:
    """Pings sidecars, and closes connections that have timed out or lost their authorization."""

    def __init__(
        self,
        roster: Roster,
        refusals: Refusals,
        tick_hub: Callable[[int], None],
        revoked: Callable[[str, str, str], bool],
        clock: Clock,
        limits: Limits,
        revocations: Revocations | None = None,
    ) -> None:
        self._roster = roster
        self._refusals = refusals
        self._tick_hub = tick_hub
        self._revoked = revoked
        """Takes a token, namespace and service account, and returns whether the stream must end. It must not block."""
        self._revocations = revocations
        """Watches tokens. Without it, each is checked at every heartbeat."""
        self._clock = clock
        self._limits = limits
        timeout = limits.heartbeat * limits.silent
        self._timeouts = {limits.slow_heartbeats: min(timeout * limits.slow_heartbeats, limits.stuck), 1: timeout}
        """For how many seconds a sidecar may be silent, by the `heartbeats_per_ping` of its stream."""
        self._timer: asyncio.Task[None] | None = None
        self._beats = 0
        """How many beats have been handled. It selects the next bucket, and is the number in each PING."""
        self._resumed_at = -math.inf
        """When the last stall of this process ended. A sidecar's silence counts only from then."""
        self._first_beat_at = math.inf
        """The earliest wall time of beat 0 that the plan of a current rest may assume, in seconds since the epoch."""
        self.now = clock.now()
        """The monotonic time of the last tick in seconds, which is precise enough for the timeouts of connections."""
        self.silent = 0
        """How many streams were closed for silence."""

    @property
    def turn(self) -> int:
        """The number of the current heartbeat."""
        return self._beats // BUCKETS

    def start(self) -> None:
        self.now = self._clock.now()
        self._timer = asyncio.get_running_loop().create_task(self._run())

    async def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            await asyncio.gather(self._timer, return_exceptions=True)
            self._timer = None

    async def _run(self) -> None:
        """Call `tick` on a fixed schedule until cancelled.

        If the delays of a busy loop added up, PINGs would be late, and sidecars would leave a healthy node just when it
        is taking over those of a failed one.
        """
        loop = asyncio.get_running_loop()
        beat_seconds = self._limits.heartbeat / BUCKETS
        tick_seconds = BEATS_PER_HUB_TICK * beat_seconds

        def latest_tick() -> float:
            return loop.time() // tick_seconds * tick_seconds

        done_until = latest_tick()
        while True:
            min_beats = BEATS_PER_HUB_TICK if self._roster.count <= MAX_STREAMS_FOR_COARSE_TIMER else 1
            await asyncio.sleep(done_until + min_beats * beat_seconds - loop.time())
            # After a stall, catch up on at most one heartbeat, which already visits every stream.
            done_until = max(done_until, latest_tick() - self._limits.heartbeat)
            beats = max(min_beats, min(MAX_CATCH_UP_BEATS, int((loop.time() - done_until) / beat_seconds)))
            done_until += beats * beat_seconds
            try:
                self.tick(beats)
            except Exception as error:  # its message may quote a value
                log.error("the delivery timer failed: %s", type(error).__name__)

    def tick(self, beats: int) -> None:
        """Refuse the connections whose HELLO is overdue, and handle the next `beats` beats."""
        interval = self._limits.heartbeat / BUCKETS * beats
        previous_tick = self.now
        self.now = self._clock.now()
        if self.now - previous_tick > interval + self._limits.heartbeat / 2:
            # This process was stalled (suspended, starved): it is not the sidecars that were silent.
            self._resumed_at = self.now
        wall_ms = self._clock.wall_ms()
        self._wake_all_if_late(self._beats + beats, wall_ms)
        for connection in [
            unanswered for unanswered in self._roster.greeting if self.now - unanswered.opened > self._limits.greeting
        ]:
            # A connection with a task has sent its HELLO, and the check of that has its own timeouts.
            if connection.task is None:
                self._refusals.refuse(connection, reasons.UNAUTHENTICATED, "timed out waiting for HELLO")
        for _ in range(beats):
            self._beats += 1
            bucket = self._roster.due_at_beat(self._beats)  # first, so that no failure below can prolong a rest
            if not self._beats % BEATS_PER_HUB_TICK:
                if self._revocations is not None:
                    self._revocations.tick()
                self._tick_hub(wall_ms)
            if bucket:
                self._visit(bucket, wall_ms)

    def _wake_all_if_late(self, beat: int, wall_ms: int) -> None:
        """End all rests after a stall or a step of the wall clock, because they count their deadlines in beats."""
        first_beat_at = wall_ms / 1000 - beat * self._limits.heartbeat / BUCKETS
        self._first_beat_at = min(self._first_beat_at, first_beat_at)
        if first_beat_at - self._first_beat_at > self._limits.heartbeat / 2:
            self._first_beat_at = first_beat_at
            for connection in self._roster.connections():
                self._roster.wake(connection)

    def _visit(self, bucket: list[Connection], wall_ms: int) -> None:
        """End each connection that has timed out or whose token is invalid, and ping the others.

        The slow streams of a bucket take turns, which evens out the work.
        """
        ping = m.pack(m.Ping(self._beats))
        pong = m.pack(m.Pong(self._beats))
        turn = self.turn
        expired_at = wall_ms / 1000 - self._limits.leeway
        to_ping = []
        for connection in bucket:
            if connection.closing_since:
                # The sidecar gets two heartbeats to read its last frame.
                if self.now - connection.closing_since > self._limits.heartbeat * 2:
                    connection.abort()
            elif not connection.subscriber:
                continue
            elif self._is_silent(connection):
                self.silent += 1
                log.info("pod %s sent nothing for %.1f s", connection.pod, self.now - connection.last_active_at)
                connection.abort()
            elif connection.expires <= expired_at:
                self._refusals.refuse(connection, reasons.TOKEN_EXPIRED, *_EXPIRED)
            elif connection.watched_token != connection.token and not self._check_token(connection):
                self._refusals.refuse(connection, reasons.TOKEN_REVOKED, *_REVOKED)
            else:
                since_ping = (turn + connection.number // BUCKETS) % connection.heartbeats_per_ping
                if not since_ping:
                    to_ping.append(connection)
                if connection.is_slow and connection.watched_token is not None:
                    self._rest(connection, connection.heartbeats_per_ping - since_ping, expired_at)
        for connection in to_ping:
            connection.ping(ping, pong)

    def _rest(self, connection: Connection, heartbeats_to_ping: int, expired_at: float) -> None:
        """Skip a stream's visits until its next PING, or until it could be silent for too long or its token expires."""
        silent_at = connection.last_active_at + self._timeouts[connection.heartbeats_per_ping]
        seconds = min(silent_at - self.now, connection.expires - expired_at)
        # Rounding leaves half a heartbeat for late beats: no skipped visit could have been after the deadline.
        heartbeats = min(heartbeats_to_ping, round(seconds / self._limits.heartbeat))
        if heartbeats > 1:
            self._roster.rest(connection, self._beats, heartbeats)

    def _check_token(self, connection: Connection) -> bool:
        """Return whether a stream's token is still accepted, and if possible have it watched from now on."""
        self.unwatch_token(connection)  # the one from before a renewal
        if self._revoked(connection.token, connection.namespace, connection.serviceaccount):
            return False
        notify = functools.partial(self._resume_checks, connection)
        if self._revocations is not None and self._revocations.watch(connection.token, notify):
            connection.watched_token = connection.token
        return True

    def _resume_checks(self, connection: Connection) -> None:
        connection.watched_token = None
        self._roster.wake(connection)

    def unwatch_token(self, connection: Connection) -> None:
        """Stop watching a connection's token. Call it when the connection is lost."""
        if self._revocations is not None and connection.watched_token is not None:
            self._revocations.unwatch(connection.watched_token)

    def _is_silent(self, connection: Connection) -> bool:
        """Return whether a sidecar has neither sent nor read anything for too long."""
        silent_seconds = self.now - connection.last_active_at
        timeout = self._timeouts[connection.heartbeats_per_ping]
        if silent_seconds <= timeout or self.now - self._resumed_at < timeout:
            return False
        return silent_seconds > self._limits.stuck or not connection.queued_bytes
