"""The node takes a withdrawn value from a sidecar that forgets a removal when the next version follows it."""

import pytest

from raftsafe.node.store import commands as c
from raftsafe.sidecar.files.inventory import Inventory

from .histories import HISTORY, KEY, OBSTACLES, PODS, History


class OldInventory(Inventory):
    """As in 0.5.0, only the last change of a secret counts, and a failed write removes no field."""

    def _replaced_withdrawals(self):
        return frozenset()

    def removals(self, *_, **__):
        return super().removals()


@pytest.fixture(params=PODS)
async def history(request, tmp_path):
    history = History(tmp_path, *PODS[request.param])
    history.pod.agent, history.pod.inventory_type = "safe-sidecar/0.5.0", OldInventory
    assert history.put(extra=KEY) in history.check()
    return history


@pytest.mark.parametrize("obstacle", OBSTACLES)
@pytest.mark.parametrize("command", [c.Purge, c.Delete])
@pytest.mark.parametrize("store", ["same", "recreated", "restored"])
async def test_a_missed_withdrawal_arrives(history, store, command, obstacle):
    history.pod.stop()
    if store != "same":
        history.lose_store(store == "restored")
        history.put()
    history.withdraw(command)
    value = history.put(obstacle, KEY)
    assert (value in history.check()) == (obstacle in ("", "not renderable"))
    assert history.put() in history.check()


async def test_a_withdrawal_arrives_that_is_overtaken_during_a_slow_write(history):
    history.pod.is_slow = True
    history.put(extra=KEY)
    history.check()
    history.withdraw(c.Purge)
    history.pod.catch_up()
    value = history.put("not renderable", KEY)
    history.pod.catch_up()
    history.pod.finish_writing()
    assert value in history.check()


async def test_a_removed_key_leaves_after_a_failed_write(history):
    history.put("not writable")
    assert b"<token>" not in history.check()
    assert history.put() in history.check()


@pytest.mark.parametrize("obstacle", ["not renderable", "not writable"])
async def test_nothing_is_removed_once_the_next_version_is_written(history, obstacle):
    for _ in range(HISTORY + 2):
        value = history.put()
    assert value in history.check()
    history.put(obstacle)
    history.check()
    assert not history.pod.removals
