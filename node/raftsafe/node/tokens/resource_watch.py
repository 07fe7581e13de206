"""Tracks which objects of one resource exist in the cluster, by listing and then watching their metadata.

A watch that hangs looks like one without events, and the API server does not promise bookmarks. So each watch request
lasts only a few seconds, and the next continues where it ended. A response that the server ends on time shows that its
events have arrived. Without one, the objects no longer count as known.

An API server that has lost etcd still ends watches on time. That shows when a token names an object that never arrives.
Until then, a deleted pod keeps its stream, at most until its token expires.

Only UIDs and deletion times are kept, and nothing from a response is logged, because annotations can be sensitive.
"""

import asyncio
import enum
import logging
import math
from collections.abc import Awaitable, Callable, Set
from typing import Final, NoReturn
from urllib.parse import urlencode

from raftsafe.model.kube import kube_paths
from raftsafe.node.base.clock import Clock
from raftsafe.node.kube import list_watch, metadata
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi, Throttled, TooLong
from raftsafe.node.kube.list_watch import Query, error_for
from raftsafe.node.kube.reviews import Malformed

WATCH_SECONDS: Final = 5
"""How long one watch request lasts."""
LATE_SECONDS: Final = 3.0
"""How much later than that the response may end, before the objects no longer count as known."""
EARLY_SECONDS: Final = 0.1
"""How much earlier the response may end, because the API server's clock runs at a slightly different rate."""
REQUEST_TIMEOUT_SECONDS: Final = 20.0
"""The time after which a request is abandoned. It is long, because every failure causes a new list."""
OBJECTS_PER_PAGE: Final = 500
MAX_PAGE_BYTES: Final = list_watch.MAX_PAGE_BYTES
CLOCK_SKEW_SECONDS: Final = 10.0
"""How far the clocks of this node and the API server may differ."""
DELETION_LEEWAY_SECONDS: Final = 60.0 + CLOCK_SKEW_SECONDS
"""How long after its deletionTimestamp an object counts as deleted. The API server accepts its tokens for 60 s."""
MAX_LAG_SECONDS: Final = 5.0
"""For how long a watch may deliver no change although one is known to have happened."""
THROTTLE_BACKOFF_SECONDS: Final = (1.0, 30.0)
"""The first and the longest pause after a throttled request, unless Retry-After asks for more."""

log = logging.getLogger("node.tokens")


class Presence(enum.Enum):
    """What a watch shows about an object."""

    UNKNOWN = enum.auto()
    """The watch is not working, or may not have reached the object's creation."""
    LIVE = enum.auto()
    TERMINATING = enum.auto()
    """It has a deletionTimestamp, but the API server may still accept its tokens."""
    DELETED = enum.auto()
    """Its deletionTimestamp passed so long ago that the API server refuses its tokens."""
    ABSENT = enum.auto()
    """It is not in the cluster, unless the watch is lagging."""


class TooManyObjects(Exception):
    """A list was abandoned, because the resource has at least `count` objects."""

    def __init__(self, count: int) -> None:
        super().__init__(count)
        self.count = count


