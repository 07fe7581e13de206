"""Enforces the order of messages, with one state machine for each end of a stream.

    client                                   node
    OPEN    HELLO                     ->     OPEN
    OPEN                              <-     WELCOME  (then both are GREETED)   or  REFUSED (then both are CLOSED)
    GREETED                           <-     (SECRET | GONE)* SYNC, DENIED, STALE, at any time
    GREETED RECEIPT, TOKEN            ->
    GREETED PING / PONG              <->
    GREETED BYE                       ->     or   <- GOAWAY, REFUSED      (then both are CLOSED)

Both ends check what they send as well as what they receive, so that a bug shows at the end that has it. This module has
no socket or clock, and the caller must answer each PING. A ProtocolError on receiving closes the stream. Data that
arrives after that, or after a goodbye that the peer has not seen yet, is dropped.
"""

import enum
from collections.abc import Iterable
from typing import Any, Final

from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import HEADER, KIND, FrameReader, ProtocolError

VERSIONS: Final = (3,)
"""The supported protocol versions."""


class State(enum.Enum):
    OPEN = "open"
    GREETED = "greeted"
    CLOSED = "closed"


_GREETED: Final = State.GREETED
"""Cached, because looking up an enum member takes longer than everything else that send_packed() does."""
_OPENING_OR_CLOSING_TYPES: Final = frozenset((m.Welcome.TYPE, m.Refused.TYPE, m.Goaway.TYPE))
"""The types of the node's messages that open or close a stream."""


def negotiate(offered: Iterable[int]) -> int | None:
    """Return the highest version that both ends support. If it is None, refuse the client with reasons.VERSION."""
    return max(set(offered) & set(VERSIONS), default=None)


class _Endpoint[Heard: (m.ClientMessage, m.NodeMessage)]:
    """The state and the receiving logic that both ends share."""

    __slots__ = ("_reader", "state", "version")

    def __init__(self) -> None:
        self.state = State.OPEN
        self.version = 0
        """The protocol version that WELCOME chose, or 0 before that."""
        self._reader = FrameReader()

    def closed(self) -> bool:
        return self.state is State.CLOSED

    def close(self) -> None:
        """Mark the connection as closed, so that nothing more is sent or received."""
        self.state = State.CLOSED

    @property
    def is_between_frames(self) -> bool:
        return not self._reader.buffered

    def is_one_frame(self, data: bytes, kind: int) -> bool:
        """Return whether these next bytes are exactly one frame of this type. Its body may still be invalid."""
        is_of_kind = len(data) > KIND and data[KIND] == kind
        return is_of_kind and self.is_between_frames and int.from_bytes(data[:HEADER], "big") == len(data) - HEADER

    def receive_data(self, data: bytes | bytearray | memoryview) -> list[Heard]:
        """Return the messages that `data` completes, in order. On ProtocolError, close the connection.

        All of `data` is processed first, so a later message may have closed the stream before the caller handles the
        first.
        """
        if self.closed():
            return []
        messages: list[Heard] = []
        try:
            for kind, body in self._reader.feed(data):
                message = self._receive_frame(kind, body)
                if message is not None:
                    messages.append(message)
                if self.closed():
                    break
        except ProtocolError:
            self.state = State.CLOSED
            raise
        return messages

    def _receive_frame(self, kind: int, body: dict[str, Any]) -> Heard | None:
        """Decode a frame, check that it is allowed now, and update the state. Return None for an unknown type."""
        raise NotImplementedError

    def _ignore_unknown(self, kind: int) -> None:
        """Allow an unknown frame type from a newer peer, but raise ProtocolError if no version has been agreed yet."""
        if self.state is State.OPEN:
            raise ProtocolError(f"a frame of type {kind} came before the greeting")


