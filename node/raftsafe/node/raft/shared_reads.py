"""Lets concurrent readers of one node share a request for the leader's commit index.

A reader never joins a request that has been sent, because the answer could be older than a write that was acknowledged
before the reader arrived. It waits for the next request, which is sent when that one has ended.
"""

import asyncio
import functools
from collections.abc import Callable


class SharedReads[Outcome]:
    """Keeps at most one request in flight."""

    def __init__(self, ask: Callable[[float], asyncio.Future[Outcome]]) -> None:
        """`ask(deadline)` sends a request, whose future must have a result by that deadline."""
        self._ask = ask
        self._queued: list[asyncio.Future[Outcome]] = []
        self._deadline = 0.0
        """The latest deadline of the queued readers."""
        self._is_in_flight = False

    def add(self, reader: asyncio.Future[Outcome], deadline: float) -> None:
        """Give `reader` the outcome of the next request, unless it has one by then."""
        self._deadline = max(self._deadline, deadline) if self._queued else deadline
        self._queued.append(reader)
        if not self._is_in_flight:
            self._send()

    def _send(self) -> None:
        readers = self._queued
        self._queued = []
        self._is_in_flight = True
        self._ask(self._deadline).add_done_callback(functools.partial(self._answer, readers))

    def _answer(self, readers: list[asyncio.Future[Outcome]], request: asyncio.Future[Outcome]) -> None:
        self._is_in_flight = False
        for reader in readers:
            if not reader.done():
                reader.set_result(request.result())
        if self._queued:
            self._send()