class ResourceWatch:
    """The UIDs of one core resource, such as "pods", in all namespaces. Call `list`, `follow`, and then `reset`."""

    def __init__(self, resource: str, api: KubeApi, clock: Clock) -> None:
        self._resource = resource
        self._api = api
        self._clock = clock
        self._live: set[str] = set()
        """The UIDs of the objects without a deletionTimestamp."""
        self._terminating: dict[str, float] = {}
        """The deletionTimestamp of each other object by UID, in seconds since the epoch."""
        self._version = ""
        """The resourceVersion from which the next watch request continues."""
        self._changed_at = -math.inf
        """When the list began or the last change arrived, in seconds since the epoch."""
        self._current_until = -math.inf
        """Until when the objects count as known, in monotonic seconds."""
        self._change_due_at = math.inf
        """By when a change must arrive, because an object was created after the last one, in monotonic seconds."""
        self.is_throttled = False
        """Whether the API server has throttled a request, and has not accepted it since."""
        self.on_not_live: Callable[[Set[str]], None] = lambda uids: None
        """Called with the UIDs of objects that are terminating, deleted or forgotten."""

    def __len__(self) -> int:
        return len(self._live) + len(self._terminating)

    @property
    def is_current(self) -> bool:
        """Whether the last watch request ended on time, and the next is not overdue."""
        return self._clock.now() < self._current_until

    def presence(self, uid: str, existed_at: float) -> Presence:
        """Return what is known about an object that existed at the given time, in seconds since the epoch.

        If the object is newer than the last change, the watch fails unless it delivers a change soon.
        """
        if not self.is_current:
            return Presence.UNKNOWN
        if uid in self._live:
            return Presence.LIVE
        if uid in self._terminating:
            is_overdue = self._clock.wall_ms() / 1000 > self._terminating[uid] + DELETION_LEEWAY_SECONDS
            return Presence.DELETED if is_overdue else Presence.TERMINATING
        if existed_at > self._changed_at + CLOCK_SKEW_SECONDS:
            self._change_due_at = min(self._change_due_at, self._clock.now() + MAX_LAG_SECONDS)
        # A deletion would have been a later change.
        return Presence.ABSENT if existed_at <= self._changed_at else Presence.UNKNOWN

    def reset(self) -> None:
        """Forget all objects."""
        self.on_not_live(self._live)
        self._live = set()
        self._terminating = {}
        self._current_until = -math.inf
        self._change_due_at = math.inf
        self.is_throttled = False

    async def list(self, max_objects: int) -> None:
        """Read all objects, one page at a time. Raises ApiUnavailable or TooManyObjects."""
        self.reset()
        self._changed_at = self._clock.wall_ms() / 1000

        async def read_page(query: Query) -> tuple[str, str | None]:
            page = await self._repeat_while_throttled(lambda: self._get_page(query))
            for item in page.items or ():
                self._store(item.metadata)
            count = len(self) + (page.metadata.remaining_item_count or 0)
            if count > max_objects:
                raise TooManyObjects(count)
            return page.metadata.resource_version, page.metadata.continue_token

        self._version = await list_watch.read_pages(read_page, OBJECTS_PER_PAGE)

    async def follow(self) -> NoReturn:
        """Apply changes until cancelled. Raises ApiUnavailable, after which only a new list helps."""
        while True:
            due_at = await self._repeat_while_throttled(self._watch)
            if self._clock.now() > self._change_due_at:
                raise ApiUnavailable(f"its watch of {self._resource} is lagging: it lacks one that a token names")
            if self._clock.now() >= due_at - EARLY_SECONDS:
                # This counts from when the response was due, because a late one may have been held up on its way.
                self._current_until = due_at + WATCH_SECONDS + LATE_SECONDS
            else:
                # The API server is shutting down, or has dropped this watch for being slow. Events may be missing.
                await asyncio.sleep(WATCH_SECONDS / 10)

    async def _repeat_while_throttled[Result](self, request: Callable[[], Awaitable[Result]]) -> Result:
        """Send a request until the API server accepts it."""
        backoff, max_backoff = THROTTLE_BACKOFF_SECONDS
        while True:
            try:
                result = await request()
            except Throttled as error:
                pause = max(error.after, backoff)
            else:
                self.is_throttled = False
                return result
            if not self.is_throttled:
                log.warning("tokens are reviewed periodically while the watch of %s is throttled", self._resource)
            self.is_throttled = True
            self._current_until = -math.inf
            await asyncio.sleep(self._clock.uniform(pause, 1.5 * pause))
            backoff = min(max_backoff, 2 * backoff)

    async def _get_page(self, query: Query) -> metadata.Page:
        body = bytearray()
        most = min(MAX_PAGE_BYTES, list_watch.max_bytes(query))

        def receive(chunk: bytes) -> None:
            body.extend(chunk)
            if len(body) > most:
                raise TooLong(most)

        await self._get("list", query, metadata.LIST_MEDIA_TYPE, receive)
        try:
            return metadata.parse_page(bytes(body))
        except Malformed as error:
            raise ApiUnavailable(f"its list of {self._resource} is invalid: {error}") from None

    async def _watch(self) -> float:
        """Send one watch request, and apply its events as they arrive. Return when it was due to end."""
        due_at = self._clock.now() + WATCH_SECONDS
        parser = metadata.EventParser()

        def receive(chunk: bytes) -> None:
            for event in parser.feed(chunk):
                self._apply(event)

        query = list_watch.watch_query(self._version, WATCH_SECONDS)
        await self._get("watch", query, metadata.WATCH_MEDIA_TYPE, receive)
        if not parser.is_between_events:
            raise ApiUnavailable(f"its watch of {self._resource} ended within an event")
        return due_at

    async def _get(self, verb: str, query: Query, media_type: str, receive: Callable[[bytes], None]) -> None:
        """Send a request for the resource, and pass the body to `receive`. `verb` names it in errors."""
        path = f"{kube_paths.Resource('v1', self._resource).everywhere()}?{urlencode(query)}"
        status = await self._api.stream(path, media_type, receive, REQUEST_TIMEOUT_SECONDS)
        if status == 403:
            raise ApiUnavailable(f"this node may not {verb} {self._resource}; apply the manifests of this release")
        if status != 200:
            raise error_for(status, f"it returned {status} for a {verb} of {self._resource}")

    def _apply(self, event: metadata.Event) -> None:
        """Apply one event. Raises ApiUnavailable for an error, such as 410 Gone."""
        if event.type == "ERROR":
            raise error_for(event.object.code, f"it ended a watch of {self._resource} with status {event.object.code}")
        changed = event.object.metadata
        self._version = changed.resource_version
        if event.type == "BOOKMARK":
            return
        self._changed_at = self._clock.wall_ms() / 1000
        self._change_due_at = math.inf
        if event.type == "DELETED":
            self._live.discard(changed.uid)
            self._terminating.pop(changed.uid, None)
        else:
            self._store(changed)
        if changed.uid not in self._live:
            self.on_not_live({changed.uid})

    def _store(self, existing: metadata.ObjectMeta) -> None:
        if existing.deletion_timestamp is None:
            self._live.add(existing.uid)
        else:
            self._live.discard(existing.uid)
            self._terminating[existing.uid] = existing.deletion_timestamp.timestamp()
