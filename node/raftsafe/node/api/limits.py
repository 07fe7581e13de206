"""Limits the admin API's concurrent requests, the memory for their bodies, and each caller's request rate.

Delivery and Raft share this process, so a request over a limit is rejected with 429 instead of being queued. A
*subject* is one identity. A *team* is the caller's namespace at first, and the target namespace once the request is
authorized. One team can use all of a limit through several subjects, so a reserve beyond the limit is kept for teams
that use little.

A caller that writes secrets sequentially is never rejected: the default rate is more than a node commits per second, so
only expensive requests (such as long lists) or pointless ones reach it.

A *token* is one unit of the rate limit, not a bearer token.

A body must not have a Content-Encoding. The name of a user who writes can have 512 characters, and no control
characters. model/api/routes.py has each route's base cost. A list costs a tenth of its page size, and a large body
costs more.
"""

import contextlib
from collections.abc import Iterator
from typing import Final

from aiohttp import StreamReader, web

from raftsafe.model.api.requests import MAX_BODY_BYTES
from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.api import context
from raftsafe.node.api.stall_detector import StallDetector
from raftsafe.node.api.window import SLOT_BYTES, WINDOW_SLOTS, Windows, slots_for
from raftsafe.node.base.clock import Clock

MAX_REQUESTS: Final = 512
"""Concurrent requests. Each costs about 20 KiB, and the log accepts about this many writes within one deadline."""
MAX_TOTAL_BODY_BYTES: Final = 32 << 20
"""Room for 16 of the largest bodies. With their decoded and encrypted copies, they take about 4 times as much."""
SUBJECT_LIMIT_DIVISOR: Final = 4
"""One subject can use at most a quarter of each limit, which is enough for a parallel rotation."""
RESERVE_REQUESTS: Final = MAX_REQUESTS // 2
RESERVE_BODY_BYTES: Final = MAX_TOTAL_BODY_BYTES // 2
RESERVE_REQUESTS_PER_TEAM: Final = 16
"""The concurrent requests that a team can have from the reserve. Their bodies can total MAX_BODY_BYTES."""
MAX_BACKUPS: Final = 4
"""Concurrent backup streams of all subjects. Each uses the event loop, and keeps replaced records in memory."""
READ_CHUNK_BYTES: Final = 64 << 10
JSON_ITEMS_PER_TOKEN: Final = 256
"""Parsing time depends on the number of JSON items, not on their size. The worst body of 2 MiB, 700,000 empty lists,
blocks the event loop for 0.2 s.
"""
MAX_BUCKETS: Final = 10_000
"""Token buckets kept (about 2 MB). The least recently used is dropped first; it has long been full by then."""
BURST_SECONDS: Final = 2.0
"""A full token bucket holds this many seconds of the rate."""


