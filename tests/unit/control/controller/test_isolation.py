"""Which failures end a pass of safe-control, and which concern only one object."""

import threading
from types import SimpleNamespace

import pytest

from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.control.controller.isolation import Pass
from raftsafe.control.controller.loop import Watch
from raftsafe.kube.errors import ForbiddenError, ThrottledError, UnavailableError

from ....fakes.manual_clock import ManualClock


@pytest.mark.parametrize(
    "error",
    [ForbiddenError("no"), UnavailableError("500"), ClientError("bad", code="invalid", exit_code=1), KeyError()],
    ids=repr,
)
def test_a_failure_with_one_object_is_only_logged(caplog, error):
    with Pass().step("pod a/web"):
        raise error
    assert "pod a/web" in caplog.text


def test_the_message_of_an_unexpected_error_is_not_logged(caplog):
    value = "hunter2"
    with Pass().step("pod a/web"):
        raise ValueError(value)
    assert "ValueError" in caplog.text and value not in caplog.text


@pytest.mark.parametrize(
    "error", [ThrottledError("later"), ClientError("down", code="unavailable", exit_code=UNAVAILABLE)], ids=repr
)
def test_an_outage_ends_the_pass(error):
    with pytest.raises(type(error)), Pass().step("pod a/web"):
        raise error


def test_requests_that_are_slow_to_fail_end_the_pass():
    clock = ManualClock()
    this_pass = Pass(clock)

    def time_out():
        with this_pass.step("pod a/web"):
            clock.seconds += 3
            raise UnavailableError("timed out")

    time_out()
    with pytest.raises(UnavailableError):
        time_out()


def test_a_watch_continues_after_an_object_that_cannot_be_handled():
    stop, handled = threading.Event(), []

    def watch(*_, **__):
        yield from ({"type": "ADDED", "object": each} for each in ({}, {"name": "web"}))
        stop.set()

    def on_event(_, item):
        handled.append(item["name"])

    stop.wait = lambda _: stop.set()  # a watch that starts over would wait
    Watch(SimpleNamespace(watch=watch), "/api/v1/pods", on_event, stop).run()
    assert handled == ["web"]
