"""When the sidecar pings a silent node, and when it disconnects."""

import pytest

from raftsafe.sidecar.link.health import (
    DISCONNECT_AFTER_INTERVALS,
    MIN_ANSWER_INTERVALS,
    PING_AFTER_INTERVALS,
    Heartbeat,
)


@pytest.fixture
def heartbeat():
    made = Heartbeat()
    made.start(100.0, 2.0)
    return made


def test_silent_node_is_pinged_once_and_then_disconnected(heartbeat):
    assert heartbeat.ping(101.0) == 0 and heartbeat.due == 100 + PING_AFTER_INTERVALS * 2
    assert (heartbeat.ping(102.3), heartbeat.ping(102.4)) == (1, 0)
    assert heartbeat.due == 100 + DISCONNECT_AFTER_INTERVALS * 2 and not heartbeat.should_disconnect(102.5)
    assert heartbeat.should_disconnect(102.7) and heartbeat.silent_seconds(102.7) == pytest.approx(2.7)


def test_received_bytes_restart_the_timeout(heartbeat):
    heartbeat.ping(102.3)
    heartbeat.record_activity(102.4)
    assert not heartbeat.should_disconnect(104.0) and heartbeat.ping(104.7) == 2


def test_stalled_process_pings_before_it_disconnects(heartbeat):
    assert not heartbeat.should_disconnect(200.0) and heartbeat.ping(200.0)
    assert heartbeat.due == 200 + MIN_ANSWER_INTERVALS * 2


def test_stall_after_a_ping_extends_the_deadline(heartbeat):
    """Its timer comes first, and the answer lies unread behind it."""
    heartbeat.ping(102.3)
    assert not heartbeat.should_disconnect(104.0) and heartbeat.due == 104 + MIN_ANSWER_INTERVALS * 2
    assert heartbeat.should_disconnect(104.4)
    heartbeat.record_activity(104.5)
    heartbeat.ping(107.0)
    assert not heartbeat.should_disconnect(109.0)


def test_repeated_stalls_still_disconnect_from_a_silent_node(heartbeat):
    heartbeat.ping(102.3)
    assert not heartbeat.should_disconnect(110.0) and heartbeat.should_disconnect(120.0)
