"""One HTTP/1.1 client connection over any stream. h11 parses and encodes; nothing is retried or redirected here."""

import contextlib
import select
import socket
import ssl
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

import h11

from raftsafe.kube.transport.stream import CHUNK_BYTES, Stream

MAX_HEAD_BYTES = 64 << 10
"""Size limit of the status line and the headers."""
MAX_BODY_BYTES = 256 << 20
"""Size limit of a response that is read whole. It fits a page of 500 objects of half a MiB."""

Headers = list[tuple[str, str]]


class ProtocolError(ConnectionError):
    """The response is not valid HTTP, or is incomplete."""


class ClosedError(ProtocolError, ConnectionResetError):
    """The server closed the connection before the response was complete."""


class Upload(NamedTuple):
    """A body of `size` bytes that is sent as it is read. `pieces` is called again for each attempt."""

    size: int
    pieces: Callable[[], Iterator[bytes]]


class Response:
    """An HTTP response whose body has not been read yet."""

    def __init__(self, link: Link, status: int, headers: Iterable[tuple[bytes, bytes]]) -> None:
        self.link = link
        self.status = status
        self.headers: dict[str, str] = {}
        """Names are in lower case. The values of a repeated header are joined with commas."""
        for key, raw in headers:
            name = key.decode()
            value = raw.decode("latin-1")
            self.headers[name] = f"{self.headers[name]}, {value}" if name in self.headers else value

    def read(self) -> bytes:
        """Read the whole body. Raise OSError."""
        pieces = []
        size = 0
        for piece in self.pieces():
            pieces.append(piece)
            size += len(piece)
            if size > MAX_BODY_BYTES:
                raise ProtocolError("the response is too long")
        return b"".join(pieces)

    def pieces(self) -> Iterator[bytes]:
        """Yield the body as it arrives. Raise OSError."""
        return self.link.body()

    def close(self) -> None:
        self.link.close()


class Link:
    """An HTTP connection for one request at a time."""

    def __init__(self, stream: Stream) -> None:
        self.stream = stream
        self.idle = True
        """Whether it can take another request."""
        self._http = h11.Connection(h11.CLIENT, max_incomplete_event_size=MAX_HEAD_BYTES)

    def request(
        self, method: str, target: str, headers: Mapping[str, str] | Headers, body: bytes | Upload | None = None
    ) -> Response:
        """Send a request, and return when the response headers have arrived. Raise OSError, or ValueError for a request
        that HTTP cannot carry.
        """
        self.idle = False
        pairs = list(headers.items() if isinstance(headers, Mapping) else headers)
        if body is not None:
            pairs.append(("Content-Length", str(body.size if isinstance(body, Upload) else len(body))))
        try:
            fields = [(name.encode(), value.encode("latin-1")) for name, value in pairs]
            head = self._http.send(h11.Request(method=method, target=target, headers=fields))
        except h11.LocalProtocolError, UnicodeError:  # their messages quote the header, which may be a token
            raise ValueError("the request contains a character that HTTP does not allow") from None
        if isinstance(body, Upload):
            self.stream.sendall(head)
            with contextlib.suppress(ConnectionError):  # a server that refuses the upload may answer before its end
                for piece in body.pieces():
                    self.stream.sendall(self._encoded(h11.Data(piece)))
                self._encoded(h11.EndOfMessage())
        else:
            self.stream.sendall(head + self._encoded(h11.Data(body or b"")) + self._encoded(h11.EndOfMessage()))
        while not isinstance(event := self._event(), h11.Response):
            pass  # an informational response, such as 100 Continue
        return Response(self, event.status_code, event.headers)

    def body(self) -> Iterator[bytes]:
        """Yield the body of the current response, and then prepare for the next request. Raise OSError."""
        while isinstance(event := self._event(), h11.Data):
            yield bytes(event.data)
        if self._http.our_state is h11.DONE and self._http.their_state is h11.DONE:
            self._http.start_next_cycle()
            # trailing_data[1] is whether the server has closed the connection, which ends a body without a length.
            self.idle = not self._http.trailing_data[1]

    def fresh(self) -> bool:
        """Return whether the connection can be reused. An idle connection must have nothing to read: if it is readable,
        the server has closed it or has sent something unexpected.
        """
        # trailing_data[0] is what was received after the end of the last response.
        if not self.idle or self._http.trailing_data[0]:
            return False
        if not isinstance(self.stream, socket.socket):
            return True  # a closed tunnel shows only when it is read
        poll = select.poll()
        poll.register(self.stream, select.POLLIN | select.POLLHUP | select.POLLERR)
        return not poll.poll(0) and not (isinstance(self.stream, ssl.SSLSocket) and self.stream.pending())

    def close(self) -> None:
        self.idle = False
        self.stream.close()

    def _encoded(self, event: h11.Data | h11.EndOfMessage) -> bytes:
        """Encode a part of the request's body. Raise OSError if the body does not match its Content-Length."""
        try:
            return self._http.send(event)
        except h11.LocalProtocolError:
            raise OSError(0, "the upload changed its size while it was sent") from None

    def _event(self) -> object:
        """Return the next HTTP event, and read from the stream until there is one."""
        ended = False
        try:
            while (event := self._http.next_event()) is h11.NEED_DATA:
                data = self.stream.recv(CHUNK_BYTES)
                ended = not data
                self._http.receive_data(data)
        except h11.RemoteProtocolError:  # its message quotes the response
            if ended:
                raise ClosedError("the connection was closed before the response was complete") from None
            raise ProtocolError("the response is not valid HTTP") from None
        return event
