"""A value from a lost store stays in a pod until the new store withdraws it, even if the pod misses that change."""

import pytest

from raftsafe.node.store import commands as c
from raftsafe.node.store.rotation import Rotation
from raftsafe.sidecar.wire import names

from .histories import GRANTS, HISTORY, KEY, OBSTACLES, PODS, History

PROVISIONAL = {"generate": {"password": "hex:16"}, "rotation": Rotation(1, provisional=True)}
WAITS = {"applier": {"obstacle": "applier"}, "no key": {"obstacle": "no key"}}
"""Writes after which a pod keeps its value, whether the store is recreated or restored."""
WRITES = {each: {"obstacle": each} for each in OBSTACLES} | {"provisional": PROVISIONAL, "no grants": {"grants": None}}

either_store = pytest.mark.parametrize("is_restored", [False, True], ids=["recreated", "restored"])


@pytest.fixture(params=PODS)
async def history(request, tmp_path):
    """The pod has a higher version number than the next store will reach."""
    history = History(tmp_path, *PODS[request.param])
    for _ in range(2 * HISTORY):
        history.put(extra=KEY)
    assert b"<token>" in history.check()
    return history


@either_store
@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize(("command", "writes"), [(c.Purge, 1), (c.Delete, 1), (c.Delete, HISTORY + 2)])
async def test_a_missed_withdrawal_arrives(history, is_restored, command, writes, write):
    history.lose_store(is_restored)
    history.put(grants=None)
    history.withdraw(command)
    for _ in range(writes):
        history.put(extra=KEY, **WRITES[write])
    history.check()
    assert history.put() in history.check()


@pytest.mark.parametrize("write", ["no key", "not writable", "provisional", "no grants"])
async def test_a_missed_removal_of_a_key_arrives(history, write):
    history.lose_store(is_restored=False)
    for extra in ({}, KEY, {}, {"token": b"<another>"}):
        history.put(extra=extra, **WRITES[write])
    assert b"<token>" not in history.check()


@pytest.mark.parametrize("write", [*WAITS, "no key", "provisional", "no grants"])
async def test_writes_to_a_recreated_store_withdraw_nothing(history, write):
    old = history.values[-1]
    history.lose_store(is_restored=False)
    for _ in range(HISTORY + 1):
        history.put(**WRITES[write])
        assert old in history.check()
        history.pod.stop()


@either_store
@pytest.mark.parametrize("wait", WAITS)
@pytest.mark.parametrize("command", [c.Purge, c.Delete, c.Revoke])
async def test_a_pod_that_waits_gets_a_withdrawal(history, is_restored, wait, command):
    old = history.values[-1]
    history.lose_store(is_restored)
    history.put(**WAITS[wait])
    assert old in history.check()
    history.log.version(history.log.make(command, history.name, **({"grants": GRANTS} if command is c.Revoke else {})))
    assert old not in history.check()


@either_store
@pytest.mark.parametrize("obstacle", ["not renderable", "not writable"])
async def test_a_value_that_the_lost_store_withdrew_leaves(history, is_restored, obstacle):
    history.pod.stop()
    history.withdraw(c.Purge)
    history.lose_store(is_restored)
    history.put(obstacle, KEY)
    history.check()


@either_store
async def test_the_same_value_stays_after_a_failed_write_until_it_is_withdrawn(history, is_restored):
    old = history.values[-1]
    history.lose_store(is_restored)
    history.put("not writable", KEY | {"password": old})
    assert old in history.check()
    history.pod.stop()
    history.withdraw(c.Purge)
    history.put("applier")
    history.pod.connect()
    history.check()


async def test_a_value_that_a_restore_removes_leaves_although_a_write_overtakes_that(history):
    history.pod.is_slow = True
    history.pod.write(history.pod.schedule.on_committed(0))
    history.lose_store(is_restored=True)
    history.pod.connect()
    history.check()
    history.put("not writable", KEY)
    history.check()
    history.pod.finish_writing()
    assert b"<value" not in history.check()


async def test_a_restored_store_replaces_every_value_of_a_pod_at_its_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(names, "MAX_SECRETS", 3)
    history = History(tmp_path, "shop/a", is_named=False)
    for name in ("shop/a", "shop/b", "shop/c"):
        history.name = name
        history.put()
    history.check()
    history.lose_store(is_restored=True)
    history.put()
    history.withdraw(c.Purge)
    for name in ("shop/a", "shop/b", "shop/c"):
        history.name = name
        history.put()
    assert all(value in history.check() for value in history.values[-3:])
    assert not history.pod.removals
