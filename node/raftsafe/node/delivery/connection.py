"""Reads and writes the stream of one sidecar, and defines the limits of the delivery listener.

One process has 10 000 idle connections, so each is one object with slots, without a task or timer of its own. Many
streams share the same frames. Those that the network cannot take yet wait here as references and go out in small
chunks, so a stuck reader costs one chunk and not a copy of everything.

A stream begins with the sidecar's HELLO, which the node answers with WELCOME or REFUSED. A welcomed stream is a
subscriber of the hub.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Protocol, cast

from raftsafe.node.delivery.receipt_frames import decode_receipt
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import ProtocolError
from raftsafe.sidecar.wire.protocol import ServerProtocol, State

log = logging.getLogger("node.delivery.connection")

WRITE_CHUNK_BYTES: Final = 64 << 10
"""How much is handed to TLS at once. Encrypted data that the kernel does not take is a copy for this stream alone."""
HIGH_WATER_BYTES: Final = 32 << 10
"""Writing pauses when the transport has buffered this much."""
_GREETED: Final = State.GREETED
"""Every write needs it, and looking up an enum member is slow."""


@dataclass(frozen=True, slots=True)
class Limits:
    """The bounds on everything that a client can make the delivery listener hold or wait for.

    Times are in seconds unless a name gives another unit. These are not settings; only tests change them.
    """

    connections: int = 20_000
    """The most subscribers: twice the budget of 10 000 sidecars, so that those of a failed node fit."""
    greeting: float = 5.0
    """The timeout from the end of the TLS handshake to HELLO."""
    verifying: float = 2.5
    """The timeout for fetching the issuer's keys. Together with `behind`, it is below the 5 s after which a sidecar
    gives up.
    """
    behind: float = 2.0
    """How long a HELLO waits for this node's log to reach the index that the sidecar has seen elsewhere."""
    settling: float = 2.0
    """How long a node that has just started waits for the majority before it answers from its stored state."""
    leaderless: float = 1.0
    """How long a node may be without a majority before it tells sidecars that their secrets may be out of date."""
    leeway: float = 10.0
    """How long a stream outlives its token. It equals the clock skew that the verifier allows the issuer."""
    heartbeat: float = 1.5
    """The interval between PINGs. A silent partition may cost 3 s in total. With 2 s, 200 sidecars on two saturated
    processors needed 3.5 s to reconnect, because they notice it after 1.3 intervals.
    """
    large_store_pods: int = 1000
    """A store with more connected pods is large, and a stream that is opened then is *slow*."""
    slow_heartbeats: int = 10
    """A slow stream is pinged only once in this many heartbeats. Its sidecar leaves a silent node after 19.5 s, which
    leaves 10 of the promised 30 s for thousands to reconnect.
    """
    silent: int = 3
    """For how many of its intervals between PINGs a sidecar may send nothing, up to `stuck`, before it is dropped."""
    stuck: float = 30.0
    """The timeout that applies instead while frames wait for the sidecar. Reading, however slowly, counts as
    activity.
    """
    per_pod: int = 32
    """The most streams from one pod. It needs one, or briefly two; a faulty pod must not take every slot."""
    greeting_bytes: int = 64 << 20
    """The total size of all unverified HELLOs. One may have a megabyte, but thousands at once may not."""
    effort: int = 512
    """How many messages, or units of 4 KiB, a sidecar may send per heartbeat. It needs three; the largest receipt costs
    about 260.
    """
    retry_ms: int = 500
    """Average retry delay after a temporary refusal, with 50 % jitter."""
    avoid_ms: int = 10_000
    """How long a sidecar avoids a node after its graceful stop: about as long as a restart takes."""

    @property
    def reserve(self) -> int:
        """The number of extra connections beyond `connections`, for namespaces that have less than half this many."""
        return self.connections // 4


class ConnectionOwner(Protocol):
    """Handles the events of connections. DeliveryServer implements it, and documents each method."""

    @property
    def now(self) -> float: ...
    def opened(self, connection: Connection) -> None: ...
    def allowed(self, connection: Connection, size: int) -> bool: ...
    def postpone_receipt(self, connection: Connection) -> bool: ...
    def received(self, connection: Connection, message: m.ClientMessage) -> None: ...
    def broken(self, connection: Connection, rule: str) -> None: ...
    def drained(self, connection: Connection) -> None: ...
    def lost(self, connection: Connection) -> None: ...


