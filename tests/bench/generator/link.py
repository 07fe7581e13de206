"""One non-blocking TLS connection, directly on epoll. An asyncio transport would cost several times the CPU time."""

import errno
import select
import socket
import ssl
from typing import Final

from raftsafe.sidecar.link.schedule import Route

from .conversation import StreamEnded

TLS_RECORD_BYTES: Final = 16 << 10
"""Reading a whole record leaves nothing in OpenSSL's buffer, where epoll would not see it."""


class Link:
    """A connection from the loopback address `source`. Every method but close() raises StreamEnded if it breaks."""

    def __init__(self, poller: select.epoll, context: ssl.SSLContext, source: str, route: Route) -> None:
        self.route = route
        self.has_tcp = False
        """Whether the server has accepted the TCP connection."""
        self._poller, self._context = poller, context
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._socket.bind((source, 0))
        if self._socket.connect_ex((route.address, route.node.port)) not in (0, errno.EINPROGRESS):
            self._socket.close()
            raise StreamEnded("no connection")
        self.descriptor = self._socket.fileno()
        poller.register(self.descriptor, select.EPOLLOUT)

    def continue_handshake(self) -> bool:
        """Take the next step of connecting, and return whether TLS is established."""
        try:
            if not self.has_tcp:
                self._start_tls()
            assert isinstance(self._socket, ssl.SSLSocket)
            self._socket.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except OSError:
            raise StreamEnded("no handshake") from None
        return True

    def _start_tls(self) -> None:
        if self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise StreamEnded("no connection")
        self._poller.modify(self.descriptor, select.EPOLLIN)
        self._socket = self._context.wrap_socket(
            self._socket, server_hostname=self.route.address, do_handshake_on_connect=False
        )
        self.has_tcp = True

    def read(self) -> bytes:
        """Return the next TLS record's data, or nothing if it is incomplete or only a session ticket."""
        try:
            data = self._socket.recv(TLS_RECORD_BYTES)
        except ssl.SSLWantReadError:
            return b""
        except OSError:
            raise StreamEnded("closed") from None
        if not data:
            raise StreamEnded("closed")
        return data

    def write(self, data: bytes) -> None:
        """Send a few KiB at most. They fit into the socket's buffer, unless the server has long stopped reading."""
        try:
            self._socket.send(data)
        except OSError:
            raise StreamEnded("closed") from None

    def close(self) -> None:
        self._socket.close()
