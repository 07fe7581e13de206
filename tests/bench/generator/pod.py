"""A simulated pod: when it dials, which node it chooses, and when it gives up on a stream.

The order of nodes, the backoff and the detection of a silent node are the sidecar's own classes. Like a sidecar, it
dials a further node while a handshake is slow, and keeps the connection that is established first. Unlike one, it
stays with a node that says it is stale; the benchmark reports how often that was said.

Times are monotonic seconds. All I/O goes through the links that `connect` returns.
"""

import math
import random
from collections.abc import Callable, Sequence

from raftsafe.sidecar.link import dialer
from raftsafe.sidecar.link.health import Heartbeat
from raftsafe.sidecar.link.schedule import FAILOVER_SPREAD_SECONDS, DialSchedule, Route, dial_order
from raftsafe.sidecar.session import GREETING_TIMEOUT_SECONDS, STABLE_STREAM_SECONDS

from .conversation import Conversation, StreamEnded, Totals
from .link import Link


class Pod:
    """Call on_timer() at `due`, and on_ready() when one of its links is ready."""

    def __init__(
        self, conversation: Conversation, totals: Totals, routes: Sequence[Route], connect: Callable[[Pod, Route], Link]
    ) -> None:
        self.conversation = conversation
        self._totals, self._routes, self._connect = totals, routes, connect
        self._schedule = DialSchedule(tuple(route.node for route in routes))
        self._heartbeat = Heartbeat()
        self._dial_at = 0.0
        """When to dial the next address, while there is no stream."""
        self._untried: list[Route] = []
        """The addresses that the current dial has not tried yet, in order."""
        self._handshakes: dict[Link, float] = {}
        """The connections that are not established yet, and when each times out."""
        self._tls_head_start_seconds = 0.0
        """How long a handshake of the current dial may take before the next address is dialed as well."""
        self._stream: Link | None = None
        self._stream_since = 0.0
        """When the stream was established or, once it is accepted, when that happened."""
        self._is_accepted = False
        self._is_counted = False
        """Whether the stream is included in Totals.streams."""

    @property
    def due(self) -> float:
        """When on_timer() has something to do."""
        if self._stream is None:
            return min([self._dial_at, *self._handshakes.values()])
        if not self._is_accepted:
            return self._stream_since + GREETING_TIMEOUT_SECONDS
        return self._heartbeat.due if self.conversation.heartbeat_seconds else math.inf

    def on_timer(self, now: float) -> None:
        if self._stream is None:
            for link in [link for link, deadline in self._handshakes.items() if now >= deadline]:
                self._abandon_handshake(link, "handshake timed out", now)
            if now >= self._dial_at:
                self._dial_next(now)
        elif not self._is_accepted:
            self._leave(StreamEnded("greeting timed out"), now)
        elif self._heartbeat.should_disconnect(now):
            self._leave(StreamEnded("the node was silent"), now)
        elif number := self._heartbeat.ping(now):
            self.send(self.conversation.ping(number), now)

    def on_ready(self, link: Link, now: float) -> None:
        if link is self._stream:
            try:
                self._read(link, now)
            except StreamEnded as end:
                self._leave(end, now)
        elif link in self._handshakes:
            self._continue_handshake(link, now)

    def send(self, data: bytes, now: float) -> None:
        """Send a message if a node has accepted the stream, and otherwise drop it."""
        if self._is_accepted:
            self._write(data, now)

    def _write(self, data: bytes, now: float) -> None:
        assert self._stream is not None
        try:
            self._stream.write(data)
        except StreamEnded as end:
            self._leave(end, now)

    def _dial_next(self, now: float) -> None:
        """Connect to the next address, beginning a new dial if none is in progress."""
        if not self._untried:
            avoided = self._schedule.avoided(now)
            self._untried = dial_order(self._routes, avoided, random.random())
            head_start = dialer.FAILOVER_TLS_HEAD_START_SECONDS if avoided else dialer.TLS_HEAD_START_SECONDS
            self._tls_head_start_seconds = head_start * (1 + random.random())
        try:
            link = self._connect(self, self._untried.pop(0))
        except StreamEnded as end:
            self._record_failed_attempt(end.reason, now)
            return
        self._handshakes[link] = now + dialer.TCP_TIMEOUT_SECONDS
        self._dial_at = now + dialer.TCP_HEAD_START_SECONDS if self._untried else math.inf

    def _continue_handshake(self, link: Link, now: float) -> None:
        had_tcp = link.has_tcp
        try:
            is_established = link.continue_handshake()
        except StreamEnded as end:
            self._abandon_handshake(link, end.reason, now)
            return
        if is_established:
            self._open_stream(link, now)
        elif not had_tcp:
            self._handshakes[link] = now + dialer.TLS_TIMEOUT_SECONDS
            self._dial_at = now + self._tls_head_start_seconds if self._untried else math.inf

    def _abandon_handshake(self, link: Link, reason: str, now: float) -> None:
        link.close()
        del self._handshakes[link]
        self._record_failed_attempt(reason, now)

    def _record_failed_attempt(self, reason: str, now: float) -> None:
        """Dial the next address at once, or back off if all have failed."""
        self._totals.failures[reason] += 1
        if self._untried:
            self._dial_at = now
        elif not self._handshakes:
            self._dial_at = now + self._schedule.back_off(random.random())

    def _open_stream(self, link: Link, now: float) -> None:
        for other in self._handshakes.keys() - {link}:
            other.close()
        self._handshakes, self._untried = {}, []
        self._stream, self._stream_since = link, now
        self._schedule.set_current(link.route)
        self._write(self.conversation.open(), now)

    def _read(self, link: Link, now: float) -> None:
        if not (data := link.read()):
            return
        self._heartbeat.record_activity(now)
        if response := self.conversation.receive(data, now):
            link.write(response)
        if self._is_counted:
            return
        if self.conversation.is_accepted and not self._is_accepted:
            self._is_accepted, self._stream_since = True, now
            self._schedule.record_welcome()
            self._heartbeat.start(now, self.conversation.heartbeat_seconds)
        if self.conversation.is_synced:
            self._is_counted = True
            self._totals.streams[link.route.node.port] += 1
            self._totals.last_synced_at = now

    def _leave(self, end: StreamEnded, now: float) -> None:
        """Close the stream, and schedule the next dial."""
        assert self._stream is not None
        self._stream.close()
        if self._is_counted:
            self._totals.streams[self._stream.route.node.port] -= 1
            self._totals.losses[end.reason] += 1
        else:
            self._totals.failures[end.reason] += 1
        self._schedule.avoid(now)
        self._schedule.avoid(now, end.avoid_seconds)
        self._dial_at = now + self._seconds_until_redial(end, now)
        self._stream, self._is_accepted, self._is_counted = None, False, False

    def _seconds_until_redial(self, end: StreamEnded, now: float) -> float:
        jitter = random.random()
        if end.retry_seconds is not None:
            pause, _ = self._schedule.record_refusal(end.retry_seconds, jitter)
            return max(pause, self._schedule.back_off(jitter))
        if self._is_accepted and now - self._stream_since >= STABLE_STREAM_SECONDS:
            self._schedule.reset_back_off()
            return FAILOVER_SPREAD_SECONDS * jitter
        return self._schedule.back_off(jitter)
