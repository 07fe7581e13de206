"""A list catches up with a watch, and is read again whenever that could have missed a change."""

import json
from urllib.parse import parse_qsl, urlsplit

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.node.kube.kube_api import ApiUnavailable, Throttled
from raftsafe.node.kube.object_list import MAX_RELISTED_OBJECTS, ObjectList, Turns

from ....fakes.manual_clock import ManualClock

LONG = MAX_RELISTED_OBJECTS + 10
FAULTS = ["expired", "ends early", "cut in an event", "forbidden", "restored", "lagging"]


class Server:
    """Keeps pods and their events. `fault` affects its watches."""

    def __init__(self, count):
        self.clock, self.pods, self.events, self.version = ManualClock(), {}, [], 1000
        self.fault, self.objects_sent, self.watch_seconds = "", 0, []
        self.turns, self.requests = Turns(), 0
        for number in range(count):
            self.put(number)
        self.list = ObjectList(self, "/api/v1/pods", lambda pod: pod["metadata"], "", 7)

    def put(self, number, kind="MODIFIED"):
        self.version += 1
        pod = {"metadata": {"namespace": "shop", "name": f"web-{number:03}", "resourceVersion": str(self.version)}}
        self.pods[number] = pod
        if kind == "DELETED":
            del self.pods[number]
        self.events.append((self.version, {"type": kind, "object": pod}))

    def restore(self):
        """etcd goes back to a state without one pod. No event says so."""
        self.pods.pop(min(self.pods))
        self.version, self.events = self.version - 500, []

    async def request(self, method, path, most):
        self.requests += 1
        if self.fault == "list must wait":
            return 429, {"Retry-After": "8"}, b""
        query = dict(parse_qsl(urlsplit(path).query))
        start = int(query.get("continue", 0))
        end = start + int(query["limit"])
        items = [self.pods[number] for number in sorted(self.pods)][start:end]
        if query.get("fieldSelector", "").startswith("metadata.name="):
            items = []
        self.objects_sent += len(items)
        metadata = {"resourceVersion": str(self.version), "continue": str(end) if end < len(self.pods) else ""}
        return 200, {}, json.dumps({"metadata": metadata, "items": items}).encode()

    async def stream(self, path, media_type, receive, timeout):
        query = dict(parse_qsl(urlsplit(path).query))
        self.watch_seconds.append(int(query["timeoutSeconds"]))
        if self.fault == "watch must wait":
            raise Throttled("it returned 429", 8.0)
        if self.fault in ("forbidden", "throttled"):
            return 403 if self.fault == "forbidden" else 429
        events = [event for version, event in self.events if version > int(query["resourceVersion"])]
        if self.fault in ("expired", "throttled in an event"):
            events = [{"type": "ERROR", "object": {"code": 410 if self.fault == "expired" else 429}}]
        reached = self.version
        if self.fault == "lagging" or (self.fault == "lagging once" and len(self.watch_seconds) == 1):
            events, reached = events[:-1], self.version - 1
        self.objects_sent += len(events)
        if self.watch_seconds[-1] > 2 and self.fault != "cut in an event":
            events.append({"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": str(reached)}}})
        body = "".join(f"{json.dumps(event)}\n" for event in events).encode()
        receive(b"" if self.fault == "ends early" else body[:-9] if self.fault == "cut in an event" else body)
        self.clock.seconds += 0 if self.fault == "ends early" else self.watch_seconds[-1]
        return 200

    async def refresh(self):
        self.objects_sent = 0
        await self.list.refresh(self.clock, self.turns)
        assert self.list.items == [self.pods[number]["metadata"] for number in sorted(self.pods)]
        return self.objects_sent


@settings(max_examples=60)
@given(st.lists(st.tuples(st.integers(0, 2 * LONG), st.booleans(), st.sampled_from(["", "", *FAULTS])), max_size=8))
async def test_a_refresh_always_gives_the_servers_objects(steps):
    server = Server(LONG)
    server.version += 10_000
    await server.refresh()
    for number, deletes, server.fault in steps:
        server.put(number, "DELETED" if deletes else "MODIFIED")
        if server.fault == "restored":
            server.restore()
        await server.refresh()


async def test_only_the_changes_of_a_long_list_are_sent():
    server = Server(LONG)
    assert await server.refresh() == LONG
    assert await server.refresh() == 0
    server.put(3)
    assert await server.refresh() == 1


async def test_a_short_list_needs_no_watch_until_it_has_been_read_often():
    short = MAX_RELISTED_OBJECTS // 2
    server, sent = Server(short), []
    for _ in range(5):
        server.put(3)
        sent.append(await server.refresh())
    assert (sent, len(server.watch_seconds)) == ([short, short, short, 1, 1], 2)


async def test_a_bookmark_shows_that_nothing_changed_without_waiting_for_the_end_of_the_watch():
    server = Server(LONG)
    await server.refresh()
    server.version += 1
    began = server.clock.seconds
    assert (await server.refresh(), server.clock.seconds) == (0, began)


async def test_a_lagging_watch_that_ends_on_time_hides_no_new_pod():
    server = Server(LONG)
    await server.refresh()
    server.put(LONG, "ADDED")
    server.fault = "lagging"
    assert await server.refresh() == LONG + 1


async def test_a_cache_that_never_advances_is_seldom_watched():
    server = Server(LONG)
    server.fault = "lagging"
    for _ in range(10):
        server.version += 1
        await server.refresh()
    assert len(server.watch_seconds) == 2


async def test_a_cache_that_advances_gets_another_watch_instead_of_a_list():
    server = Server(LONG)
    await server.refresh()
    server.put(3)
    server.put(4)
    server.fault = "lagging once"
    assert await server.refresh() == 2


@pytest.mark.parametrize("fault", ["throttled", "throttled in an event"])
async def test_a_throttled_watch_causes_no_list(fault):
    server = Server(LONG)
    await server.refresh()
    server.put(3)
    server.fault = fault
    with pytest.raises(ApiUnavailable):
        await server.refresh()
    server.fault = ""
    assert await server.refresh() == 1


@pytest.mark.parametrize("fault", ["list must wait", "watch must wait"])
async def test_nothing_is_requested_until_retry_after_has_passed(fault):
    server = Server(LONG)
    await server.refresh()
    server.put(3)
    server.fault = fault
    with pytest.raises(ApiUnavailable):
        await server.refresh()
    server.fault, server.requests = "", 0
    server.clock.seconds += 7
    with pytest.raises(ApiUnavailable, match="429"):
        await server.refresh()
    assert server.requests == 0
    server.clock.seconds += 1
    assert await server.refresh() == 1
