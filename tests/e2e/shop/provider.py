"""The payment provider. It runs outside the cluster, in the network of the lab's hub."""

import contextlib
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Final

from ...lab.lab import Lab
from ...lab.network import V4

SLOWEST_SECONDS: Final = 10


@dataclass(frozen=True)
class Call:
    namespace: str
    workload: str
    key: str
    status: HTTPStatus | None
    """None if the provider closes the connection without a response."""
    seconds: float


def without_random_end(key: str) -> str:
    """A key that the store generates is KEY_RANDOM, which counts as KEY. So a test knows it before the rotation."""
    return key.partition("_")[0]


class Provider(ThreadingHTTPServer):
    """It takes ten seconds for the first call with each key, and up to ten seconds for one later call in twenty."""

    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__((V4.hub, 0), _Payment, bind_and_activate=False)
        # HTTPServer's own binding would ask the host's name server, which the hub cannot reach.
        self.socket.bind(self.server_address)
        self.server_activate()
        self.host, self.port = self.socket.getsockname()
        self.accounts: dict[str, str] = {}
        """The namespace that may use each key. Delete a key to revoke it."""
        self.calls: list[Call] = []
        self.is_always_slow = False
        self._failing_share = 0.0
        self._dice: dict[str, random.Random] = {}
        """Seeded with each key, so that its calls fare the same in every run."""
        self._deciding = threading.Lock()

    @contextlib.contextmanager
    def failing(self, share: float) -> Iterator[None]:
        """During the block, give no response to this share of the calls, nor to the first call with each key."""
        self._failing_share = share
        try:
            yield
        finally:
            self._failing_share = 0.0

    def down(self) -> contextlib.AbstractContextManager[None]:
        return self.failing(1)

    def decide(self, namespace: str, workload: str, key: str) -> Call:
        with self._deciding:
            is_new_key = key not in self._dice
            if is_new_key:
                self._dice[key] = random.Random(key)
            dice = self._dice[key]

            seconds = 0.0
            status = HTTPStatus.OK if self.accounts.get(key) == namespace else HTTPStatus.UNAUTHORIZED
            if dice.random() < self._failing_share or (is_new_key and self._failing_share):
                status = None
            elif is_new_key or self.is_always_slow:
                seconds = SLOWEST_SECONDS
            elif dice.random() < 1 / 20:
                seconds = dice.uniform(1, SLOWEST_SECONDS)

            call = Call(namespace, workload, key, status, seconds)
            self.calls.append(call)
        return call


class _Payment(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        _, namespace, workload = self.path.split("/")
        call = self.server.decide(namespace, workload, without_random_end(self.headers["X-Key"]))
        if call.status is None:
            return
        time.sleep(call.seconds)
        with contextlib.suppress(ConnectionError):  # the caller's pod may be gone
            self.send_response_only(call.status)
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
