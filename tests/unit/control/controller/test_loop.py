"""The controller's watches do not make an overloaded API server send every object again."""

import json
import threading
from urllib.parse import parse_qsl, urlsplit

import pytest

from raftsafe.control.controller import loop

from ...kube.scripted_server import EXPIRED, response, scripted

__all__ = ["scripted"]  # fixtures

THROTTLED = response(429, b"{}", "Retry-After: 30")


def events(*pairs: tuple[str, str]) -> bytes:
    lines = (json.dumps({"type": kind, "object": {"metadata": {"resourceVersion": at}}}) for kind, at in pairs)
    return response(200, "".join(f"{line}\n" for line in lines).encode())


class Stop(threading.Event):
    """Records pauses instead of sleeping, and is set once the server has had `requests` requests."""

    def __init__(self, server, requests: int) -> None:
        super().__init__()
        self.server, self.requests, self.pauses = server, requests, []

    def is_set(self) -> bool:
        return len(self.server.targets) >= self.requests

    def wait(self, timeout=None) -> bool:
        self.pauses.append(timeout)
        return self.is_set()


@pytest.fixture
def watch(scripted):
    def run(*script: bytes) -> tuple[list[str], list[float]]:
        """Return the resourceVersion of each request, and the pauses."""
        scripted.script, stop = [*script, events()], Stop(scripted, len(script) + 1)
        loop.Watch(scripted.api, "/api/v1/pods", lambda *_: None, stop).run()
        return [dict(parse_qsl(urlsplit(each).query))["resourceVersion"] for each in scripted.targets], stop.pauses

    return run


@pytest.mark.parametrize("kind", ["BOOKMARK", "MODIFIED", "DELETED"])
def test_throttled_watch_waits_as_asked_and_resumes(watch, kind):
    versions, pauses = watch(events(("ADDED", "3"), (kind, "7"), ("ADDED", "8")), THROTTLED)
    assert versions == ["0", "8", "8"] and 30 in pauses


def test_watch_that_may_have_ended_among_the_existing_objects_starts_over(watch):
    assert watch(events(("ADDED", "9"), ("ADDED", "3")))[0] == ["0", "0"]


def test_expired_watch_starts_over(watch):
    assert watch(events(("BOOKMARK", "7")), response(200, EXPIRED))[0] == ["0", "7", "0"]


def test_watch_starts_over_after_the_resync_period(watch, monkeypatch):
    monkeypatch.setattr(loop, "WATCH_SECONDS", 0)
    assert watch(events(("BOOKMARK", "7")))[0] == ["0", "0"]


def test_only_a_resumed_watch_asks_for_bookmarks(watch, scripted):
    watch(events(("MODIFIED", "7")))
    assert ["allowWatchBookmarks" in target for target in scripted.targets] == [False, True]
