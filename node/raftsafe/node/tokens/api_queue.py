"""Limits the rate and concurrency of requests to the Kubernetes API server, and backs off while it is unavailable.

The queue is short, and rejects requests when it is full. A review costs this process about 1.3 ms, so ten thousand
sidecars that reconnect in one second must not cause ten thousand reviews in that second.
raftsafe.node.tokens.revocations and raftsafe.node.tokens.authorizer define what happens to a caller whose request is
rejected.
"""

import asyncio
import logging
import math
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Final

from raftsafe.node.base.clock import Clock
from raftsafe.node.kube.kube_api import ApiUnavailable

INITIAL_BACKOFF_SECONDS: Final = 0.5
"""The pause after the first failed request. It doubles with each further failure."""
MAX_BACKOFF_SECONDS: Final = 15.0
"""The longest pause, and so the longest time that a node takes to notice the end of an outage."""
MAX_QUEUED_PER_TEAM: Final = 6
"""How many requests of one team (a namespace or a user) can be in the queue. Its other requests wait outside.

This is less than the queue's concurrency, so a team with many identities cannot hold up the others.
"""
SLOW_RESPONSE_SECONDS: Final = 0.4
"""The API server counts as slow while a request that was sent this long ago has no response."""

log = logging.getLogger("node.tokens")


class QueueFull(ApiUnavailable):
    """This node's own limit rejected a request, which says nothing about the API server."""

    def __init__(self) -> None:
        super().__init__("too many requests are already queued")


class ApiQueue:
    """Sends at most `rate` requests per second and `max_concurrent` at a time, and queues at most `max_waiting`.

    `description` names the requests in log messages. With `batch_seconds`, a backlog is sent in batches at that
    interval, which takes much less CPU time than waking up for each request.
    """

    def __init__(
        self,
        description: str,
        clock: Clock,
        *,
        rate: float,
        max_concurrent: int,
        max_waiting: int,
        batch_seconds: float = 0.0,
    ) -> None:
        self._description = description
        self._clock = clock
        self._interval = 1.0 / rate
        self._batch_seconds = batch_seconds
        self._concurrency = asyncio.Semaphore(max_concurrent)
        self._max_waiting = max_waiting
        self._next_slot = clock.now()
        """The earliest time at which the rate allows the next request, in monotonic seconds."""
        self._backoff_until = 0.0
        """Requests are rejected until this time, because an earlier one has failed."""
        self._backoff_reason = self._backoff_subcode = ""
        """Why that request has failed."""
        self._failures = 0
        """How many requests in a row have failed."""
        self._last_response_at = clock.now()
        self._sent_at: list[float] = []
        """When each request that awaits its response was sent, oldest first, in monotonic seconds."""
        self._team_slots: dict[str, asyncio.Semaphore] = {}
        """For each team with requests, its MAX_QUEUED_PER_TEAM places in the queue."""
        self._waiting_by_team: Counter[str] = Counter()
        """How many requests each team has, inside the queue or waiting for a place in it."""
        self.waiting = 0
        """How many requests are in the queue, including those that await their response."""
        self.counters: dict[str, int] = dict.fromkeys(("asked", "failed", "turned_away"), 0)

    @property
    def is_responding(self) -> bool:
        """Whether the last request succeeded, or none has been sent."""
        return not self._failures

    @property
    def seconds_since_response(self) -> float:
        """The seconds since the last response, or since the queue was created."""
        return self._clock.now() - self._last_response_at

    @property
    def has_room(self) -> bool:
        """Whether a new request would be accepted now."""
        return self.waiting < self._max_waiting and self._clock.now() >= self._backoff_until

    def is_down_or_slow(self) -> bool:
        """Return whether the API server is failing or slow. Time that requests spend in this queue does not count."""
        is_slow = bool(self._sent_at) and self._clock.now() - self._sent_at[0] >= SLOW_RESPONSE_SECONDS
        return is_slow or not self.is_responding

    async def ask_for[Answer](self, team: str, request: Callable[[], Awaitable[Answer]]) -> Answer:
        """Wait until the team has a free place in the queue, and then `ask`. Raises ApiUnavailable."""
        if self._waiting_by_team[team] >= self._max_waiting:
            self.counters["turned_away"] += 1
            raise QueueFull
        self._waiting_by_team[team] += 1
        try:
            async with self._team_slots.setdefault(team, asyncio.Semaphore(MAX_QUEUED_PER_TEAM)):
                return await self.ask(request)
        finally:
            self._waiting_by_team[team] -= 1
            if not self._waiting_by_team[team]:
                del self._waiting_by_team[team], self._team_slots[team]

    async def ask[Answer](self, request: Callable[[], Awaitable[Answer]]) -> Answer:
        """Queue a request and return its result. Raises ApiUnavailable if it fails, or if the queue rejects it."""
        if not self.has_room:
            self.counters["turned_away"] += 1
            if self.waiting >= self._max_waiting:
                raise QueueFull
            raise ApiUnavailable(self._backoff_reason, subcode=self._backoff_subcode)
        self.waiting += 1
        try:
            await self._wait_for_slot()
            async with self._concurrency:
                return await self._send(request)
        finally:
            self.waiting -= 1

    async def _wait_for_slot(self) -> None:
        """Reserve the next time slot and sleep until it starts, so that requests are spread evenly."""
        now = self._clock.now()
        slot = max(now, self._next_slot)
        self._next_slot = slot + self._interval
        if self._batch_seconds and slot > now + self._batch_seconds:
            slot = math.ceil(slot / self._batch_seconds) * self._batch_seconds
        if slot > now:
            await asyncio.sleep(slot - now)

    async def _send[Answer](self, request: Callable[[], Awaitable[Answer]]) -> Answer:
        """Send a request, and record whether the API server responded."""
        if self._clock.now() < self._backoff_until:  # An earlier request failed while this one was waiting.
            self.counters["turned_away"] += 1
            raise ApiUnavailable(self._backoff_reason, subcode=self._backoff_subcode)
        self.counters["asked"] += 1
        sent_at = self._clock.now()
        self._sent_at.append(sent_at)
        try:
            answer = await request()
        except ApiUnavailable as error:
            self._back_off(error)
            raise
        finally:
            self._sent_at.remove(sent_at)
        if self._failures:
            log.info(
                "the API server is responding to %s again, after %.0f s", self._description, self.seconds_since_response
            )
        self._failures = 0
        self._last_response_at = self._clock.now()
        return answer

    def _back_off(self, error: ApiUnavailable) -> None:
        """Extend the backoff after a failure. Only the first of consecutive failures is logged."""
        self.counters["failed"] += 1
        if not self._failures:
            log.warning("the API server is not responding to %s: %s", self._description, error.reason)
        pause = min(MAX_BACKOFF_SECONDS, INITIAL_BACKOFF_SECONDS * 2 ** min(self._failures, 10))
        self._failures += 1
        self._backoff_reason = error.reason
        self._backoff_subcode = error.subcode
        self._backoff_until = self._clock.now() + max(error.after, self._clock.uniform(0.5 * pause, pause))
