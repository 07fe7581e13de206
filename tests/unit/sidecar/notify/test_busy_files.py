"""Health checks get results while the files keep changing."""

import pytest

from raftsafe.sidecar.notify.schedule import FollowUp
from raftsafe.sidecar.settings.notify_rule import NotifyRule, VerifyRule

URL = "http://127.0.0.1/"
TICKS_PER_SECOND = 10


@pytest.mark.parametrize("debounce", [None, 0, 0.5])
@pytest.mark.parametrize("delay", [0, 1, 5])
@pytest.mark.parametrize("attempt_ticks", [1, 15])
def test_changes_are_confirmed_soon_but_never_before_their_check(debounce, delay, attempt_ticks):
    notify = None if debounce is None else NotifyRule("http", "POST", URL, debounce=debounce)
    verify = VerifyRule("http", "GET", URL, delay=delay, within=10)
    follow_up, rule, began, checked = FollowUp(notify, verify), None, 0, 0
    breaks_at = 600
    for tick in range(1, 2 * breaks_at):
        now = tick / TICKS_PER_SECOND
        if tick % 4 == 0:
            follow_up.on_files_written(now, 0, index=tick, changed=True, notify=notify is not None)
        if rule and tick == began + attempt_ticks:
            follow_up.end(now, "the answer was 503" if rule is verify and tick > breaks_at else "")
            checked, rule = began - delay * TICKS_PER_SECOND if rule is verify else checked, None
        if follow_up.due is not None and follow_up.due <= now:
            rule, began = follow_up.begin(), tick
        assert follow_up.confirmed_index <= checked
        if tick <= breaks_at:
            assert tick - follow_up.confirmed_index < 30 * TICKS_PER_SECOND and not follow_up.health_error
    assert follow_up.health_error == "the answer was 503"
