"""Periodic tasks wake up together."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.node.base.ticks import EARLY_SECONDS, until_tick


@given(st.floats(0, 1e7), st.sampled_from([0.25, 0.5, 1.0]))
def test_sleep_ends_on_a_multiple_of_the_interval_and_is_not_longer(now, interval):
    delay = until_tick(now, interval)
    ticks = (now + delay) / interval
    assert 0 < delay <= interval + EARLY_SECONDS and ticks == pytest.approx(round(ticks), abs=1e-6)


def test_timer_that_fires_a_millisecond_early_does_not_run_twice():
    assert until_tick(9.999, 0.25) == pytest.approx(0.251)