class RequestLimits:
    """Tracks what the requests in progress hold, and rejects those over a limit. Use it from one event loop.

    The middleware calls `enter` and `leave` around each request, and `admit` and `release` around the part in which the
    caller is known. Most methods act on the current request (raftsafe.node.api.context).
    """

    def __init__(self, stall_detector: StallDetector | None = None, rates: RateLimits | None = None) -> None:
        self.draining = False
        """Whether the server is shutting down, so that every response closes its connection."""
        self._stall_detector = stall_detector
        self.rates = rates
        """The rate limit of each subject, or None for no limit."""
        self._requests = 0
        """The number of requests in progress, including those whose caller is not identified yet."""
        self._bytes = 0
        """The memory that is reserved for all request bodies."""
        self._requests_by_subject = ConcurrencyQuota(MAX_REQUESTS // SUBJECT_LIMIT_DIVISOR, "requests")
        self._bytes_by_subject = ConcurrencyQuota(
            MAX_TOTAL_BODY_BYTES // SUBJECT_LIMIT_DIVISOR, "bytes of request bodies"
        )
        self._requests_by_team: dict[str, int] = {}
        self._bytes_by_team: dict[str, int] = {}
        self._backups = ConcurrencyQuota(MAX_BACKUPS, "backups")
        """The backup streams in progress. All are counted under the subject "", so the limit is shared."""
        self._windows = Windows()

    def enter(self, *, change: bool = False) -> None:
        """Count a new request against the node's limit. Call `leave` when it ends.

        Raises Retry if there are too many, or if the request is a change that may have waited unread while the node
        stalled.
        """
        if change and self._stall_detector is not None and self._stall_detector.recently_stalled():
            raise Retry(
                "this node was stalled, so the request may be out of date",
                hint="nothing was changed; resend the request if you still want the change",
                after=0.6,
            )
        if self._requests >= MAX_REQUESTS + RESERVE_REQUESTS:
            raise _too_many_requests_error()
        self._requests += 1

    def leave(self) -> None:
        """Stop counting a request that `enter` has counted."""
        self._requests -= 1

    def admit(self, tokens: int) -> None:
        """Charge the identified caller, and count the request against its subject and team.

        Call `release` when the request ends. Raises Retry if a limit is exceeded.
        """
        self.charge(tokens)
        ctx = context.current()
        self._check_requests(ctx.team)
        self._requests_by_subject.take(ctx.subject, 1)
        _add_count(self._requests_by_team, ctx.team, 1)

    def assign_to_team(self, team: str) -> None:
        """Count the current request and its body against `team` from now on.

        Raises Retry if that team is at its limit.
        """
        ctx = context.current()
        if team != ctx.team:
            self._check_requests(team)
            if ctx.reserved_bytes:
                self._check_bytes(team, ctx.reserved_bytes, self._bytes)
                _add_count(self._bytes_by_team, ctx.team, -ctx.reserved_bytes)
                _add_count(self._bytes_by_team, team, ctx.reserved_bytes)
            _add_count(self._requests_by_team, ctx.team, -1)
            _add_count(self._requests_by_team, team, 1)
            ctx.team = team

    def try_enter_window(self, size: int) -> bool:
        """Take slots in the team's window for a change with a body of `size` bytes, and hold them until `release`.

        Returns False if the request has to wait for them. It needs no slots if it is small and the node has few
        requests, or if it has not been counted against a namespace yet, which sets its `pacing_key`.
        """
        if self._requests <= WINDOW_SLOTS and size < SLOT_BYTES:
            return True
        ctx = context.current()
        slots = slots_for(size)
        if ctx.pacing_key is None:
            return True
        if ctx.window_slots is None and self._windows.enter(ctx.team, slots):
            ctx.window_slots = ctx.team, slots
        return ctx.window_slots is not None

    async def enter_window(self, size: int) -> None:
        """Wait for slots in the team's window for a change with a body of `size` bytes, and take them."""
        ctx = context.current()
        slots = slots_for(size)
        await self._windows.wait(ctx.team, slots)
        ctx.window_slots = ctx.team, slots

    def release(self) -> None:
        """Undo `admit` for the current request, and free its window slots."""
        ctx = context.current()
        self._requests_by_subject.release(ctx.subject, 1)
        _add_count(self._requests_by_team, ctx.team, -1)
        if ctx.window_slots is not None:
            self._windows.leave(*ctx.window_slots)

    def requests_of_team(self, team: str) -> int:
        """Return the number of requests that `team` has in progress."""
        return self._requests_by_team.get(team, 0)

    def is_only_request_of_caller(self) -> bool:
        return self._requests_by_subject.held(context.current().subject) == 1

    def _check_requests(self, team: str) -> None:
        """Raise Retry if the node is over its request limit and `team` has used up its part of the reserve."""
        if self._requests > MAX_REQUESTS and self._requests_by_team.get(team, 0) >= RESERVE_REQUESTS_PER_TEAM:
            raise _too_many_requests_error()

    def _check_bytes(self, team: str, size: int, total: int) -> None:
        """Raise Retry if a body of `size` bytes fits neither the node's limit nor the team's part of the reserve.

        `total` is the size of all bodies, including this one. A small body is accepted even if the reserve is full,
        because the limit on requests bounds those.
        """
        if total > MAX_TOTAL_BODY_BYTES and (
            self._bytes_by_team.get(team, 0) + size > MAX_BODY_BYTES
            or (size > READ_CHUNK_BYTES and total > MAX_TOTAL_BODY_BYTES + RESERVE_BODY_BYTES)
        ):
            raise Retry(
                "this node is handling too many large requests",
                code="too_many_requests",
                hint="try again in a second",
                after=1,
            )

    @contextlib.contextmanager
    def backup_slot(self) -> Iterator[None]:
        """Count a backup stream while the block runs. Raises Retry if there are too many."""
        self._backups.take("", 1)
        try:
            yield
        finally:
            self._backups.release("", 1)

    def charge(self, tokens: int) -> None:
        """Charge rate limit units to the identified caller of the current request. Raises Retry if it has too few."""
        if self.rates is not None and tokens:
            ctx = context.current()
            self.rates.charge(ctx.subject, tokens, ctx.rate_cost)
            ctx.rate_cost += tokens

    async def read_body(self, request: web.BaseRequest) -> ReservedBody:
        """Reserve memory for the JSON body, and read it. The size is checked before and during reading.

        Raises Rejected if the body is invalid or too large, and Retry if its memory or parsing cost exceeds a limit.
        """
        if request.headers.get("Content-Encoding"):
            raise Rejected("the body is compressed", hint="send it uncompressed, without Content-Encoding")
        if request.content_type != "application/json":
            raise Rejected("the content type is not JSON", hint="send the header Content-Type: application/json")
        if (size := request.content_length) is None:
            size = MAX_BODY_BYTES
        if size > MAX_BODY_BYTES:
            raise _too_large_error()
        ctx = context.current()
        self._check_bytes(ctx.team, size, self._bytes + size)
        self._bytes_by_subject.take(ctx.subject, size)
        self._bytes += size
        _add_count(self._bytes_by_team, ctx.team, size)
        ctx.reserved_bytes += size
        try:
            content = request.content
            # A body that is already complete in the buffer is read without waiting.
            has_arrived = content.is_eof() and content.exception() is None and content.total_bytes <= size
            data = content.read_nowait() if has_arrived else await _read_stream(content, size)
            # Counting commas estimates the number of JSON items without parsing them.
            if parsing_cost := data.count(b",") // JSON_ITEMS_PER_TOKEN:
                self.charge(parsing_cost)
        except BaseException:
            self.release_body_bytes(size)
            raise
        if len(data) < size:  # the request had no Content-Length
            self.release_body_bytes(size - len(data))
        return ReservedBody(data, self, len(data))

    def release_body_bytes(self, size: int) -> None:
        ctx = context.current()
        ctx.reserved_bytes -= size
        self._bytes -= size
        self._bytes_by_subject.release(ctx.subject, size)
        _add_count(self._bytes_by_team, ctx.team, -size)


def _add_count(counts: dict[str, int], team: str, amount: int) -> None:
    """Add `amount` to a team's count, and drop the entry when it reaches zero."""
    if total := counts.pop(team, 0) + amount:
        counts[team] = total


def _too_many_requests_error() -> Retry:
    message = f"this node is already handling {MAX_REQUESTS} requests"
    return Retry(message, code="too_many_requests", hint="try again in a second", after=1)


class ReservedBody:
    """A context manager that yields a request body, and releases the memory reserved for it on exit."""

    def __init__(self, data: bytes, limits: RequestLimits, reserved: int) -> None:
        self._data = data
        self._limits = limits
        self._reserved = reserved

    def __enter__(self) -> bytes:
        # The caller decides how long the bytes live.
        data = self._data
        self._data = b""
        return data

    def __exit__(self, *_: object) -> None:
        self._limits.release_body_bytes(self._reserved)


async def _read_stream(content: StreamReader, size: int) -> bytes:
    """Read a body of at most `size` bytes. Raises Rejected if it is larger or incomplete."""
    data = bytearray()
    interrupted = False
    try:
        while chunk := await content.read(READ_CHUNK_BYTES):
            data += chunk
            if len(data) > size:
                raise _too_large_error()
    except ConnectionError, web.RequestPayloadError:
        interrupted = True
    if interrupted:  # raised outside the except block, because the parser's exception quotes its input
        raise Rejected("the body is incomplete", hint="send as many bytes as Content-Length specifies")
    return bytes(data)


def _too_large_error() -> Rejected:
    hint = "a secret is at most 1 MiB; encrypt larger data with a key from the store and keep it elsewhere"
    return Rejected(f"the body is larger than {MAX_BODY_BYTES} bytes", code="too_large", hint=hint)


class RateLimits:
    """Keeps a token bucket for each subject, refilled at `rate` tokens per second.

    A token represents about 0.1 ms of the event loop. Use it from one event loop.
    """

    def __init__(self, clock: Clock, rate: int) -> None:
        self._clock = clock
        self._rate = rate
        self._capacity = rate * BURST_SECONDS
        self._buckets: dict[str | None, tuple[float, float]] = {}
        """By subject: the tokens left, and when they were counted. The least recently used comes first."""

    def charge(self, subject: str | None, tokens: int, paid: int = 0) -> None:
        """Take tokens from the subject's bucket. Raises Retry, and takes nothing, if it has too few.

        A request never costs more than a full bucket, including what it has already `paid` in earlier calls.
        """
        now = self._clock.now()
        available, counted_at = self._buckets.pop(subject, (self._capacity, now))
        available = min(self._capacity, available + (now - counted_at) * self._rate)
        wanted = max(0, min(tokens, self._capacity - paid))
        enough = available >= wanted
        self._buckets[subject] = (available - wanted if enough else available, now)
        if len(self._buckets) > MAX_BUCKETS:
            del self._buckets[next(iter(self._buckets))]
        if not enough:
            raise Retry(
                f"this identity exceeded its rate limit of {self._rate} cost units per second on this node",
                code="too_many_requests",
                hint="wait, send fewer requests, or request smaller pages; SAFE_ADMIN_RATE sets the limit",
                after=(wanted - available) / self._rate,
            )


class ConcurrencyQuota:
    """Limits how much of one resource each subject holds at a time. Use it from one event loop."""

    def __init__(self, limit: int, resource_name: str) -> None:
        self._limit = limit
        self._resource_name = resource_name
        self._held: dict[str | None, int] = {}

    def take(self, subject: str | None, amount: int) -> None:
        """Add `amount` to what the subject holds. Raises Retry, and adds nothing, if that would exceed the limit."""
        held = self._held.get(subject, 0) + amount
        if held > self._limit:
            raise Retry(
                f"this identity already has {self._limit} {self._resource_name} in progress on this node",
                code="too_many_requests",
                hint="wait for some of them to complete before you send more",
                after=1.0,
            )
        self._held[subject] = held

    def held(self, subject: str | None) -> int:
        return self._held.get(subject, 0)

    def release(self, subject: str | None, amount: int) -> None:
        left = self._held.pop(subject, 0) - amount
        if left:
            self._held[subject] = left
