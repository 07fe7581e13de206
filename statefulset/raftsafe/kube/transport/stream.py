"""Byte streams: TCP, and TLS over a stream that is not a socket (a port-forward, or the TLS of a proxy)."""

import contextlib
import socket
import ssl
from collections.abc import Callable
from typing import Any, Protocol

CHUNK_BYTES = 64 << 10
"""The most that is read or sent at once."""


class NoRouteError(ConnectionError):
    """The destination cannot be reached."""

    def __init__(self, why: str, status: int = 0) -> None:
        super().__init__(why)
        self.status = status
        """The HTTP status with which an intermediate server refused, or 0."""


class Stream(Protocol):
    """The part of a socket that is used here. Each method may raise OSError."""

    def recv(self, size: int, /) -> bytes: ...
    def sendall(self, data: bytes, /) -> None: ...
    def settimeout(self, seconds: float | None, /) -> None: ...
    def close(self) -> None: ...


def dial(host: str, port: int, seconds: float) -> socket.socket:
    """Opens a TCP connection. Raises OSError."""
    connection = socket.create_connection((host, port), seconds)
    # Small requests must not wait for an acknowledgement.
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def secured(stream: Stream, context: ssl.SSLContext, name: str) -> Stream:
    """Start TLS on any stream, and verify that the server's certificate has `name`. The ssl module can wrap only a
    plain socket directly, so any other stream gets a TunneledTls. Raise OSError.
    """
    if isinstance(stream, socket.socket) and not isinstance(stream, ssl.SSLSocket):
        return context.wrap_socket(stream, server_hostname=name)
    return TunneledTls(stream, context, name)


class TunneledTls:
    """A TLS stream inside `outer`, with the handshake completed. Raises OSError as a TLS socket does."""

    def __init__(self, outer: Stream, context: ssl.SSLContext, name: str) -> None:
        # `_in` buffers the encrypted bytes that came from `outer`, and `_out` those that must still be sent to it.
        self._outer = outer
        self._in = ssl.MemoryBIO()
        self._out = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._in, self._out, server_hostname=name)
        self._complete(self._tls.do_handshake)

    def certificate(self) -> dict[str, Any]:
        """Return the peer's certificate, as `getpeercert` does."""
        return dict(self._tls.getpeercert() or {})

    def recv(self, size: int, /) -> bytes:
        try:
            return self._complete(lambda: self._tls.read(size))
        except ssl.SSLZeroReturnError:
            return b""

    def sendall(self, data: bytes, /) -> None:
        self._complete(lambda: self._tls.write(data))

    def settimeout(self, seconds: float | None, /) -> None:
        self._outer.settimeout(seconds)

    def close(self) -> None:
        self._outer.close()

    def _complete[Result](self, step: Callable[[], Result]) -> Result:
        """Runs a TLS operation, moving bytes to and from the outer stream until it completes."""
        while True:
            try:
                result = step()
            except ssl.SSLWantReadError:
                self._flush()
                if data := self._outer.recv(CHUNK_BYTES):
                    self._in.write(data)
                else:
                    self._in.write_eof()
            except ssl.SSLError:
                with contextlib.suppress(OSError):  # sends the TLS alert
                    self._flush()
                raise
            else:
                self._flush()
                return result

    def _flush(self) -> None:
        """Send the encrypted bytes that TLS has produced to the outer stream."""
        if data := self._out.read():
            self._outer.sendall(data)
