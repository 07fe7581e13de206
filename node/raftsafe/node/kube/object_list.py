"""Lists objects from the API server, and keeps the list current without reading it again.

A list *catches up* with a short watch. A consistent read gives the newest resourceVersion, and the watch counts only if
an event or a bookmark reaches it, because the API server's cache can lag. Otherwise everything is listed again.

Before Kubernetes 1.31 and etcd 3.4.31 or 3.5.13, or without the feature ConsistentListFromCache, a consistent read does
not advance that cache. A resource in which nothing changes then looks like one that lags.
"""

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from typing import Any, Final
from urllib.parse import urlencode

import msgspec

from raftsafe.model.kube import kube_paths, paging
from raftsafe.node.base.clock import Clock
from raftsafe.node.kube import list_watch, metadata
from raftsafe.node.kube.kube_api import REQUEST_TIMEOUT_SECONDS, ApiUnavailable, KubeApi, Throttled, raise_if_throttled
from raftsafe.node.kube.list_watch import Query, error_for

MAX_PAGE_BYTES: Final = list_watch.MAX_PAGE_BYTES
MAX_RELISTED_OBJECTS: Final = 20
"""A list is read again, which is quicker than a watch, until more than this many objects have been read in total."""
MAX_WATCHES: Final = 32
"""As many as there are active canaries, so that none waits for the watch of another."""
BOOKMARK_WATCH_SECONDS: Final = 3
"""The API server sends a bookmark two seconds before a watch ends, so a shorter one gets none."""
_MAX_WATCHES_IN_A_ROW: Final = 3
"""A cache that advances gets this many watches to reach the newest resourceVersion."""
_RELISTED_AFTER_FAILURE: Final = 200
"""After watches that proved nothing, this many more objects are listed before the next one."""


Object = Mapping[str, Any]


class _EndWatch(Exception):
    """Ends a watch early."""


class Turns:
    """Limits the requests of all lists, which share their connections with token reviews."""

    def __init__(self) -> None:
        self._listing = asyncio.Lock()
        self.watching = asyncio.Semaphore(MAX_WATCHES)
        self.listing_seconds = 0.0
        """How long all lists have taken so far. Waiting for a watch to end costs nothing, and does not count."""
        self._throttled_until = -math.inf
        self._throttled_reason = ""

    @contextlib.contextmanager
    def unless_throttled(self, clock: Clock) -> Iterator[None]:
        """Raise ApiUnavailable until the Retry-After of an earlier request has passed."""
        if clock.now() < self._throttled_until:
            raise ApiUnavailable(self._throttled_reason)
        try:
            yield
        except Throttled as error:
            self._throttled_until = max(self._throttled_until, clock.now() + error.after)
            self._throttled_reason = error.reason
            raise

    @contextlib.asynccontextmanager
    async def listing(self, clock: Clock) -> AsyncIterator[None]:
        """Wait until no other list is being read. Raises ApiUnavailable while throttled."""
        async with self._listing:
            began = clock.now()
            try:
                with self.unless_throttled(clock):
                    yield
            finally:
                self.listing_seconds += clock.now() - began


