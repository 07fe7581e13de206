"""A watch knows which objects exist only while its requests end on time."""

import asyncio
import json
from urllib.parse import parse_qsl, urlsplit

import pytest

from raftsafe.dev.metadata import MetadataStore
from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.tokens.resource_watch import LATE_SECONDS, WATCH_SECONDS, Presence, ResourceWatch

from .issuer import NOW


class ScriptedApi:
    """Lists the objects in `store`. A watch request stays open until the test calls `end`."""

    def __init__(self, clock) -> None:
        self.store = MetadataStore()
        self.watch_queries: list[dict[str, str]] = []
        self._clock = clock
        self._chunks: asyncio.Queue[bytes] = asyncio.Queue()

    async def stream(self, path, media_type, receive, timeout) -> int:
        query = dict(parse_qsl(urlsplit(path).query))
        if "watch" not in query:
            receive(json.dumps(self.store.page(int(query["limit"]), query.get("continue", ""))).encode())
            return 200
        self.watch_queries.append(query)
        while chunk := await self._chunks.get():
            receive(chunk)
        return 200

    async def send(self, chunk: bytes) -> None:
        self._chunks.put_nowait(chunk)
        for _ in range(3):
            await asyncio.sleep(0)

    async def event(self, kind: str, **metadata: str) -> None:
        event = {"type": kind, "object": {"metadata": {"resourceVersion": "9000", **metadata}}}
        await self.send(json.dumps(event).encode() + b"\n")

    async def end(self, after: float = WATCH_SECONDS) -> None:
        self._clock.seconds += after
        await self.send(b"")


@pytest.fixture
def api(clock) -> ScriptedApi:
    return ScriptedApi(clock)


@pytest.fixture
def watch(api, clock) -> ResourceWatch:
    return ResourceWatch("pods", api, clock)


@pytest.fixture
async def follower(api, watch):
    """The task that follows a list with the pod "old"."""
    api.store.add("shop", "web-0", "old")
    await watch.list(10)
    task = asyncio.create_task(watch.follow())
    await asyncio.sleep(0)
    yield task
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_objects_are_unknown_until_the_first_watch_request_ends(api, watch, follower):
    assert watch.presence("old", NOW) is Presence.UNKNOWN
    await api.end()
    assert watch.presence("old", NOW) is Presence.LIVE


async def test_objects_become_unknown_if_a_watch_hangs_even_with_events(api, watch, follower, clock):
    await api.end()
    clock.seconds += WATCH_SECONDS + LATE_SECONDS
    await api.event("MODIFIED", uid="old")
    assert watch.presence("old", NOW) is Presence.UNKNOWN


@pytest.mark.parametrize("duration", [1, 2 * WATCH_SECONDS + LATE_SECONDS])
async def test_watch_request_that_ends_early_or_very_late_proves_nothing(api, watch, follower, duration):
    await api.end(after=duration)
    assert watch.presence("old", NOW) is Presence.UNKNOWN


async def test_next_request_continues_from_the_last_bookmark(api, follower):
    await api.event("BOOKMARK", resourceVersion="77")
    await api.end()
    assert [query["resourceVersion"] for query in api.watch_queries] == ["2", "77"]


async def test_pod_recreated_under_the_same_name_is_another_object(api, watch, follower):
    await api.event("DELETED", name="web-0", uid="old")
    await api.event("ADDED", name="web-0", uid="new")
    await api.end()
    assert (watch.presence("old", NOW), watch.presence("new", NOW)) == (Presence.ABSENT, Presence.LIVE)


async def test_terminating_object_is_deleted_a_minute_after_its_deletion_timestamp(api, watch, follower, clock):
    await api.event("MODIFIED", uid="old", deletionTimestamp="2027-01-15T08:00:30Z")  # NOW + 30 s
    await api.end()
    clock.wall += 90_000
    assert watch.presence("old", NOW) is Presence.TERMINATING
    clock.wall += 11_000
    assert watch.presence("old", NOW) is Presence.DELETED


async def test_object_newer_than_the_last_change_is_not_absent(api, watch, follower, clock):
    clock.wall += 20_000
    await api.event("BOOKMARK")
    await api.end()
    assert watch.presence("new", NOW + 10) is Presence.UNKNOWN
    await api.event("DELETED", uid="new")
    assert watch.presence("new", NOW + 10) is Presence.ABSENT


async def test_watch_that_ends_on_time_but_misses_a_new_object_fails(api, watch, follower, clock):
    clock.wall += 60_000
    for _ in range(3):
        await api.end()
        assert watch.presence("new", NOW + 50) is Presence.UNKNOWN
    assert follower.done()
    with pytest.raises(ApiUnavailable, match="lagging"):
        await follower


async def test_watch_continues_if_a_new_object_arrives_shortly_after_its_token(api, watch, follower, clock):
    clock.wall += 60_000
    await api.end()
    assert watch.presence("new", NOW + 50) is Presence.UNKNOWN
    await api.end(after=WATCH_SECONDS - 0.05)
    await api.event("ADDED", uid="new")
    await api.end(after=3 * WATCH_SECONDS)
    assert not follower.done()


async def test_watch_continues_if_clock_skew_explains_a_missing_object(api, watch, follower):
    for _ in range(4):
        await api.end()
        assert watch.presence("deleted", NOW + 9) is Presence.UNKNOWN
    assert not follower.done()


async def test_response_that_ends_within_an_event_fails_the_watch(api, follower):
    await api.send(b'{"type": "DELETED", "obj')
    await api.end()
    with pytest.raises(ApiUnavailable, match="within an event"):
        await follower


async def test_list_reads_every_page(api, watch):
    for number in range(1201):
        api.store.add("shop", f"web-{number}", f"uid-{number}")
    await watch.list(2000)
    assert len(watch) == 1201
