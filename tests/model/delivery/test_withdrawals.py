"""A purged, deleted or revoked value leaves a pod, whatever it has missed and whatever holds the next version up.

The store, the hub, and the sidecar's inventory, schedule, renderer and files are real. The test searches the volume.
"""

import dataclasses
import errno
import random

import pytest

from raftsafe.node.store import commands as c
from raftsafe.sidecar.files import tree
from raftsafe.sidecar.settings import render_rules

from ...fakes.plans import plan_of
from .histories import GRANTS, HISTORY, KEY, OBSTACLES, PODS, History


@pytest.fixture(params=PODS)
def history(request, tmp_path):
    return History(tmp_path, *PODS[request.param])


@pytest.mark.parametrize("obstacle", OBSTACLES[1:])
async def test_a_value_stays_until_it_is_withdrawn(history, obstacle):
    for command in (c.Purge, c.Delete):
        value = history.put()
        assert value in history.check()
        history.pod.stop()
        history.withdraw(command)
        history.put(obstacle)
        history.check()
    value = history.put()
    history.check()
    for _ in range(HISTORY):
        history.put(obstacle)
    is_omitted = (history.name, obstacle) == ("other/db", "not renderable")
    assert is_omitted or value in history.check()
    history.log.version(history.log.make(c.Revoke, history.name, grants=GRANTS))
    assert b"<value" not in history.check()


@pytest.mark.parametrize("seed", range(4))
async def test_random_histories(history, seed):
    chance = random.Random(seed)
    history.put()
    history.check()
    for _ in range(30):
        if chance.random() < 0.5:
            history.pod.stop()
        for _ in range(chance.randint(1, 3)):
            if chance.random() < 0.4:
                history.withdraw(chance.choice([c.Purge, c.Delete]))
            value = history.put(obstacle := chance.choice(["", *OBSTACLES]))
        assert value in history.check() or obstacle


WAITS = {
    "applier": {"obstacle": "applier"},
    "trial": {"canary": True},
    "date": {"canary": True, "not_before_ms": 1 << 42},
}


@pytest.mark.parametrize("wait", WAITS)
async def test_a_removal_that_is_not_released_withdraws_nothing(history, wait):
    history.put(extra=KEY)
    history.check()
    history.put(**WAITS[wait])
    assert b"<token>" in history.check()
    history.put()
    assert b"<token>" not in history.check()


@pytest.mark.parametrize("later", [*WAITS, *OBSTACLES[2:]])
async def test_a_released_removal_arrives_whatever_follows_it(history, later):
    history.put(extra=KEY)
    assert b"<token>" in history.check()
    history.pod.stop()
    released = history.put()
    history.put(**WAITS.get(later, {"obstacle": later}))
    assert b"<token>" not in history.check()
    assert later not in WAITS or released in history.check()


@pytest.mark.parametrize("obstacle", ["no key", "not writable"])
async def test_a_removal_arrives_without_its_version(history, obstacle):
    value = history.put(extra=KEY | {"password.next": b"<next>"})
    history.check()
    history.put(obstacle, KEY)
    assert b"<next>" in history.check(), "other pods may use that value"
    history.put(obstacle)
    assert b"<token>" not in history.check()
    assert (value in history.check()) == (obstacle == "not writable")
    assert history.put() in history.check()


@pytest.mark.parametrize("obstacle", OBSTACLES)
@pytest.mark.parametrize("command", [c.Purge, c.Delete, None], ids=["purge", "delete", "removed key"])
async def test_a_withdrawal_arrives_after_it_has_left_the_history(history, command, obstacle):
    history.put(extra=KEY)
    assert b"<token>" in history.check()
    history.pod.stop()
    history.withdraw(command) if command else history.put()
    for _ in range(HISTORY + 2):
        history.put(obstacle, {"token": b"<another>"})
    assert b"<token>" not in history.check()
    assert history.put() in history.check()


@pytest.mark.parametrize("obstacle", OBSTACLES[2:])
@pytest.mark.parametrize("is_connected", [True, False])
async def test_a_removed_value_leaves_although_its_key_is_back(history, obstacle, is_connected):
    history.put()
    history.check()
    history.pod.is_slow = is_connected
    history.put(extra=KEY)
    history.check()
    history.put()
    history.check() if is_connected else history.pod.stop()
    history.put(obstacle, {"token": b"<another>"})
    if is_connected:
        history.check()
        history.pod.finish_writing()
    assert b"<token>" not in history.check()


