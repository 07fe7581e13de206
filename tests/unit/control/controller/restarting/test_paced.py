"""Restarts for rotations and appliers, and beside a canary, with a real admin API and the installation's RBAC."""

import os
import time

import pytest

from raftsafe.node.base.clock import SystemClock
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.writes.generated.steps import next_step
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire.messages import Report

from .canary_restarts import SECRET, Workload, put, server, start_control

__all__ = ["put", "server", "start_control"]  # fixtures

pytestmark = pytest.mark.slow


def take_rotation_step(server):
    """Commit the next step, as the leader does once every pod has the last."""
    node = server.node
    origin = {"rid": os.urandom(16), "t": int(time.time() * 1000), "actor": "node safe-0"}
    step = next_step(node.keyring, node.keyring, SystemClock(), origin, node.store.get(SECRET))
    server.call(node.raft.propose(encode(step.command, node.store.level), 1.0))


def test_steps_of_rotations_need_no_pause_but_other_changes_do(api, server, store, start_control):
    generated = {"grants": ["shop/*"], "fields": {"user": "dHdv"}, "generate": {"key": "bytes:32"}, "overlap": "1h"}
    store.change("PUT", f"/v1/secrets/{SECRET}", generated)
    web, control, moments = Workload(api, server), start_control(), []

    def follow(version):
        for number in range(2):
            web.report(number, version, started=version - 1)
        control.reconcile()
        moments.append(web.restarted)
        web.roll_out(version)

    for version in range(2, 8):
        while server.node.store.get(SECRET).version < version:  # the start of the overlap makes no version
            take_rotation_step(server)
        follow(version)
    store.change("PATCH", f"/v1/secrets/{SECRET}", {"fields": {"user": "b25l"}})
    follow(8)
    assert len(set(moments[:6]) - {None}) == 6 and moments[6] == moments[5]


def test_version_that_waits_for_its_applier_restarts_only_the_applier(api, server, start_control, put):
    web, applier = Workload(api, server), Workload(api, server, name="applier", account="applier")
    control = start_control()
    for version, value in enumerate(("dHdv", "YWJj"), 2):
        put(value, applier="shop/applier", allow_suspicious=True)
        before = applier.restarted
        for number in range(2):
            applier.report(number, version, started=version - 1)
        control.reconcile()
        assert applier.restarted != before and web.restarted is None
        applier.roll_out(version)


def test_wait_for_an_applier_does_not_block_the_restart_for_another_secret(api, server, start_control, put):
    web = Workload(api, server)
    put("dHdv", applier="shop/applier", allow_suspicious=True)
    server.node.sidecars.all.clear()
    report = Report(notify=RESTART_DUE, started={"shop/other": 1})
    server.node.sidecars.add("web-0", {SECRET: 1, "shop/other": 2}, namespace="shop", report=report)
    start_control().reconcile()
    assert web.restarted is not None


@pytest.mark.parametrize("versions", [(1, 1), (1, 2)], ids=["no first pod", "a first pod"])
@pytest.mark.parametrize("state", ["paused", "blocked", "running"])
def test_canary_that_waits_for_a_user_does_not_block_the_restart_for_another_secret(
    api, server, leader, start_control, put, versions, state
):
    web = Workload(api, server)
    put("dHdv", canary=True, pause=state == "paused")
    leader.plan(is_blocked=state == "blocked")
    server.node.sidecars.all.clear()
    report = Report(notify=RESTART_DUE, started={"shop/other": 1})
    for number, version in enumerate(versions):
        server.node.sidecars.add(f"web-{number}", {SECRET: version, "shop/other": 2}, namespace="shop", report=report)
    start_control().reconcile()
    assert (web.restarted is None) == (state == "running")
