"""Sends requests to an example without pause, and deletes store pods."""

import contextlib
import http.client
import itertools
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final

from ...lab.host import until
from ..healing.store import NAMESPACE, NODES, Store

REQUEST_PAUSE_SECONDS: Final = 0.2
REQUEST_TIMEOUT_SECONDS: Final = 20
DELETION_PAUSE_SECONDS: Final = 45
"""A canary waits until every store node has run for 20 s, so it needs longer pauses than that."""


class StatusError(Exception):
    """The response was not 200."""

    def __init__(self, status: int) -> None:
        super().__init__(f"HTTP {status}")
        self.status = status


def say(text: str) -> None:
    print(f"[{time.strftime('%H:%M:%S')}] {text}\n", end="", flush=True)


def get(
    address: str,
    port: int,
    path: str = "/",
    tls: ssl.SSLContext | None = None,
    timeout_seconds: float = REQUEST_TIMEOUT_SECONDS,
) -> bytes:
    """Send one request over a new connection, without a retry, and return the body."""
    if tls:
        connection = http.client.HTTPSConnection(address, port, timeout=timeout_seconds, context=tls)
    else:
        connection = http.client.HTTPConnection(address, port, timeout=timeout_seconds)
    with contextlib.closing(connection):
        connection.request("GET", path)
        response = connection.getresponse()
        if response.status != 200:
            raise StatusError(response.status)
        return response.read()


@contextlib.contextmanager
def repeating(action: Callable[[], None], pause_seconds: float) -> Iterator[None]:
    """Repeat the action in a thread during the block. An exception ends the thread, and is raised after the block."""
    stop, errors = threading.Event(), []

    def repeat() -> None:
        try:
            action()
            while not stop.wait(pause_seconds):
                action()
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    if errors:
        raise errors[0]


class StoreDisruption:
    """Deletes one store pod after the other, starting with the leader."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._victims = itertools.islice(itertools.cycle(NODES), NODES.index(store.member("leader")), None)
        self.deleted = 0

    def running(self) -> contextlib.AbstractContextManager[None]:
        return repeating(self._delete_next, DELETION_PAUSE_SECONDS)

    def _delete_next(self) -> None:
        name = next(self._victims)
        say(f"deleting the store pod {name}")
        self.deleted += 1
        self._store.lab.kubectl("-n", NAMESPACE, "delete", "pod", name)
        until(self._store.healthy, "three healthy voters", pause=3)