async def test_a_key_that_returns_after_its_removal_was_written_withdraws_nothing(history):
    history.put(extra=KEY)
    history.check()
    history.pod.is_slow = True
    value = history.put()
    history.check()
    history.put("not writable", KEY)
    history.check()
    history.pod.finish_writing()
    assert value in history.check()


@pytest.mark.parametrize("cause", ["reconnection", "new grant"])
async def test_a_withdrawal_stands_when_the_next_version_is_sent_again(history, cause):
    pod, log = history.pod, history.log
    history.put()
    history.check()
    pod.is_slow = True
    history.withdraw(c.Purge)
    history.put("not writable")
    pod.catch_up()
    if cause == "reconnection":
        pod.stop()
        pod.connect()
    else:
        log.version(log.make(c.Revoke, history.name, grants=GRANTS))
        pod.catch_up()
        log.version(log.make(c.Grant, history.name, grants=GRANTS))
    pod.catch_up()
    pod.finish_writing()
    assert b"<value" not in history.check()


@pytest.mark.parametrize("writes", [1, HISTORY])
@pytest.mark.parametrize("is_deleted", [True, False])
async def test_a_deletion_withdraws_the_version_on_trial(tmp_path, is_deleted, writes):
    history = History(tmp_path, "shop/db", True)
    history.put()
    on_trial = history.put(canary=True)
    log = history.log
    log.version(log.make(c.Advance, "shop/db", index=log.store.get("shop/db").index, plan=plan_of("shop/web")))
    assert on_trial in history.check()
    history.pod.stop()
    if is_deleted:
        history.withdraw(c.Delete)
    for _ in range(writes):
        history.put("not writable")
    assert (on_trial in history.check()) == (not is_deleted and writes == 1)
    assert history.put() in history.check()


async def test_a_pod_far_behind_keeps_its_files_during_a_slow_write(history):
    pod, old = history.pod, history.put()
    history.check()
    pod.is_slow = True
    for _ in range(HISTORY + 2):
        new = history.put()
    history.check()
    pod.write(pod.schedule.on_timer(60))
    assert old in history.check()
    pod.finish_writing()
    assert new in history.check()


@pytest.mark.parametrize("obstacle", OBSTACLES[2:])
@pytest.mark.parametrize("command", [c.Purge, c.Delete, None], ids=["purge", "delete", "no withdrawal"])
async def test_a_quota_that_leaves_no_history(tmp_path, obstacle, command):
    history = History(tmp_path, "shop/db", True)
    log, large = history.log, {"large": b"x" * 2000}
    log.do(c.SetQuota(limits=(("shop", "bytes", 3000),), **log.common()))
    value = history.put(extra=large)
    history.check()
    if command:
        history.withdraw(command)
    history.put(obstacle, large, **({"sealed": b"\xc1" * 2000} if obstacle == "no key" else {}))
    assert not log.store.get("shop/db").history
    assert (value in history.check()) == (command is None)


@pytest.mark.parametrize("room", [100_000, 20_000, 0])
async def test_a_full_volume_loses_a_removed_key_and_reports_what_it_has(tmp_path, monkeypatch, room):
    history, write = History(tmp_path, "shop/db", True), tree.write
    pod = history.pod
    variables = render_rules.RenderRule("variables", render_rules.ENVIRON, ("shop/db",))
    pod.settings = dataclasses.replace(pod.settings, render=(*pod.settings.render, variables))
    value = history.put(extra={"token": b"<token>" * 3000})
    assert b"<token>" in history.check()

    def write_if_it_fits(path, data, *more):
        if len(data) + sum(each.lstat().st_size for each in tmp_path.rglob("*") if each.is_file()) > room:
            raise OSError(errno.ENOSPC, "No space left on device")
        write(path, data, *more)

    with monkeypatch.context() as full:
        full.setattr(tree, "write", write_if_it_fits)
        history.put(extra={"large": b"x" * 100_000})
        assert b"<token>" not in history.check()
        assert (value in history.check(), pod.inventory.held) == ((True, {"shop/db": 1}) if room else (False, {}))
    history.put(extra={"password": value})
    assert value in history.check()
    assert (pod.inventory.held, pod.writer.usage("shop").started) == ({"shop/db": 3}, {"shop/db": 1})
