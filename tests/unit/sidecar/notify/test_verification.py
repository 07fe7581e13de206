"""When the application's health is checked, and which results count."""

from raftsafe.sidecar.notify.schedule import MAX_PAUSE_SECONDS, VerificationSchedule
from raftsafe.sidecar.settings.notify_rule import VerifyRule


def made(**options):
    return VerificationSchedule(VerifyRule("http", "GET", "http://127.0.0.1/healthz", **options))


def attempt(schedule, now, error=""):
    schedule.begin()
    return schedule.end(now, error)


def test_health_is_checked_only_after_a_change():
    schedule = made(delay=2.0)
    assert schedule.due is None and not schedule.awaits_result
    schedule.start(10.0)
    assert schedule.due == 12.0 and schedule.awaits_result and not schedule.has_been_healthy
    assert attempt(schedule, 12.0) and schedule.due is None and not schedule.awaits_result and schedule.has_been_healthy


def test_failed_check_counts_only_after_the_grace_period():
    schedule, times = made(within=30.0, delay=1.0), []
    schedule.start(0.0)
    while not attempt(schedule, schedule.due, "503"):
        times.append(schedule.due)
    assert times == [2.0, 4.0, 8.0, 16.0, 26.0, 30.0] and times[-2] - times[-3] == MAX_PAUSE_SECONDS
    assert not schedule.awaits_result and schedule.due == 35.0, "an unhealthy application is probed every few seconds"
    assert attempt(schedule, 90.0, "503") and schedule.due == 95.0
    assert attempt(schedule, 95.0) and schedule.due is None


def test_check_that_began_before_a_change_is_ignored():
    schedule = made(delay=1.0)
    schedule.start(0.0)
    schedule.begin()
    schedule.start(5.0)
    assert not schedule.end(5.5, "") and schedule.awaits_result and schedule.due == 6.0
    schedule.begin()
    schedule.drop()
    assert (
        not schedule.end(7.0, "")
        and not schedule.awaits_result
        and schedule.due is None
        and not schedule.has_been_healthy
    )
