"""When each round starts, with a simulated clock."""

import pytest

from raftsafe.dev.chaos import schedule
from raftsafe.dev.chaos.plan import Kill

from ....fakes.manual_clock import ManualClock

KILLS = tuple(Kill(at, (f"safe-{number}",)) for number, at in enumerate((10.0, 20.0, 30.0)))


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> ManualClock:
    clock = ManualClock()
    monkeypatch.setattr(schedule, "time", clock)
    return clock


def struck(clock: ManualClock, duration: float, each: float) -> list[tuple[float, Kill]]:
    """Times since the beginning; `each`: seconds until those who were struck are back."""
    out = []
    for kill in schedule.scheduled(KILLS, duration):
        out.append((clock.seconds - 1000.0, kill))
        clock.seconds += each
    return out


def test_kills_are_on_time_and_the_run_has_its_duration(clock: ManualClock) -> None:
    assert struck(clock, 40.0, 3.0) == list(zip((10.0, 20.0, 30.0), KILLS, strict=True))
    assert clock.seconds == 1040.0


def test_late_kill_happens_at_once_unless_the_run_is_over(clock: ManualClock) -> None:
    assert struck(clock, 40.0, 15.0) == [(10.0, KILLS[0]), (25.0, KILLS[1])]
    assert clock.seconds == 1040.0


def test_stopping_early_does_not_wait_for_the_end(clock: ManualClock) -> None:
    for _ in schedule.scheduled(KILLS, 40.0):
        break
    assert clock.seconds == 1010.0
