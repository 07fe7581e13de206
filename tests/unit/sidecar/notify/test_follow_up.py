"""Tracks the latest change that the application has been notified of, and has been healthy with."""

from hypothesis import given
from hypothesis import strategies as st

from raftsafe.sidecar.notify.schedule import FollowUp
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE, NotifyRule, VerifyRule

NOTIFY = NotifyRule("signal", "HUP", "app", debounce=1.0, retries=1)
UNLIMITED = NotifyRule("signal", "HUP", "app")
VERIFY = VerifyRule("http", "GET", "http://127.0.0.1/healthz", within=30.0, delay=1.0)


def change(made, now, index, changed=True, app_started=True):
    made.on_files_written(now, 0.0, index, changed, made.should_notify(app_started))


def run(made, answers, wanted=None):
    """Carries out what is due, with these answers; returns the time."""
    now = 0.0
    for answer in answers:
        now = made.due
        rule = made.begin()
        assert made.due is None, "one at a time"
        assert wanted is None or isinstance(rule, wanted.pop(0))
        made.end(now, answer)
    return now


def test_change_is_confirmed_at_once_without_a_rule():
    made = FollowUp(NOTIFY, None)
    change(made, 0.0, 5, app_started=False)
    made.record_check(is_running=True, problem="")
    assert (made.confirmed_index, made.health_error, made.due) == (5, "", None), (
        "an application starts with its first set"
    )
    change(made, 1.0, 6)
    assert made.confirmed_index == 5
    change(made, 1.0, 7, changed=False)
    assert made.confirmed_index == 5, "the change before it is still to be heard of"
    run(made, [""])
    assert made.confirmed_index == 7 and made.due is None
    change(made, 9.0, 8, changed=False)
    assert made.confirmed_index == 8


def test_failed_notification_is_unhealthy_until_one_succeeds():
    made = FollowUp(NOTIFY, VERIFY)
    change(made, 0.0, 5)
    run(made, ["refused"])
    assert (made.confirmed_index, made.health_error) == (0, ""), "there is a retry"
    run(made, ["refused"])
    assert (made.confirmed_index, made.health_error, made.due) == (5, "refused", None)
    change(made, 50.0, 6)
    run(made, ["", ""], [NotifyRule, VerifyRule])
    assert (made.confirmed_index, made.health_error) == (6, "")


def test_application_that_awaits_a_restart_is_not_unhealthy():
    """Otherwise a version that is tried on one pod first would always be undone."""
    made = FollowUp(NotifyRule("restart", "", "", retries=0), VERIFY)
    change(made, 0.0, 5)
    run(made, [RESTART_DUE])
    assert (made.confirmed_index, made.health_error, made.due) == (5, "", None) and made.report().notify == RESTART_DUE


def test_application_that_was_never_healthy_may_still_be_starting():
    made = FollowUp(None, VERIFY)
    change(made, 0.0, 5, app_started=False)
    run(made, ["refused"] * 7)
    assert (made.confirmed_index, made.health_error) == (0, "refused")
    run(made, [""])
    assert (made.confirmed_index, made.health_error) == (5, "")
    change(made, 200.0, 6)
    assert run(made, ["503"] * 7) == 230.0
    assert (made.confirmed_index, made.health_error) == (6, "503"), "now it counts"


def test_new_change_replaces_the_health_check_of_the_previous_one():
    made = FollowUp(NOTIFY, VERIFY)
    change(made, 0.0, 5)
    run(made, [""], [NotifyRule])
    made.begin()
    change(made, 3.0, 6)
    made.end(4.0, "")
    assert made.confirmed_index == 0, "that was said of the files before"
    run(made, ["", ""], [NotifyRule, VerifyRule])
    assert made.confirmed_index == 6


def test_repeated_or_reset_index_is_not_confirmed_before_its_notification():
    made = FollowUp(NOTIFY, None)
    change(made, 0.0, 50)
    run(made, [""])
    change(made, 9.0, 50)
    assert made.confirmed_index == 49
    run(made, [""])
    change(made, 20.0, 4)
    assert made.confirmed_index == 3, "of another store"


