"""When the application is notified: bursts, failures, and changes during an attempt."""

from raftsafe.sidecar.notify.schedule import MAX_DEBOUNCES, NotificationSchedule
from raftsafe.sidecar.settings.notify_rule import NotifyRule


def made(**options):
    return NotificationSchedule(NotifyRule("signal", "HUP", "app", **options))


def attempt(schedule, now, error=""):
    schedule.begin()
    assert schedule.due is None, "one at a time"
    return schedule.end(now, error)


def test_nothing_is_due_without_a_change():
    assert made().due is None


def test_a_burst_is_notified_once_when_it_pauses():
    schedule = made(debounce=1.0)
    for now in (0.0, 0.5, 0.9):
        schedule.files_changed(now)
    assert schedule.due == 1.9
    assert attempt(schedule, 2.0) and schedule.due is None
    assert (schedule.notified, schedule.failed, schedule.error) == (1, 0, "")


def test_continuous_changes_are_still_notified():
    schedule = made(debounce=1.0)
    for step in range(100):
        schedule.files_changed(step * 0.5)
    assert schedule.due == MAX_DEBOUNCES * 1.0


def test_each_pod_has_its_own_time_within_the_spread():
    for chance, due in ((0.0, 1.0), (0.25, 16.0), (1.0, 61.0)):
        schedule = made(debounce=1.0, spread=60.0)
        schedule.files_changed(0.0, chance)
        assert schedule.due == due
    schedule.files_changed(2.0, 0.0)
    assert schedule.due == 63.0, "a burst keeps the time that its first change was given"
    attempt(schedule, 63.0, "refused")
    assert schedule.due == 63.5, "no retry waits for it again"


def test_a_change_during_an_attempt_is_notified_next():
    schedule = made(debounce=1.0)
    schedule.files_changed(0.0)
    schedule.begin()
    schedule.files_changed(1.5)
    assert schedule.due is None
    schedule.end(9.0, "")
    assert schedule.due == 2.5, "and it is due already"


def test_failures_are_retried_with_growing_pauses_and_counted_at_the_end():
    schedule = made(retries=2)
    schedule.files_changed(0.0)
    assert attempt(schedule, 1.0, "refused") and schedule.due == 1.5
    assert not attempt(schedule, 2.0, "refused"), "the same again is no news"
    assert schedule.due == 3.0
    assert attempt(schedule, 3.0, "refused") and schedule.due is None
    assert (schedule.notified, schedule.failed, schedule.error) == (0, 1, "refused")


def test_successful_retry_does_not_count_as_a_failure():
    schedule = made(retries=1)
    schedule.files_changed(0.0)
    attempt(schedule, 1.0, "refused")
    assert attempt(schedule, 2.0)
    assert (schedule.notified, schedule.failed, schedule.error) == (1, 0, "")


def test_new_change_resets_the_retries():
    schedule = made(retries=1, debounce=0.5)
    schedule.files_changed(0.0)
    attempt(schedule, 1.0, "refused")
    schedule.begin()
    schedule.files_changed(1.6)
    schedule.end(2.0, "refused")
    assert schedule.due == 2.1 and schedule.failed == 0
    attempt(schedule, 3.0, "refused")
    assert schedule.due == 3.5, "its own retry"


def test_first_failure_counts_if_retries_is_zero():
    schedule = made(retries=0)
    schedule.files_changed(0.0)
    attempt(schedule, 1.0, "refused")
    assert schedule.due is None and schedule.failed == 1


def test_without_a_limit_retries_continue_with_a_bounded_backoff_and_count_once():
    schedule, pauses, reported = made(), [], []
    schedule.files_changed(0.0)
    for number in range(2000):
        now = schedule.due
        if attempt(schedule, now, "refused"):
            reported.append(number)
        pauses.append(schedule.due - now)
    assert pauses[:6] == [0.5, 1.0, 2.0, 4.0, 8.0, 10.0] and set(pauses[6:]) == {10.0}
    assert (reported, schedule.failed) == ([0, 3], 1)
    schedule.files_changed(now)
    assert (schedule.due, schedule.has_failed, schedule.retried_error) == (now + 0.5, False, "")
