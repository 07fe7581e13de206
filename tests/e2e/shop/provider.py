"""The payment provider. It runs outside the cluster, in the network of the lab's hub."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from ...lab.lab import Lab
from ...lab.network import V4


class Provider(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__((V4.hub, 0), _Payment, bind_and_activate=False)
        # HTTPServer's own binding would ask the host's name server, which the hub cannot reach.
        self.socket.bind(self.server_address)
        self.server_activate()
        self.host, self.port = self.socket.getsockname()
        self.accounts: dict[str, str] = {}
        """The namespace that may use each key. Delete a key to revoke it."""
        self.is_down = False

    @contextlib.contextmanager
    def down(self) -> Iterator[None]:
        """Close every connection without a response during the block."""
        self.is_down = True
        try:
            yield
        finally:
            self.is_down = False


class _Payment(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        if self.server.is_down:
            return
        is_valid = self.server.accounts.get(self.headers["X-Key"]) == self.path.removeprefix("/")
        self.send_response_only(HTTPStatus.OK if is_valid else HTTPStatus.UNAUTHORIZED)
        self.end_headers()


@contextlib.contextmanager
def serving(lab: Lab) -> Iterator[Provider]:
    # A socket stays in the network of the thread that created it.
    with ThreadPoolExecutor(initializer=lab.hub.enter_network) as hub:
        provider = hub.submit(Provider).result()
    with provider:
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        try:
            yield provider
        finally:
            provider.shutdown()
