"""While a node asks for rechecks, a healthy application is checked again, and a failure counts at once."""

import pytest

from raftsafe.sidecar.notify.schedule import RECHECK_SECONDS, FollowUp
from raftsafe.sidecar.settings import notify_rule
from raftsafe.sidecar.wire import messages as m

from ...fakes.held import application, is_ready
from .session_steps import CHANCE, deliver, live, made

__all__ = ["application"]  # a fixture

VERIFY = notify_rule.parse_verify("http GET http://127.0.0.1/ within=30 delay=1")
ASKING = m.Sync(10, stale=False, full=True, rechecks=True)


def attempt(follow_up, error=""):
    """End the attempt that is due with this error. Return its time, and whether it is reported."""
    now = follow_up.due
    follow_up.begin()
    return now, follow_up.end(now, error)


def healthy(notify=""):
    follow_up = FollowUp(notify_rule.parse(notify), VERIFY)
    follow_up.on_files_written(0.0, 0.0, 5, changed=True, notify=False)
    attempt(follow_up)
    assert follow_up.due is None
    return follow_up


@pytest.mark.parametrize("notify", ["", "restart", "signal HUP app"])
def test_failure_and_its_end_are_reported_at_once(notify):
    follow_up = healthy(notify)
    follow_up.set_rechecks(2.0, True)
    assert attempt(follow_up) == (2.0, False)
    follow_up.set_rechecks(3.0, True)
    assert attempt(follow_up, "503") == (2.0 + RECHECK_SECONDS, True)
    assert (follow_up.report().told, follow_up.report().unwell) == (5, "503")
    assert attempt(follow_up) == (2.0 + 2 * RECHECK_SECONDS, True)
    assert not follow_up.report().unwell
    follow_up.set_rechecks(13.0, False)
    assert follow_up.due is None


def test_failing_application_is_still_checked_after_the_rechecks():
    follow_up = healthy()
    follow_up.set_rechecks(2.0, True)
    attempt(follow_up, "503")
    follow_up.set_rechecks(3.0, False)
    attempt(follow_up)
    assert (follow_up.report().unwell, follow_up.due) == ("", None)


def test_change_keeps_its_delay_and_its_grace():
    follow_up = healthy("signal HUP app debounce=1")
    follow_up.set_rechecks(10.0, True)
    follow_up.on_files_written(10.0, 0.0, 6, changed=True, notify=True)
    assert attempt(follow_up) == (11.0, True), "the notification"
    assert attempt(follow_up, "503") == (12.0, False)
    now, _ = attempt(follow_up)
    assert (follow_up.confirmed_index, follow_up.due) == (6, now + RECHECK_SECONDS)


@pytest.mark.parametrize(
    ("notify", "error", "is_rechecked"),
    [("restart", notify_rule.RESTART_DUE, True), ("signal HUP app retries=0", "no process", False)],
)
def test_pending_restart_allows_rechecks_and_a_failed_notification_does_not(notify, error, is_rechecked):
    follow_up = healthy(notify)
    follow_up.on_files_written(10.0, 0.0, 6, changed=True, notify=True)
    attempt(follow_up, error)
    follow_up.set_rechecks(20.0, True)
    assert (follow_up.due is not None) == is_rechecked


@pytest.mark.parametrize(
    "end",
    [
        lambda session: deliver(session, m.Sync(10, stale=False, full=False)),
        lambda session: session.on_stream_lost(2.0, CHANCE, "reset"),
    ],
    ids=["a SYNC without the flag", "the end of the stream"],
)
def test_request_ends(end):
    session = live(made())
    deliver(session, ASKING)
    assert session.rechecks
    end(session)
    assert not session.rechecks


@pytest.mark.slow
async def test_revoked_value_is_reported_by_a_pod_that_stays_ready(rig, application, wait_until):
    node = await rig.node("safe-0")
    node.trials = {}
    node.put("shop/key", 1, {"value": b"old"})
    application.status = 200
    application.listen()
    await rig.start("run", SAFE_NOTIFY="restart", **application.settings(within=3600))
    await wait_until(lambda: rig.status().get("told") == node.index)
    application.status = 401
    node.ask_for_rechecks(True)
    receipts = node.live()[0].receipts
    await wait_until(lambda: "401" in receipts()[-1].report.unwell)
    assert is_ready(rig.mount)
    assert not receipts()[-1].report.notify, "no restart is due"
    application.status = 200
    await wait_until(lambda: not receipts()[-1].report.unwell)
