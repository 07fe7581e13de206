import pytest

from raftsafe.node.api.stall_detector import CATCH_UP_SECONDS, HEARTBEAT_SECONDS, STALL_SECONDS, StallDetector

from ....fakes.manual_clock import ManualClock


@pytest.fixture
def never_stalled():
    """These tests need the real limit."""


def test_running_process_is_never_stalled() -> None:
    clock = ManualClock(100.0)
    stalls = StallDetector(clock)
    for _ in range(100):
        assert not stalls.recently_stalled()
        clock.seconds += HEARTBEAT_SECONDS * 2
        stalls.beat()


def test_stall_is_reported_until_shortly_after_the_next_heartbeat() -> None:
    clock = ManualClock(100.0)
    stalls = StallDetector(clock)
    stalls.beat()
    clock.seconds += STALL_SECONDS * 2
    assert stalls.recently_stalled(), "the request was read before the timer ran"
    stalls.beat()
    assert stalls.recently_stalled(), "and after it"
    clock.seconds += CATCH_UP_SECONDS
    stalls.beat()
    assert not stalls.recently_stalled()
