from raftsafe.node.delivery.connection import Limits
from raftsafe.node.delivery.heartbeat import BEATS_PER_HUB_TICK
from raftsafe.node.delivery.roster import BUCKETS
from raftsafe.sidecar import session
from raftsafe.sidecar.link import health
from raftsafe.sidecar.wire import frames, messages


def test_a_greeting_ends_before_the_sidecar_gives_up():
    limits = Limits()
    assert limits.verifying + limits.behind < session.GREETING_TIMEOUT_SECONDS


def test_heartbeat_interval_is_below_the_sidecars_silence_timeout():
    assert Limits().heartbeat < health.DISCONNECT_AFTER_INTERVALS * Limits().heartbeat
    assert 10 <= Limits().heartbeat * 1000 <= 60_000  # what a WELCOME may say


def test_the_largest_message_a_sidecar_may_send_is_within_its_effort():
    assert Limits().effort > frames.MAX_FRAME // 4096 + 3


def test_delays_are_within_what_the_wire_allows():
    assert Limits().avoid_ms <= messages.MAX_DELAY_MS and Limits().retry_ms * 1.5 <= messages.MAX_DELAY_MS


def test_hub_ticks_often_enough_to_apply_a_window_within_a_second():
    """One look may just have missed the moment, one may be late: both together stay within it."""
    assert 2 * BEATS_PER_HUB_TICK * Limits().heartbeat / BUCKETS < 1.0
