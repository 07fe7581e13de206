"""The payment provider of `safe dev --demo`, which decides whether the sample application's key is right."""

import contextlib
import hmac
import socketserver
import threading
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Final

from raftsafe.dev.ports import HOST
from raftsafe.sidecar.wire.names import MAX_SECRET_BYTES

TIMEOUT_SECONDS: Final = 5.0
"""How long a client may be silent."""


@contextlib.contextmanager
def serving(keys: Sequence[bytes]) -> Iterator[int]:
    """Run a provider in a thread, and yield its port. It answers 200 to a POST whose body is one of the keys."""
    with _Provider(keys) as provider:
        threading.Thread(target=provider.serve_forever, args=(0.1,), name="provider", daemon=True).start()
        try:
            yield provider.server_address[1]
        finally:
            provider.shutdown()


class _Provider(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, keys: Sequence[bytes]) -> None:
        super().__init__((HOST, 0), _LoginHandler)
        self.keys = keys

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore the error, which is usually a client that disconnected."""


class _LoginHandler(BaseHTTPRequestHandler):
    server: _Provider
    timeout = TIMEOUT_SECONDS

    def do_POST(self) -> None:
        size = self.headers.get("Content-Length", "")
        presented = self.rfile.read(min(int(size), MAX_SECRET_BYTES)) if size.isdecimal() else b""
        is_known = any(hmac.compare_digest(presented, key) for key in self.server.keys)
        self.send_response(HTTPStatus.OK if is_known else HTTPStatus.UNAUTHORIZED)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Do not log requests."""
