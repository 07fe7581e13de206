"""Caches answers from the Kubernetes API server for a few seconds.

Concurrent lookups of one key share a single request, and an answer is refreshed in the background before it expires.
Every answer has two time limits. While it is *fresh*, it is used without waiting. Until its *grace* period ends, it is
used if the API server does not respond. After that it is never used.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from typing import Final

from raftsafe.node.base.clock import Clock
from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.tokens.api_queue import QueueFull

REFRESH_WAIT_SECONDS: Final = 0.5
"""How long to wait for a new answer while an expired one is still within its grace period."""
KEEP_SECONDS: Final = 600.0
"""An older answer makes way for a new one. No grace period is longer."""


class AnswerCache[Key: Hashable, Answer]:
    """A least-recently-used cache of at most `limit` answers, which `ask` fetches.

    `fresh` and `grace` return an answer's two time limits, in seconds since it was received. `is_down_or_slow`
    returns whether the API server, and not only this node's queue, is holding up requests.
    """

    def __init__(
        self,
        ask: Callable[[Key], Awaitable[Answer]],
        clock: Clock,
        *,
        fresh: Callable[[Answer], float],
        grace: Callable[[Answer], float],
        limit: int,
        is_down_or_slow: Callable[[], bool],
    ) -> None:
        self._ask = ask
        self._clock = clock
        self._fresh = fresh
        self._grace = grace
        self._limit = limit
        self._is_down_or_slow = is_down_or_slow
        self._answers: OrderedDict[Key, tuple[Answer, float, float]] = OrderedDict()
        """Each answer, when it was received, and when it is due for a refresh."""
        self._fetches: dict[Key, asyncio.Task[Answer]] = {}
        """The request in progress for each key."""

    def __contains__(self, key: Key) -> bool:
        """Return whether an answer is cached, however old it is."""
        return key in self._answers

    def latest(self, key: Key) -> Answer | None:
        """Return the cached answer, however old it is. Never base a permission on it."""
        cached = self._answers.get(key)
        return None if cached is None else cached[0]

    def peek(self, key: Key) -> Answer | None:
        """Return the answer if it is not yet due for a refresh. Otherwise return None, and the caller must `get` it.

        This is the fast path for most requests. It does not mark the answer as recently used, because `get` does
        that before the answer expires.
        """
        cached = self._answers.get(key)
        if cached is None:
            return None
        answer, _, refresh_at = cached
        return None if self._clock.now() > refresh_at else answer

    async def get(self, key: Key) -> Answer:
        """Return the cached answer if it is fresh, and otherwise fetch a new one.

        If the API server fails or is slow, an answer within its grace period is returned instead. Raises ApiUnavailable
        if there is none, or if only this node's queue is full.
        """
        cached = self._answers.get(key)
        if cached is None:
            return await asyncio.shield(self._start_fetch(key))
        answer, received_at, _ = cached
        age = self._clock.now() - received_at
        fresh_seconds = self._fresh(answer)
        self._answers.move_to_end(key)
        if age < fresh_seconds:
            if age > fresh_seconds / 2:
                self._start_fetch(key)
            return answer
        if age >= self._grace(answer):
            return await asyncio.shield(self._start_fetch(key))
        return await self._refresh(key, answer)

    async def _refresh(self, key: Key, expired: Answer) -> Answer:
        """Fetch a new answer, or return the `expired` one if the API server fails or is slow.

        A long wait in this node's own queue, or a rejection by it, does not count as such a failure. Callers can fill
        that queue themselves, and could otherwise keep using a permission that was withdrawn.
        """
        fetch = self._start_fetch(key)
        while not fetch.done():
            await asyncio.wait({fetch}, timeout=REFRESH_WAIT_SECONDS)
            if not fetch.done() and self._is_down_or_slow():
                return expired
        try:
            return fetch.result()
        except ApiUnavailable as error:
            if isinstance(error, QueueFull) and not self._is_down_or_slow():
                raise
            return expired

    def _start_fetch(self, key: Key) -> asyncio.Task[Answer]:
        """Return the task that fetches this key, and start one if none is running."""
        task = self._fetches.get(key)
        if task is None:
            task = self._fetches[key] = asyncio.get_running_loop().create_task(self._fetch(key))
            task.add_done_callback(_retrieve_exception)
        return task

    async def _fetch(self, key: Key) -> Answer:
        """Ask for the answer and cache it."""
        try:
            answer = await self._ask(key)
        finally:
            del self._fetches[key]
        now = self._clock.now()
        # The background refresh is due halfway through the time for which the answer is fresh.
        self._answers[key] = (answer, now, now + self._fresh(answer) / 2)
        self._answers.move_to_end(key)
        self._evict(now)
        return answer

    def _evict(self, now: float) -> None:
        """Forget the least recently used answers while they are old, or too many."""
        while self._answers:
            _, received_at, _ = next(iter(self._answers.values()))
            if len(self._answers) <= self._limit and now - received_at <= KEEP_SECONDS:
                return
            self._answers.popitem(last=False)


def _retrieve_exception[Answer](task: asyncio.Task[Answer]) -> None:
    """Retrieve the task's exception, so that asyncio does not log the failure of a refresh that nobody awaited."""
    if not task.cancelled():
        task.exception()
