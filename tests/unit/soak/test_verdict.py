"""Each rule of the soak run can fail."""

import pytest

from ...process.soak.verdict import TOLERANCES, failures

HOUR = 3600
PER_HOUR = {"elections": 200}


def curves(quantity="", shape=None):
    """Return flat curves of 50, except for one quantity, whose `shape` maps seconds to a value."""
    times = range(0, HOUR, 10)
    return {(each, "safe-0"): [(at, shape(at) if each == quantity else 50) for at in times] for each in TOLERANCES}


def judged(measured, elections=200, losses=()):
    return failures(measured, {"elections": elections}, PER_HOUR, losses, HOUR)


@pytest.mark.parametrize(
    "shape",
    [lambda at: min(at, HOUR / 2), lambda at: 500 if at % 100 == 0 else 50, lambda at: HOUR - at],
    ids=["warming up", "spikes", "falling"],
)
def test_a_curve_that_does_not_rise_in_the_second_half_passes(shape):
    assert judged(curves("memory, MiB", shape)) == []


@pytest.mark.parametrize(
    ("quantity", "per_hour"),
    [("memory, MiB", 9), ("descriptors", 24), ("tasks", 24), ("threads", 9), ("disk, KiB", 240)],
)
def test_a_slow_leak_fails(quantity, per_hour):
    (failure,) = judged(curves(quantity, lambda at: 50 + per_hour * at / HOUR))
    assert failure.startswith(f"safe-0: {quantity}: rose from")


def test_a_curve_that_ends_early_or_is_missing_fails():
    measured = curves()
    del measured["tasks", "safe-0"][300:], measured["threads", "safe-0"]
    assert judged(measured) == ["threads: not measured", "safe-0: tasks: too few samples in the second half"]


def test_a_loss_fails():
    assert judged(curves(), losses=["write 7 is missing"]) == ["write 7 is missing"]


def test_an_idle_run_fails():
    assert judged(curves(), elections=199) == ["only 199 elections, of at least 200"]
