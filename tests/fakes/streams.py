"""The kubelet's side of port-forward and exec over a WebSocket. A forwarded port has a data channel and an error
channel. A command has one channel for its output, and one for its exit status.

The real client uses this with one port for each connection. Framing follows RFC 6455. In v4.channel.k8s.io, the first
byte of a message is the channel, and the first message on each channel is the port, little endian.
"""

import base64
import contextlib
import hashlib
import select
import socket
import ssl
from http.server import BaseHTTPRequestHandler
from typing import Any

from websocket import ABNF
from websocket._abnf import frame_buffer

PROTOCOL = "v4.channel.k8s.io"
COMMANDS = "v5.channel.k8s.io"
PRINTED, STATUS = b"\x01", b"\x03"
DATA, ERROR = b"\x00", b"\x01"
MAX_WAITING = 1 << 18
"""The most bytes to buffer for a client that does not read. Reading from the pod pauses beyond this."""
AGAIN = (ssl.SSLWantReadError, ssl.SSLWantWriteError, BlockingIOError)


def answer(handler: BaseHTTPRequestHandler, found: socket.socket | bytes | None, query: dict[str, str]) -> None:
    """`found` is a command's output, or the requested port."""
    if isinstance(found, bytes):
        executed(handler, found)
    else:
        forward(handler, found, int(query["ports"]))


def forward(handler: BaseHTTPRequestHandler, far: socket.socket | None, port: int) -> None:
    """`far`: None for a port on which nothing listens."""
    _accept(handler, PROTOCOL)
    for channel in (DATA, ERROR):
        _send(handler, channel + port.to_bytes(2, "little"))
    if far is None:
        _send(handler, ERROR + b"nothing listens there")
        return
    pump = _Pump(handler.connection, far)
    frames = frame_buffer(pump.some, skip_utf8_validation=True)
    try:
        while (frame := frames.recv_frame()).opcode == ABNF.OPCODE_BINARY:
            assert frame.data[:1] == DATA
            pump.to_far += frame.data[1:]
    except OSError:
        pass
    finally:
        far.close()


def executed(handler: BaseHTTPRequestHandler, printed: bytes) -> None:
    """Send the output of a command that succeeded."""
    _accept(handler, COMMANDS)
    _send(handler, PRINTED + printed)
    _send(handler, STATUS + b'{"metadata":{},"status":"Success"}')
    handler.wfile.write(_frame(b"", ABNF.OPCODE_CLOSE))


def _accept(handler: BaseHTTPRequestHandler, protocol: str) -> None:
    assert protocol in handler.headers["Sec-WebSocket-Protocol"].split(",")
    digest = hashlib.sha1((handler.headers["Sec-WebSocket-Key"] + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11").encode())
    handler.send_response(101)
    handler.send_header("Upgrade", "websocket")
    handler.send_header("Connection", "Upgrade")
    handler.send_header("Sec-WebSocket-Protocol", protocol)
    handler.send_header("Sec-WebSocket-Accept", base64.b64encode(digest.digest()).decode())
    handler.end_headers()


class _Pump:
    """Copies both directions in one thread, because OpenSSL does not let two threads use a connection at once."""

    def __init__(self, client: Any, far: socket.socket) -> None:
        self._client, self._far = client, far
        self.to_far, self._to_client, self._found = bytearray(), bytearray(), bytearray()
        self._ended = False
        client.setblocking(False)
        far.setblocking(False)

    def some(self, size: int) -> bytes:
        """Return the data that has arrived from the client. Raises OSError if either connection breaks."""
        while not self._found:
            self._turn()
        data = bytes(self._found[:size])
        del self._found[:size]
        return data

    def _turn(self) -> None:
        read = [self._client] if self._ended or len(self._to_client) > MAX_WAITING else [self._client, self._far]
        write = [each for each, data in ((self._client, self._to_client), (self._far, self.to_far)) if data]
        read, write, _ = select.select(read, write, [], 0.0 if self._client.pending() else 30.0)
        with contextlib.suppress(*AGAIN):
            if data := self._client.recv(65536):
                self._found += data
            else:
                raise ConnectionResetError
        if self._far in read:
            data = self._far.recv(65536)
            self._ended = not data
            self._to_client += _frame(DATA + data) if data else _frame(b"", ABNF.OPCODE_CLOSE)
        if self._client in write:
            with contextlib.suppress(*AGAIN):
                del self._to_client[: self._client.send(self._to_client)]
        if self._far in write:
            del self.to_far[: self._far.send(self.to_far)]


def _send(handler: BaseHTTPRequestHandler, data: bytes) -> None:
    handler.wfile.write(_frame(data))


def _frame(data: bytes, opcode: int = ABNF.OPCODE_BINARY) -> bytes:
    frame = ABNF.create_frame(data, opcode)
    frame.mask_value = 0
    return bytes(frame.format())