class ClientProtocol(_Endpoint[m.NodeMessage]):
    """The sidecar's end. Pass received bytes to receive_data(), and write the bytes that send() returns."""

    __slots__ = ("_index", "_newest_secret_index", "_offered")

    def __init__(self) -> None:
        super().__init__()
        self._offered: tuple[int, ...] | None = None  # the versions in the HELLO that was sent
        self._index = 0  # the index of the last SYNC, or of WELCOME
        self._newest_secret_index = 0  # the highest index of any SECRET

    def send(self, message: m.ClientMessage) -> bytes:
        """Return the frame for a message. Raises ProtocolError if the message is not allowed now.

        BYE never raises, so that stopping cannot fail. It returns b"" if HELLO was not sent, or the stream is closed.
        """
        if isinstance(message, m.Bye):
            is_open = self._offered is not None and not self.closed()
            self.state = State.CLOSED
            return m.pack(message) if is_open else b""
        if isinstance(message, m.Hello):
            if self.state is not State.OPEN or self._offered is not None:
                raise ProtocolError("HELLO is sent once, first")
            packed = m.pack(message)
            self._offered = message.versions
            return packed
        if self.state is not State.GREETED:
            raise ProtocolError(f"{type(message).__name__} cannot be sent while {self.state.value}")
        return m.pack(message)

    def _receive_frame(self, kind: int, body: dict[str, Any]) -> m.NodeMessage | None:
        """Decode a frame from the node, check that it is allowed now, and update the state. None for an unknown
        type.
        """
        if kind not in m.FROM_NODE:
            self._ignore_unknown(kind)
            return None
        message = m.FROM_NODE[kind].from_body(body)
        if isinstance(message, m.Refused):
            self.state = State.CLOSED
        elif isinstance(message, m.Welcome):
            if self.state is not State.OPEN or self._offered is None:
                raise ProtocolError("an unexpected WELCOME")
            if message.version not in self._offered:
                raise ProtocolError(f"the node chose version {message.version}, which was not offered")
            self.state = State.GREETED
            self.version = message.version
            self._index = message.index
        elif self.state is not State.GREETED:
            raise ProtocolError("the first message of a node is WELCOME or REFUSED")
        elif isinstance(message, m.Secret):
            self._newest_secret_index = max(self._newest_secret_index, message.index)
        elif isinstance(message, m.Sync):
            self._accept_sync(message.index)
        elif isinstance(message, m.Goaway):
            self.state = State.CLOSED
        return message

    def _accept_sync(self, index: int) -> None:
        """Accept the index of a SYNC. It must not decrease, or be below that of a secret that it commits."""
        if index < self._index:
            raise ProtocolError(f"index {index} after index {self._index}")
        if index < self._newest_secret_index:
            raise ProtocolError(f"a SYNC at index {index} contains a secret at index {self._newest_secret_index}")
        self._index = index


class ServerProtocol(_Endpoint[m.ClientMessage]):
    """The node's end. Pass received bytes to receive_data(), and write what send() and send_packed() return.

    Between HELLO and the node's answer, which may take a while, a client may send only BYE.
    """

    __slots__ = ("_offered",)

    def __init__(self) -> None:
        super().__init__()
        self._offered: tuple[int, ...] | None = None  # the versions of a HELLO that waits for its answer

    def send(self, message: m.NodeMessage) -> bytes:
        """Return the frame for a message. Raises ProtocolError if the message is not allowed now.

        REFUSED may be the first message, as from a full node, or come later, as when an identity is revoked.
        """
        if not isinstance(message, m.Welcome):
            return self.send_packed(m.pack(message))
        if self.state is not State.OPEN or self._offered is None:
            raise ProtocolError("WELCOME answers one HELLO")
        if message.version not in self._offered:
            raise ProtocolError(f"version {message.version} was not offered")
        self.state = State.GREETED
        self.version = message.version
        self._offered = None
        return m.pack(message)

    def send_packed(self, frame: bytes) -> bytes:
        """Check and return a frame from messages.pack(), so that one encoding serves many streams.

        Raises ProtocolError if the frame is not allowed now.
        """
        # Most frames are sent on a greeted stream and change no state. Any other must be one that closes it.
        if self.state is not _GREETED or frame[KIND] in _OPENING_OR_CLOSING_TYPES:
            self._close_with(frame[KIND])
        return frame

    def _close_with(self, kind: int) -> None:
        """Close the stream for a frame of type `kind`, or raise ProtocolError if that frame cannot close it now.

        GOAWAY may be sent only after WELCOME, and REFUSED at any time before the stream is closed.
        """
        greeted = self.state is State.GREETED
        if not (greeted and kind == m.Goaway.TYPE) and (self.closed() or kind != m.Refused.TYPE):
            raise ProtocolError(f"{m.FROM_NODE[kind].__name__} cannot be sent while {self.state.value}")
        self.state = State.CLOSED

    def _receive_frame(self, kind: int, body: dict[str, Any]) -> m.ClientMessage | None:
        """Decode a frame from the client, check that it is allowed now, and update the state. None for an unknown
        type.
        """
        message_class = m.FROM_CLIENT.get(kind)
        if message_class is None:
            self._ignore_unknown(kind)
            return None
        message = message_class.from_body(body)
        if isinstance(message, m.Hello):
            if self.state is State.GREETED or self._offered is not None:
                raise ProtocolError("a second HELLO")
            self._offered = message.versions
        elif self.state is not _GREETED and self._offered is None:
            raise ProtocolError("the first message of a client is HELLO")
        elif isinstance(message, m.Bye):
            self.state = State.CLOSED
        elif self.state is not _GREETED:
            raise ProtocolError(f"{type(message).__name__} before WELCOME")
        return message
