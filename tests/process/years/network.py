"""Relays on loopback, which stand in for the network between the API server and the pods."""

import contextlib
import email.utils
import re
import socket
import socketserver
import ssl
import threading
from collections.abc import Callable, Iterator
from urllib.parse import urlsplit

from ...fakes.relay import relay
from ..integrations.control_plane import ControlPlane
from ..integrations.programs import HOST


def handler(serve: Callable[[socket.socket], None]) -> type[socketserver.BaseRequestHandler]:
    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError):
                serve(self.request)

    return Handler


@contextlib.contextmanager
def running(server: socketserver.ThreadingTCPServer | socketserver.ThreadingUnixStreamServer) -> Iterator[None]:
    with server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def read_head(client: socket.socket) -> bytes:
    """Reads an HTTP request that has no body."""
    head = b""
    while b"\r\n\r\n" not in head:
        if not (data := client.recv(1 << 16)):
            raise ConnectionError("the request is incomplete")
        head += data
    return head


@contextlib.contextmanager
def api_server_at(plane: ControlPlane, now: Callable[[], float]) -> Iterator[str]:
    """Yields another address of the API server, whose responses are dated by the clock `now`.

    Store nodes overrule their host's clock if it disagrees with that date.
    """

    def redate(data: bytes) -> bytes:
        return re.sub(rb"\r\nDate: [^\r]+", f"\r\nDate: {email.utils.formatdate(now(), usegmt=True)}".encode(), data)

    def serve(plain: socket.socket) -> None:
        inner, outer = ssl.create_default_context(cafile=plane.ca_file), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        outer.load_cert_chain(plane.folder / "server.pem")
        with (
            inner.wrap_socket(socket.create_connection((HOST, urlsplit(plane.url).port)), server_hostname=HOST) as api,
            outer.wrap_socket(plain, server_side=True) as client,
        ):
            relay(client, api, redate)

    server = socketserver.ThreadingTCPServer((HOST, 0), handler(serve))
    with running(server):
        yield f"https://{HOST}:{server.server_address[1]}"
