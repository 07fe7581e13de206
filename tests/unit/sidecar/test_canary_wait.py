"""A new pod that a node refuses with `canary_wait` keeps asking calmly, for as long as the canary needs."""

import time

import pytest

from raftsafe.sidecar.actions import Exit, Log, Wait
from raftsafe.sidecar.link.schedule import Dial
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons

from .session_steps import CHANCE, ROUTE, made, of

WAIT = m.Refused(reasons.CANARY_WAIT, "a first pod tries shop/key", "see its rollout", retry_ms=200)
HELD_SECONDS = 2.0


def wait(session, rounds, refusal=WAIT):
    """Refuse each HELLO of a session that has started. Return the time of its last dial, and all its actions."""
    now, actions = 0.0, []
    for _ in range(rounds):
        session.on_connected(now, ROUTE, "token", None)
        now += HELD_SECONDS
        actions += session.on_timer(now, CHANCE)
        actions += session.on_message(now, CHANCE, refusal)
        pause = actions[-1].seconds
        assert 0.1 <= pause <= 0.25
        now += pause + 0.001
        actions += session.on_timer(now, CHANCE)
    return now, actions


def started(mode):
    session = made(mode=mode, deadline=10.0, max_staleness=5.0)
    session.start(0.0, CHANCE)
    return session


@pytest.mark.parametrize("retry_ms", [200, 0])
@pytest.mark.parametrize("mode", ["run", "init"])
def test_wait_has_no_back_off_no_deadline_and_one_log_line(mode, retry_ms):
    session = started(mode)
    now, actions = wait(session, 500, m.Refused(WAIT.code, WAIT.message, WAIT.hint, retry_ms))
    assert not of(Exit, actions)
    assert [dial.avoided for dial in of(Dial, actions)] == [()] * 500
    [line] = of(Log, actions)
    assert line.text == "waiting: a first pod tries shop/key (canary_wait); see its rollout"
    status = session.status(now)
    assert (status["error"], status["trouble"]) == (reasons.CANARY_WAIT, line.text)
    assert not status["complete"] and not status["too_stale"]


def test_welcome_ends_the_wait_and_begins_the_deadline_again():
    session = started("init")
    now, _ = wait(session, 20)
    session.on_connected(now, ROUTE, "token", None)
    actions = session.on_message(now, CHANCE, m.Welcome(3, "safe-1", 5, 60_000, stale=False))
    assert of(Wait, actions)[0].seconds == pytest.approx(10.0)
    assert (session.status(now)["error"], session.status(now)["trouble"]) == ("", "")


def test_store_that_fails_during_the_wait_is_reported_as_such():
    session = started("init")
    now, _ = wait(session, 20)
    session.on_dial_failed(now, CHANCE, "connection refused")
    assert (session.status(now)["error"], session.status(now)["trouble"]) == ("", "connection refused")
    assert not of(Exit, session.on_timer(now + 9, CHANCE))
    assert [end.code for end in of(Exit, session.on_timer(now + 10, CHANCE))] == [3]


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["run", "init"])
async def test_real_sidecar_has_its_files_right_after_the_release(rig, wait_until, mode):
    node = await rig.node("safe-0")
    node.put("shop/key", 2, {"value": b"new"})
    node.refusal = WAIT
    process = await rig.start(mode, SAFE_DEADLINE="1")
    await wait_until(lambda: len(node.peers) > 10)
    assert rig.status()["error"] == reasons.CANARY_WAIT
    assert process.returncode is None and not rig.holds(b"new")
    node.refusal = None
    released_at = time.monotonic()
    await wait_until(lambda: rig.status()["complete"])
    assert time.monotonic() - released_at < 1.5
    if mode == "run":
        process.terminate()
    _, log = await process.communicate()
    assert (process.returncode, log.decode().count(reasons.CANARY_WAIT)) == (0, 1)