class ObjectList[Item]:
    """What `parse` returns for the objects at a path, such as /api/v1/pods. It keeps nothing else of them."""

    def __init__(
        self, api: KubeApi, path: str, parse: Callable[[Object], Item | None], selector: str, page_size: int
    ) -> None:
        self._api = api
        self._path = path
        self._parse = parse
        self._selector = selector
        self._page_size = page_size
        self._items: dict[tuple[str, str], Item | None] = {}
        """By namespace and name."""
        self._version = ""
        """The resourceVersion from which a watch can continue, or "" if there is none."""
        self._objects_until_watch = MAX_RELISTED_OBJECTS

    @property
    def items(self) -> list[Item]:
        """The items in the order of a list."""
        return [item for _, item in sorted(self._items.items(), key=lambda pair: pair[0]) if item is not None]

    @property
    def can_catch_up(self) -> bool:
        return bool(self._version)

    async def refresh(self, clock: Clock, turns: Turns) -> None:
        """Include every change from before this call. Raises ApiUnavailable."""
        if self.can_catch_up and self._objects_until_watch < 0:
            async with turns.watching:
                with turns.unless_throttled(clock):
                    if await self._catch_up():
                        return
            self._objects_until_watch = _RELISTED_AFTER_FAILURE
        async with turns.listing(clock):
            await self.read()

    async def read(self) -> None:
        """List the objects, page by page. Raises ApiUnavailable."""
        self._version = ""
        items: dict[tuple[str, str], Item | None] = {}

        async def read_page(query: Query) -> tuple[str, str | None]:
            with self._expecting("list"):
                page = await self._get(self._url(query), list_watch.max_bytes(query))
                items.update((_key(each), self._parse(each)) for each in page.items())
                return page.metadata.get("resourceVersion") or "", page.metadata.get("continue")

        self._version = await list_watch.read_pages(read_page, self._page_size)
        self._items = items
        self._objects_until_watch -= len(items)

    async def _catch_up(self) -> bool:
        """Apply the changes since the last call, and return whether none can be missing. Raises ApiUnavailable."""
        with self._expecting("list"):
            newest = (await self._get(self._empty_list_url, MAX_PAGE_BYTES)).metadata["resourceVersion"]
            if _is_older(newest, self._version):
                return False  # etcd was restored from a backup
        for _ in range(_MAX_WATCHES_IN_A_ROW):
            before = self._version
            if _is_older(before, newest):
                await self._watch(newest)
            if self._version in (before, ""):
                break
        return not _is_older(self._version, newest)

    async def _watch(self, newest: str) -> None:
        """Apply events until they reach a resourceVersion, or the watch's only bookmark. Raises ApiUnavailable."""
        lines = metadata.EventLines(paging.OBJECT_BYTES)

        def receive(chunk: bytes) -> None:
            with self._expecting("watch"):
                events = [msgspec.json.decode(line) for line in lines.split(chunk)]
                for event in events:
                    self._apply(event)
                if not _is_older(self._version, newest) or any(event["type"] == "BOOKMARK" for event in events):
                    raise _EndWatch

        url = self._url(list_watch.watch_query(self._version, BOOKMARK_WATCH_SECONDS))
        timeout = BOOKMARK_WATCH_SECONDS + REQUEST_TIMEOUT_SECONDS
        with contextlib.suppress(_EndWatch):
            _raise_if_overloaded(await self._api.stream(url, "application/json", receive, timeout))

    def _apply(self, event: Object) -> None:
        kind = event["type"]
        changed = event["object"]
        if kind == "ERROR":
            _raise_if_overloaded(changed.get("code"))
        if kind == "ERROR" or not self._version:  # usually, the API server no longer has the events
            self._version = ""
            return
        if kind == "DELETED":
            self._items.pop(_key(changed), None)
        elif kind != "BOOKMARK":
            self._items[_key(changed)] = self._parse(changed)
        self._version = changed["metadata"]["resourceVersion"]

    async def _get(self, url: str, most: int) -> paging.Page:
        status, headers, body = await self._api.request("GET", url, most=most)
        raise_if_throttled(status, headers)
        if status != 200:
            hint = f"; apply the manifests of this release, which let store nodes list {self._plural}"
            raise error_for(status, f"it returned {status}{hint if status == 403 else ''}")
        return paging.Page(body, is_strict=True)

    def _url(self, query: Query) -> str:
        return f"{self._path}?{urlencode({**query, 'fieldSelector': self._selector})}"

    @property
    def _empty_list_url(self) -> str:
        """The cheapest consistent read: the API server looks up one name that no object can have."""
        group = self._path.rpartition("/")[0].partition("/namespaces/")[0]
        query = urlencode({"limit": 1, "fieldSelector": kube_paths.by_name(kube_paths.NO_NAME)})
        return f"{path_of(group, self._plural, 'default')}?{query}"

    @property
    def _plural(self) -> str:
        return self._path.rpartition("/")[2]

    @contextlib.contextmanager
    def _expecting(self, kind: str) -> Iterator[None]:
        """Raise ApiUnavailable for a response of another shape, without quoting it. The next refresh then lists."""
        try:
            yield
        except ValueError, LookupError, TypeError, AttributeError, msgspec.DecodeError:
            self._version = ""
            raise ApiUnavailable(f"its response is not a {kind} of {self._plural}") from None


def path_of(group: str, plural: str, namespace: str) -> str:
    """Return the path of a list, in all namespaces for *."""
    return kube_paths.below(group, *(() if namespace == "*" else ("namespaces", namespace)), plural)


def _raise_if_overloaded(status: int) -> None:
    """Raise Throttled if a watch was throttled. After any other failure, a list helps."""
    if isinstance(error := error_for(status, f"it returned {status}"), Throttled):
        raise error


def _is_older(version: str, other: str) -> bool:
    """Compare two resourceVersions of one resource, which are decimal numbers."""
    return (len(version), version) < (len(other), other)


def _key(listed: Object) -> tuple[str, str]:
    return listed["metadata"]["namespace"], listed["metadata"]["name"]
