"""Exchange messages with one peer over a TLS connection that transport.py has dialed or accepted.

Both sides first send a greeting, and the name in a greeting must be in the sender's certificate. With TLS 1.3, the
dialer's handshake finishes before its certificate is checked, so it waits for the peer's greeting. No message is
accepted from a peer before its greeting, except a dialed peer's notice that this node was replaced.
"""

import asyncio
import logging
import struct
from typing import Protocol

import msgspec

from raftsafe.node.base.clock import Clock
from raftsafe.node.raft import codec
from raftsafe.node.raft.interfaces import Accepted, Decision, Message
from raftsafe.node.raft.membership import name_of

log = logging.getLogger("raft.transport")
VERSION = 1
_LENGTH = struct.Struct(">I")
MAX_UNSENT_BYTES = 32 << 20
"""More unsent data means that the peer is stuck: replication has at most 4 MiB in flight, and a snapshot 1 MiB."""


class Handler(Protocol):
    """The driver's callbacks for the transport."""

    def greeting(self) -> Message:
        """Return the fields with which this node describes itself on a new connection."""
        ...

    def decide_peer(self, name: str, greeting: Message) -> Decision:
        """Decide whether a peer with a valid certificate may connect."""
        ...

    def notice_for(self, greeting: Message) -> Message | None:
        """Return a message to send to a refused peer before its connection is closed, or None."""
        ...

    def local_wall_ms(self) -> int:
        """Return the local wall clock time, which is sent with each greeting and ping."""
        ...

    def peer_time(self, name: str, wall_ms: int) -> None:
        """Receive the wall clock time that a peer reported."""
        ...

    def peer_up(self, member: str, greeting: Message) -> None: ...
    def peer_down(self, member: str) -> None: ...
    def peer_message(self, member: str, message: Message) -> None: ...


class _Owner(Protocol):
    """What a connection uses of its PeerTransport."""

    cluster: str
    handler: Handler
    clock: Clock
    loop: asyncio.AbstractEventLoop

    def register(self, connection: Connection, greeting: Message) -> None: ...
    def unregister(self, connection: Connection) -> None: ...
    def record_hints(self, addresses: object) -> None: ...
    def warn_disconnect(self, peer: str, reason: str) -> None: ...


def encode(message: Message) -> bytes:
    """Encode a message as a frame: its length, followed by msgpack."""
    body = msgspec.msgpack.encode(message)  # same bytes as codec.pack, which allocates a large buffer each time
    return _LENGTH.pack(len(body)) + body


