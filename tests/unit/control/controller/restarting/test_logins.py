"""Restarts of workloads whose login has ended, with a real admin API. The controller's clock stands still."""

import pytest

from .canary_restarts import OTHER, SECRET, SECRETS, server, shop, start_control

__all__ = ["server", "shop", "start_control"]  # fixtures


pytestmark = pytest.mark.slow


def test_ended_login_waits_for_no_pause_rollout_or_canary(shop):
    shop.write("PUT", OTHER, fields={"value": "YWJj"}, canary=True)
    shop.write("POST", f"{SECRET}/rotate", now=True)
    assert not shop.restarts(), "new pods would get the old login"
    shop.write("POST", f"{SECRET}/rotate", force=True)
    assert shop.restarts() and not shop.restarts()


@pytest.mark.parametrize("pods_start_meanwhile", [False, True])
def test_five_logins_in_a_row_restart_again_only_for_a_new_pod_with_an_ended_one(shop, pods_start_meanwhile):
    for name in SECRETS:
        shop.end_login(name)
        assert shop.restarts() == (pods_start_meanwhile or name == SECRET)
        if pods_start_meanwhile:
            shop.start(1)
        assert not shop.restarts()


def test_new_pods_that_report_the_ended_login_again_cause_no_loop(shop):
    shop.end_login()
    assert shop.restarts()
    shop.web.roll_out(1)
    assert not shop.restarts()


def test_change_that_keeps_the_login_waits_for_the_pause(shop):
    shop.write("PATCH", SECRET, fields={"host": "ZGI="})
    shop.write("POST", f"{SECRET}/rotate", force=True)
    assert not shop.restarts()


def test_login_is_known_to_have_ended_after_its_version_has_left_the_history(shop):
    shop.write("PUT", OTHER, fields={"value": "YWJj"}, canary=True)
    for host in ["ZGIx", "ZGIy"] * 6:
        shop.write("PATCH", SECRET, fields={"host": host})
        shop.write("POST", f"{SECRET}/rotate", force=True)
    assert shop.node.store.get(SECRET).find(shop.started["web-0"][SECRET]) is None
    assert not shop.restarts(), "the login still works"
    shop.end_login()
    assert shop.restarts() and not shop.restarts()


def test_login_that_is_not_generated_counts_as_ended_once_it_cannot_be_compared(shop):
    shop.write("PATCH", OTHER, applier="shop/applier", allow_suspicious=True)
    shop.write("PATCH", SECRET, fields={"host": "ZGI="}, canary=True)
    shop.write("POST", f"{SECRET}/rotate", force=True)
    for number in range(11):
        assert not shop.restarts(), "the login is known to work"
        shop.write("PATCH", OTHER, fields={f"note-{number}": "ZGI="}, allow_suspicious=True)
        shop.write("POST", f"{OTHER}/rotate", force=True)
    assert shop.node.store.get(OTHER).find(shop.started["web-0"][OTHER]) is None
    assert shop.restarts() and not shop.restarts()


@pytest.mark.parametrize(("period", "restarts"), [(None, True), ("30d", True), ("5m", False)])
def test_rotation_without_applier_or_overlap_skips_the_pause_unless_it_is_frequent(shop, period, restarts):
    shop.write("PUT", OTHER, generate={"token": "bytes:16"}, rotate_every=period)
    shop.web.roll_out(1)
    shop.start(0, 1)
    shop.write("PATCH", OTHER, fields={"host": "ZGI="})
    assert not shop.restarts()
    shop.write("POST", f"{OTHER}/rotate", now=True)
    shop.write("PATCH", OTHER, fields={"host": "ZGIy"})
    assert shop.restarts() == restarts
    assert not shop.restarts()


def test_ended_login_restarts_nothing_if_new_pods_could_not_start(shop):
    shop.end_login()
    shop.write("DELETE", OTHER)
    assert not shop.restarts()


@pytest.mark.parametrize("shop", ["StatefulSet"], indirect=True)
def test_unready_pod_with_an_ended_login_does_not_block_a_statefulset(shop):
    shop.start(0, ready=False)
    shop.end_login()
    assert shop.restarts()
    shop.web.set_status(available=1)
    assert not shop.restarts() and shop.web.pods() == ["web-1"]


def test_job_gets_an_event_only_when_its_login_has_ended(shop, api):
    shop.web.kind = "Job"
    shop.start(0, 1)
    shop.write("PUT", OTHER, fields={"value": "YWJj"})
    assert not shop.restarts() and not api.cluster.list("", "events", "shop")
    shop.end_login()
    assert not shop.restarts() and "delete the pod" in api.cluster.list("", "events", "shop")[0]["message"]
