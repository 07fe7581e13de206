"""One connection to a store node: TLS 1.3 with host name verification, the protocol state, and error descriptions.

A sidecar keeps no standby stream. That would double the nodes' memory per sidecar, and a silent partition would affect
both streams.
"""

import asyncio
import os
import socket
import ssl
from typing import Final, Protocol, cast

from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.protocol import ClientProtocol
from raftsafe.sidecar.wire.reasons import TIMED_OUT, UNRESOLVED

MAX_CA_BYTES: Final = 1 << 20
"""How much of the CA file is read: the most that a ConfigMap can hold."""
MAX_UNSENT_BYTES: Final = 4 << 20
"""The connection is aborted if this much waits for a node that does not read. A receipt is under 1 MiB."""


class AsciiHostContext(ssl.SSLContext):
    """Passes the host name to OpenSSL as bytes. A str would load the IDNA tables, which then stay in memory."""

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        host = server_hostname.encode("ascii") if isinstance(server_hostname, str) else server_hostname
        return super().wrap_bio(incoming, outgoing, server_side, host, session)


class CaFileError(Exception):
    """The CA file cannot be used. The message is one line that names the file."""


class CaFile:
    """Provides the TLS context that trusts the store's CA.

    The file is read for each dial, so that a rotated CA takes effect. The context is rebuilt only if the file has
    changed, because that costs more than the rest of a dial, and all sidecars of a failed node dial at once.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        self._cached: tuple[bytes, ssl.SSLContext] | None = None
        """The file's last content, and the context that was built from it."""

    def context(self) -> ssl.SSLContext:
        """Return the context for the file's current content. Raises CaFileError."""
        try:
            with open(self._path, "rb") as file:
                data = file.read(MAX_CA_BYTES)
            if self._cached is None or self._cached[0] != data:
                self._cached = data, _create_context(data)
        except (OSError, ValueError) as error:  # ssl.SSLError is an OSError; ValueError means an empty file
            raise CaFileError(f"CA file {self._path} cannot be used: {describe_error(error)}") from None
        return self._cached[1]


def _create_context(pem: bytes) -> ssl.SSLContext:
    context = AsciiHostContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.load_verify_locations(cadata=pem.decode("ascii", "ignore"))  # comments in the file may not be ASCII
    return context


def describe_error(error: BaseException) -> str:
    """Describe why a dial or a stream failed, for the log."""
    if isinstance(error, TimeoutError):
        return TIMED_OUT
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate was rejected: {error.verify_message}"
    if isinstance(error, ssl.SSLError):
        return f"TLS failed: {getattr(error, 'reason', None) or 'no reason given'}"
    if isinstance(error, socket.gaierror):
        return UNRESOLVED
    if isinstance(error, OSError) and error.strerror:
        return os.strerror(error.errno) if error.errno and error.errno > 0 else error.strerror
    if isinstance(error, ConnectionAbortedError):  # raised by the event loop when the handshake times out
        return f"its handshake {TIMED_OUT}"
    if isinstance(error, ConnectionError):
        return "it closed the connection"
    return type(error).__name__


class StreamListener(Protocol):
    """Receives the events of a stream."""

    def on_data(self, stream: Stream, data: bytes) -> None:
        """Handle bytes from the node."""
        ...

    def on_stream_closed(self, stream: Stream, reason: str) -> None:
        """Handle the end of the connection, whichever side closed it."""
        ...


class Stream(asyncio.Protocol):
    """A connection to a node, which passes received bytes and its own end to `listener`."""

    def __init__(self, listener: StreamListener) -> None:
        self.protocol = ClientProtocol()
        """Encodes and decodes messages, and checks their order."""
        self.ended = asyncio.get_running_loop().create_future()
        """Completes when the connection is closed."""
        self._listener = listener
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transport does not inherit from it

    def data_received(self, data: bytes) -> None:
        self._listener.on_data(self, data)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.ended.done():
            self.ended.set_result(None)
        self._listener.on_stream_closed(self, describe_error(exc) if exc else "the node closed the stream")

    def send(self, message: m.ClientMessage) -> None:
        """Send a message. If the node has just ended the stream, it is dropped. A Bye is allowed in any state."""
        if isinstance(message, m.Bye) or not self.protocol.closed():
            self.write(self.protocol.send(message))

    def write(self, data: bytes) -> None:
        """Write bytes, and abort the connection if the node has stopped reading."""
        if self._transport is not None and data:
            self._transport.write(data)
            if self._transport.get_write_buffer_size() > MAX_UNSENT_BYTES:
                self._transport.abort()

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()