@given(
    st.sampled_from([(NOTIFY, None), (None, VERIFY), (NOTIFY, VERIFY), (UNLIMITED, None), (UNLIMITED, VERIFY)]),
    st.lists(st.tuples(st.sampled_from(["change", "same", "begin", "well", "bad"]), st.floats(0, 40)), max_size=40),
)
def test_any_event_sequence_settles_and_confirms_nothing_early(rules, events):
    made, now, index, last_change, heard = FollowUp(*rules), 0.0, 0, 0, True
    under_way = False
    made.record_check(is_running=True, problem="")
    for event, pause in events:
        now += pause
        if event in ("change", "same"):
            index += 1
            change(made, now, index, event == "change")
            last_change, heard = (index, False) if event == "change" else (last_change, heard)
        elif event == "begin" and made.due is not None:
            made.begin()
            under_way, heard = True, True
        elif event in ("well", "bad") and under_way:
            made.end(now, "" if event == "well" else "no")
            under_way = False
        assert made.confirmed_index <= index and (heard or made.confirmed_index < last_change)
    if under_way:
        made.end(now, "")
    for _ in range(4):
        if made.due is not None:
            made.begin()
            made.end(max(now, made.due or now), "")
    assert (made.confirmed_index, made.due) == (index, None)


def test_last_report_includes_attempts_that_are_still_failing():
    def ending(answers, healthy_before=True):
        made = FollowUp(None, VERIFY)
        change(made, 0.0, 5)
        run(made, [""] if healthy_before else [])
        change(made, 9.0, 6)
        run(made, answers)
        return made.last_report().told, made.last_report().unwell

    rejected, refused = "GET /: the answer was 503", "GET /: connection refused"
    assert ending([]) == (5, "") and ending([refused, ""]) == (6, "")
    assert ending([rejected]) == (6, rejected)
    assert ending([refused]) == (5, refused), "it may be shutting down"
    assert ending([rejected], healthy_before=False) == (0, rejected), "it may be starting"


def test_a_new_pod_confirms_nothing_until_its_application_runs():
    made = FollowUp(UNLIMITED, None)
    change(made, 0.0, 5, app_started=False)
    change(made, 1.0, 6, changed=False)
    assert not made.record_check(is_running=False, problem="")
    assert made.report().told == 0
    assert made.record_check(is_running=True, problem="")
    assert (made.report().told, made.due) == (6, None)
    made.record_check(is_running=False, problem="no process app")
    assert made.confirmed_index == 6, "an application that restarts reads the current files again"


def test_a_running_application_does_not_confirm_a_change_that_it_was_not_notified_of():
    made = FollowUp(UNLIMITED, None)
    change(made, 0.0, 5, app_started=False)
    change(made, 1.0, 6)
    made.record_check(is_running=True, problem="")
    assert made.confirmed_index == 5


def test_a_failed_notification_counts_after_three_retries_and_recovers():
    made = FollowUp(UNLIMITED, None)
    change(made, 0.0, 5)
    run(made, ["refused"] * 3)
    assert (made.confirmed_index, made.health_error) == (0, "")
    assert run(made, ["refused"]) == 4.0
    assert (made.confirmed_index, made.health_error, made.retried_error) == (5, "refused", "refused")
    run(made, ["refused", ""])
    assert (made.confirmed_index, made.health_error, made.due) == (5, "", None)
    assert (made.report().notify, made.report().notified, made.report().notify_failed) == ("", 1, 1)


def test_a_late_success_is_neither_healthy_nor_unhealthy_until_it_is_verified():
    made = FollowUp(UNLIMITED, VERIFY)
    change(made, 0.0, 5)
    run(made, ["refused"] * 4)
    change(made, 5.0, 9, changed=False)
    run(made, [""], [NotifyRule])
    assert made.confirmed_index < 5 and made.health_error == ""
    run(made, [""], [VerifyRule])
    assert (made.confirmed_index, made.health_error, made.due) == (9, "", None)


def test_a_check_causes_no_receipt_while_a_notification_fails():
    made = FollowUp(UNLIMITED, None)
    change(made, 0.0, 5)
    run(made, ["no process app"] * 4)
    assert not made.record_check(is_running=False, problem="no process app")
    run(made, [""])
    assert made.report().notify_check == ""
