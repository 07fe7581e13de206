"""Restarts in an emergency, with a real admin API. The controller's clock stands still, so no pause ever ends."""

import pytest

from raftsafe.control.controller.restarting.pauses import MAX_ROLLBACKS

from .canary_restarts import OTHER, server, shop, start_control

__all__ = ["server", "shop", "start_control"]  # fixtures

pytestmark = pytest.mark.slow


def roll_back(shop):
    shop.write("POST", f"{OTHER}/rollback", with_grants=False)


def test_rollback_waits_for_no_pause_and_not_for_the_rollout_of_the_wrong_value(shop):
    shop.write("PUT", OTHER, fields={"value": "YWJj"})
    assert not shop.restarts()
    roll_back(shop)
    assert shop.restarts() and not shop.restarts()


@pytest.mark.parametrize("method", ["PUT", "PATCH"])
def test_write_without_its_canary_waits_for_no_pause(shop, method):
    shop.write("PATCH", OTHER, always_canary=True)
    shop.write(method, OTHER, fields={"value": "YWJj"}, no_canary=True)
    assert shop.restarts() and not shop.restarts()


def test_loop_of_writes_without_their_canary_is_slowed_down(shop):
    shop.write("PATCH", OTHER, always_canary=True)
    restarted = []
    for number in range(MAX_ROLLBACKS + 2):
        shop.write("PUT", OTHER, fields={"value": f"YWJ{number}"}, no_canary=True)
        restarted.append(shop.restarts())
        shop.start(0, 1)
    assert restarted == [True] * MAX_ROLLBACKS + [False] * 2


def test_rollback_to_the_oldest_version_skips_the_pause(shop):
    for _ in range(12):
        shop.write("PUT", OTHER, fields={"value": "dHdv"})
    shop.write("POST", f"{OTHER}/rollback", to=1)
    assert shop.restarts()


def test_loop_of_rollbacks_is_slowed_down_like_any_other_change(shop):
    restarted = []
    for _ in range(MAX_ROLLBACKS + 3):
        roll_back(shop)
        restarted.append(shop.restarts())
        shop.start(0, 1)
    assert restarted == [True] * MAX_ROLLBACKS + [False] * 3


@pytest.mark.parametrize("shop", ["StatefulSet"], indirect=True)
def test_unready_pod_with_the_wrong_value_does_not_block_a_statefulset(shop):
    shop.start(0, ready=False)
    roll_back(shop)
    assert shop.restarts()
    shop.web.set_status(available=1)
    assert not shop.restarts() and shop.web.pods() == ["web-1"]