class Connection(asyncio.Protocol):
    """One sidecar's TLS connection. It parses and queues frames, and leaves every decision to its owner."""

    __slots__ = (
        "_expected_pong",
        "_outbox",
        "_owner",
        "_paused",
        "_postponed",
        "_transport",
        "closing_since",
        "effort",
        "effort_turn",
        "expires",
        "greeting_bytes",
        "heartbeats_per_ping",
        "last_active_at",
        "namespace",
        "number",
        "opened",
        "pod",
        "protocol",
        "rests_until",
        "serviceaccount",
        "subscriber",
        "task",
        "token",
        "watched_token",
    )

    def __init__(self, owner: ConnectionOwner) -> None:
        self._owner = owner
        self._transport: asyncio.Transport | None = None
        self._outbox: deque[bytes | memoryview] | None = None
        """The frames that the transport has not taken, or None. A memoryview is the rest of a partly written frame."""
        self._paused = False
        """Whether the transport's buffer is full, so that frames must wait in `_outbox`."""
        self._expected_pong = b""
        """The frame that answers the last PING, until it has arrived. It needs no parsing."""
        self._postponed = b""
        """A receipt that has not been parsed yet."""
        self.protocol = ServerProtocol()
        """Parses and encodes the messages, and checks that they come in a valid order."""
        self.number = 0
        """The serial number of the connection on this node. It decides when the heartbeat timer visits it."""
        self.rests_until = 0
        """The beat of the timer's next visit if it skips some heartbeats, and otherwise 0. The roster sets it."""
        self.heartbeats_per_ping = 1
        """More than 1 on a slow stream. It never changes after WELCOME, which tells the sidecar the interval."""
        self.subscriber = 0
        """The hub's subscriber ID, or 0 while it is not subscribed."""
        # When it was opened, and when the sidecar last sent or read anything, in monotonic seconds.
        self.opened = self.last_active_at = owner.now
        self.closing_since = 0.0
        """When its last frame was queued, or 0 if it is not closing."""
        self.expires = 0.0
        """When `token` expires, in seconds since the epoch."""
        self.effort = 0
        """How many messages, and units of 4 KiB, it has sent in this heartbeat. Limits.effort is the maximum."""
        self.effort_turn = 0
        """The number of that heartbeat."""
        self.greeting_bytes = 0
        """How much it has sent while its HELLO is unanswered."""
        # The identity of the pod. These are empty until its token has been verified.
        self.namespace = ""
        self.serviceaccount = ""
        self.pod = ""
        self.token = ""
        """Its verified token."""
        self.watched_token: str | None = None
        """While this equals `token`, that needs no checks, because the timer is notified of any change."""
        self.task: asyncio.Task[None] | None = None
        """The task that is checking its HELLO or a new token, if any."""

    @property
    def greeted(self) -> bool:
        """Whether its WELCOME has been sent or queued, and the stream has not ended."""
        return self.protocol.state is _GREETED

    @property
    def ended(self) -> bool:
        """Whether the stream is over. Frames that were queued earlier may still be on their way."""
        return self.protocol.closed()

    @property
    def is_slow(self) -> bool:
        """Whether it has the long interval between PINGs of a large store."""
        return self.heartbeats_per_ping > 1

    @property
    def queued_bytes(self) -> int:
        """How much has not been handed to the network yet."""
        return sum(map(len, self._outbox)) if self._outbox else 0

    @property
    def peer(self) -> str:
        """The client's IP address, for the audit log."""
        name = self._transport.get_extra_info("peername") if self._transport is not None else None
        return str(name[0]) if name else ""

    # -- called by the event loop ----------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=HIGH_WATER_BYTES)
        self._owner.opened(self)

    def data_received(self, data: bytes) -> None:
        """Handle the received bytes. Only a lone receipt may be postponed, and nothing overtakes it."""
        self.last_active_at = self._owner.now
        if self._postponed:
            self.parse_postponed()
        if data == self._expected_pong and self.protocol.is_between_frames:
            self._expected_pong = b""
        elif not self.protocol.is_one_frame(data, m.Receipt.TYPE):
            self._parse(data)
        elif self._owner.postpone_receipt(self):
            self._postponed = data
        else:
            self._parse(data, is_receipt=True)

    def _parse(self, data: bytes, *, is_receipt: bool = False) -> None:
        """Parse bytes if the owner's limits allow it, and pass each complete message to the owner."""
        try:
            if not self._owner.allowed(self, len(data)):
                return
            if is_receipt and self.greeted:
                self._owner.received(self, decode_receipt(data))
                return
            for message in self.protocol.receive_data(data):
                self._owner.received(self, message)
        except ProtocolError as error:
            self._owner.broken(self, str(error))

    def eof_received(self) -> bool:
        return False  # close

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._outbox = None
        self.parse_postponed()
        self.protocol.close()
        self._owner.lost(self)

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        """Continue with the queued frames, and tell the owner that there is room for more."""
        self._paused = False
        self.last_active_at = self._owner.now  # a reader that takes bytes is alive, however long it needs for the rest
        if self._outbox is not None:
            self.flush()
            self._owner.drained(self)

    # -- called by the owner ---------------------------------------------------------------------------------------

    def parse_postponed(self) -> None:
        """Handle the postponed receipt, if there still is one."""
        data = self._postponed
        self._postponed = b""
        if data:
            self._parse(data, is_receipt=True)

    def ping(self, ping: bytes, pong: bytes) -> None:
        """Send an encoded PING, unless other frames are waiting. `pong` is its encoded answer."""
        if not self._outbox:
            self._expected_pong = pong
            self.send_frames((ping,))

    def send_frames(self, frames: Sequence[bytes]) -> None:
        """Send encoded frames that neither open nor end the stream. Usually they are one write, and need no queue."""
        is_writable = self._outbox is None and not self._paused and self.greeted
        if is_writable and self._transport is not None and sum(map(len, frames)) <= WRITE_CHUNK_BYTES:
            self._transport.write(b"".join(frames))
            return
        for frame in frames:
            self.queue(frame)
        self.flush()

    def queue(self, frame: bytes) -> None:
        """Append an encoded frame, which other streams may share, for `flush` to send. Do nothing if the stream has
        ended.
        """
        try:
            self.protocol.send_packed(frame)
        except ProtocolError as error:
            if not self.ended:  # a bug in this node, which must not affect the other streams
                log.error("disconnecting the stream of pod %s: %s", self.pod, error)
                self.abort()
            return
        if self._outbox is None:
            self._outbox = deque()
        self._outbox.append(frame)

    def send(self, message: m.NodeMessage) -> None:
        """Send a message now, behind the queued frames. Do nothing if the stream has ended."""
        if not self.ended:
            self.prepare(message)
            self.flush()

    def prepare(self, message: m.NodeMessage) -> None:
        """Queue a message without flushing, when others follow at once. A system call costs more than a frame."""
        if not self.ended:
            self._outbox = self._outbox or deque()
            self._outbox.append(self.protocol.send(message))

    def flush(self) -> None:
        """Write queued frames until the transport pauses. Close a closing connection once all are written."""
        while self._outbox and not self._paused and self._transport is not None:
            self._transport.write(_take_chunk(self._outbox))
        if not self._outbox:
            self._outbox = None
            if self.closing_since:
                self._close()

    def say_goodbye(self, last: m.Refused | m.Goaway, now: float) -> None:
        """Send the final message and close. Queued frames are dropped, except for the rest of a partly written one."""
        if self.ended:
            return
        frame = self.protocol.send(last)
        first_queued = self._outbox[0] if self._outbox else b""
        self._outbox = deque((first_queued, frame)) if isinstance(first_queued, memoryview) else deque((frame,))
        self.closing_since = now or 0.001  # 0 would mean that it is not closing
        self.flush()

    def hang_up(self) -> None:
        """Close the connection without a final message, once its queue is empty."""
        self.protocol.close()
        if self._transport is not None:
            # The time must not be 0, which would mean that it is not closing.
            self.closing_since = self.closing_since or self._owner.now or 0.001
            if self._outbox is None:
                self._close()

    def _close(self) -> None:
        # Close only once: after a second close, asyncio's TLS transport can no longer be aborted.
        if self._transport is not None and not self._transport.is_closing():
            self._transport.close()

    def abort(self) -> None:
        """Close the connection at once, and discard what is queued."""
        self.protocol.close()
        if self._transport is not None:
            self._transport.abort()


def _take_chunk(outbox: deque[bytes | memoryview]) -> bytes:
    """Remove up to WRITE_CHUNK_BYTES from the front of a queue, and join them: each piece would be a TLS record."""
    pieces: list[bytes | memoryview] = []
    free_bytes = WRITE_CHUNK_BYTES
    while outbox and free_bytes > 0:
        frame = outbox.popleft()
        if len(frame) > free_bytes:
            view = memoryview(frame)
            outbox.appendleft(view[free_bytes:])
            frame = view[:free_bytes]
        pieces.append(frame)
        free_bytes -= len(frame)
    return b"".join(pieces)