class Connection(asyncio.Protocol):
    def __init__(self, owner: _Owner, dialed: str | None) -> None:
        self.owner = owner
        self.dialed = dialed
        """The name of the pod that this node dialed; None for an incoming connection."""
        self.member = ""
        """The peer's member ID; empty until its greeting has been verified."""
        self.received_at = owner.clock.now()
        """When data last arrived. A connection that stays silent is closed."""
        self.ended = asyncio.Event()
        """Set when the transport no longer uses this connection."""
        self._buffer = bytearray()
        """The received bytes that do not form a complete frame yet."""
        self._out: list[bytes] = []
        """The frames that wait for the next `flush`."""
        self._stream: asyncio.Transport | None = None
        """The TLS stream; None before the connection is made, and after it is closed."""
        self._certificate_names: frozenset[str] = frozenset()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Read the names in the peer's certificate. The dialing side then greets first."""
        assert isinstance(transport, asyncio.Transport) or hasattr(transport, "write")
        self._stream = transport  # type: ignore[assignment]
        tls = transport.get_extra_info("ssl_object")
        certificate = tls.getpeercert() or {}
        self._certificate_names = frozenset(
            value for kind, value in certificate.get("subjectAltName", ()) if kind == "DNS"
        )
        if self.dialed is not None:
            self._write_greeting()

    def _write_greeting(self) -> None:
        handler = self.owner.handler
        self.write(
            encode({"type": "greeting", "version": VERSION, "time": handler.local_wall_ms(), **handler.greeting()})
        )

    def _report_peer_time(self, message: Message) -> None:
        """Pass the time in a greeting or ping to the handler."""
        if type(wall_ms := message.get("time")) is int:
            self.owner.handler.peer_time(name_of(self.member), wall_ms)

    def write(self, frame: bytes) -> None:
        """Queue a frame. All frames of one iteration of the event loop are sent in one write."""
        if not self._out:
            self.owner.loop.call_soon(self.flush)
        self._out.append(frame)

    def flush(self) -> None:
        """Write the queued frames, and close the connection if the peer has stopped reading."""
        if not self._out:
            return
        out = self._out
        self._out = []
        if self._stream is None or self._stream.is_closing():
            return
        self._stream.write(b"".join(out))
        if self._stream.get_write_buffer_size() > MAX_UNSENT_BYTES:
            log.warning("peer %s is not reading; closing the connection", self.member)
            self.close()

    def data_received(self, data: bytes) -> None:
        """Process the complete frames, and disconnect a peer that is refused or sends invalid data."""
        self.received_at = self.owner.clock.now()
        self._buffer += data
        try:
            self._process_frames()
        except codec.CodecError as error:
            self.owner.warn_disconnect(self.member or ", ".join(sorted(self._certificate_names)), str(error))
            self.close()

    def _process_frames(self) -> None:
        """Decode and dispatch every complete frame in the buffer. Raises CodecError for an invalid or refused peer."""
        buffer = self._buffer
        position = 0
        size = len(self._buffer)
        while size - position >= _LENGTH.size and self._stream is not None:
            (length,) = _LENGTH.unpack_from(buffer, position)
            if length > codec.MAX_FRAME_BYTES:
                raise codec.CodecError("frame too long")
            if size - position - _LENGTH.size < length:
                break
            start = position + _LENGTH.size
            message = codec.unpack(bytes(buffer[start : start + length]))
            position = start + length
            if not isinstance(message, dict) or not isinstance(message.get("type"), str):
                raise codec.CodecError("not a message")
            # `member` is set once the greeting is verified. Before that, only a notice that this node was replaced, or
            # the greeting itself, is accepted.
            if self.member:
                if message["type"] == "ping":
                    self.owner.record_hints(message.get("at"))
                    self._report_peer_time(message)
                else:
                    self.owner.handler.peer_message(self.member, message)
            elif self.dialed is not None and message["type"] == "replaced":
                self.owner.handler.peer_message(self.dialed, message)
            else:
                self._accept_greeting(message)
        if position:
            del buffer[:position]

    def _accept_greeting(self, message: Message) -> None:
        """Verify the peer's first message as its greeting, and register the connection. Raises CodecError to refuse
        it.
        """
        member = str(message.get("member", ""))
        name = name_of(member)
        handler = self.owner.handler
        self._verify_identity(name, message)
        decision = handler.decide_peer(name, message)
        if not isinstance(decision, Accepted):
            if notice := handler.notice_for(message):
                self._close_after(encode(notice))
            raise codec.CodecError(decision.reason)
        if self.dialed is None:
            self._write_greeting()
        self.member = member
        self._report_peer_time(message)
        self.owner.register(self, message)

    def _verify_identity(self, name: str, greeting: Message) -> None:
        """Raise CodecError unless the greeting is for this cluster, and from the pod that the certificate names."""
        if greeting["type"] != "greeting" or greeting.get("version") != VERSION:
            raise codec.CodecError("no version 1 greeting")
        if greeting.get("cluster") != self.owner.cluster:
            raise codec.CodecError("another cluster")
        if not name or name not in self._certificate_names:
            certified = sorted(self._certificate_names)
            raise codec.CodecError(f"it identifies as {name!r}, but its certificate names {certified}")
        if self.dialed not in (None, name):
            raise codec.CodecError(f"dialed {self.dialed}, found {name}")

    def _close_after(self, frame: bytes) -> None:
        """Send a last frame and close gracefully. `close` would discard the frame."""
        if self._stream is not None:
            stream = self._stream
            self._stream = None
            stream.write(frame)
            stream.close()

    def close_gracefully(self) -> None:
        """Send the queued frames, and then close the connection."""
        self.flush()
        if self._stream is not None:
            self._stream.close()

    @property
    def is_open(self) -> bool:
        return self._stream is not None

    @property
    def host(self) -> str:
        """The peer's IP address; empty once the connection is closed."""
        peer_address = self._stream and self._stream.get_extra_info("peername")
        return str(peer_address[0]) if peer_address else ""

    def connection_lost(self, error: Exception | None) -> None:
        self._stream = None
        self.owner.unregister(self)

    def close(self) -> None:
        """Close the connection immediately, and discard any unsent data."""
        if self._stream is not None:
            stream = self._stream
            self._stream = None
            stream.abort()
