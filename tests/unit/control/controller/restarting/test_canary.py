"""Restarts for canaries, undone canaries, rotations and appliers, with a real admin API and the installation's RBAC."""

import copy
import dataclasses
import os
import time
from dataclasses import replace

import pytest

from raftsafe.node.base.clock import SystemClock
from raftsafe.node.store.canary import FirstPod
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.writes.generated.steps import next_step
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire.messages import Report

from .canary_restarts import SECRET, Workload, server, start_control

__all__ = ["server", "start_control"]  # fixtures

pytestmark = pytest.mark.slow

KINDS = ["Deployment", "StatefulSet", "DaemonSet"]


@pytest.fixture
def put(store, admit):
    def write(value, **more):
        secret = {"name": SECRET, "grants": ["shop/*"], "fields": {"value": value}, **more}
        store.change("POST", "/v1/apply", {"secrets": [secret]})

    write("b25l")
    return write


@pytest.fixture
def try_version(put, admit):
    def start(value="dHdv"):
        put(value, canary=True)
        admit(1, account="shop/web")

    return start


def undo(store, web, ready=False):
    """Pod 1 has started with version 2, which is then undone."""
    web.create_pod(1, 2, ready)
    web.set_status(available=1 + ready)
    store.change("POST", f"/v1/secrets/{SECRET}/undo", {"why": "it crashes"})
    web.report(0, 3)
    web.report(1, 3, started=2)


@pytest.mark.parametrize("kind", KINDS)
def test_canary_restarts_a_workload_once_although_safe_control_is_replaced(
    api, server, start_control, try_version, admit, kind
):
    web, bystander = Workload(api, server, kind), Workload(api, server, name="other", account="other")
    try_version()
    assert start_control().reconcile()
    first = web.restarted
    start_control().reconcile()
    web.create_pod(1, 2)
    start_control().reconcile()
    admit(4)
    web.report(0, 2, started=1)
    start_control().reconcile()
    assert first is not None and web.restarted == first
    assert bystander.restarted is None and api.cluster.denied == []


def test_workloads_are_restarted_one_at_a_time_and_the_safest_first(api, server, start_control, try_version):
    recreated = Workload(api, server, name="a", strategy={"type": "Recreate"})
    stateful = Workload(api, server, "StatefulSet", name="b")
    surging = Workload(api, server, name="c")
    try_version()
    start_control().reconcile()
    start_control().reconcile()
    assert [bool(each.restarted) for each in (surging, stateful, recreated)] == [True, False, False]
    for number in range(2):
        surging.create_pod(number, 2, ready=False)
    surging.set_status(available=0)
    start_control().reconcile()
    assert stateful.restarted is None, "the new pods are not Ready yet"
    surging.set_status(available=2)
    start_control().reconcile()
    assert stateful.restarted is not None and recreated.restarted is None
    assert api.cluster.get(recreated.key)["spec"]["strategy"] == {"type": "Recreate"}


def test_other_workloads_restart_together_once_the_store_admits_them(api, server, start_control, put, admit):
    broken, first, shared = (Workload(api, server, name=name) for name in ("a", "b", "c"))
    others = [Workload(api, server, kind, name=kind.lower(), account=kind.lower()) for kind in KINDS]
    put("dHdv", canary=True)
    admit(1, account="shop/web", restart_stage="first", skipped=(("shop/Deployment/a", "unhealthy"),))
    start_control().reconcile()
    first.roll_out(2)
    start_control().reconcile()
    moment = first.restarted
    assert moment and not any(each.restarted for each in (broken, shared, *others))
    admit(1, restart_stage="all")
    start_control().reconcile()
    moments = [each.restarted for each in (shared, *others)]
    start_control().reconcile()
    assert all(moments) and [each.restarted for each in (broken, first, shared, *others)] == [None, moment, *moments]


@pytest.mark.parametrize("is_same_pod", [True, False])
def test_undo_replaces_a_classic_pod_whose_sidecar_never_started(
    api, server, store, start_control, try_version, is_same_pod
):
    web, control = Workload(api, server), start_control()
    try_version()
    control.reconcile()
    undo(store, web)
    web.report(1, 2)
    api.cluster.patch(("", "pods", "shop", "web-1"), {"metadata": {"creationTimestamp": "2020-01-01T00:00:00Z"}})
    exited_ms = int(time.time() * 1000) if is_same_pod else 1
    web.sidecars.all[-1] = dataclasses.replace(web.sidecars.all[-1], mode="init").departed(exited_ms)
    control.reconcile()
    assert (web.restarted is None) == is_same_pod


def test_only_granted_workloads_of_other_namespaces_restart(api, server, start_control, put, admit):
    granted, other = (Workload(api, server, name=name, account=name, namespace="bank") for name in ("teller", "other"))
    put("dHdv", canary=True, grants=["shop/*", "bank/teller"])
    admit(1, account="shop/web", restart_stage="first")
    start_control().reconcile()
    assert granted.restarted is None
    admit(1, restart_stage="all")
    start_control().reconcile()
    assert granted.restarted and other.restarted is None


def test_consecutive_canaries_need_no_pause(api, server, start_control, try_version, admit):
    web, control, moments = Workload(api, server), start_control(), set()
    for version, value in enumerate(("dHdv", "YWJj", "eHl6"), 2):
        try_version(value)
        control.reconcile()
        moments.add(web.restarted)
        web.roll_out(version)
        admit(4)
    assert len(moments - {None}) == 3


def test_version_that_new_pods_do_not_get_restarts_them_only_once(api, server, start_control, try_version):
    web, control = Workload(api, server), start_control()
    try_version()
    control.reconcile()
    first = web.restarted
    web.roll_out(1)
    control.reconcile()
    assert web.restarted == first


@pytest.mark.parametrize("kind", KINDS)
def test_undo_takes_back_the_restart_and_deletes_only_a_stuck_pod(api, server, store, start_control, try_version, kind):
    web, control = Workload(api, server, kind), start_control()
    try_version()
    control.reconcile()
    undo(store, web)
    control.reconcile()
    control.reconcile()
    assert web.restarted is None, "the old pod matches the template again"
    assert web.pods() == ["web-0", "web-1"], "the workload's controller has not seen the template yet"
    web.set_status(available=1)
    control.reconcile()
    assert web.pods() == (["web-0"] if kind == "StatefulSet" else ["web-0", "web-1"])
    assert api.cluster.denied == []


def test_undo_after_safe_control_was_replaced_restarts_once_and_deletes_no_ready_pod(
    api, server, store, start_control, try_version
):
    web = Workload(api, server, "StatefulSet")
    try_version()
    start_control().reconcile()
    first = web.restarted
    undo(store, web, ready=True)
    start_control().reconcile()
    second = web.restarted
    web.set_status(available=2)
    start_control().reconcile()
    assert second not in (None, first) and web.restarted == second
    assert web.pods() == ["web-0", "web-1"]


def test_stuck_pod_is_replaced_if_a_put_supersedes_its_version(api, server, start_control, put, try_version):
    web, control = Workload(api, server, "StatefulSet"), start_control()
    try_version()
    control.reconcile()
    web.create_pod(1, 2, ready=False)
    put("YWJj")
    web.report(0, 3, started=1)
    web.report(1, 3, started=2)
    control.reconcile()
    web.set_status(available=1)
    control.reconcile()
    assert web.restarted is not None and web.pods() == ["web-0"]


def test_unready_pod_without_an_undone_version_is_not_deleted(api, server, start_control, put):
    web, control = Workload(api, server, "StatefulSet"), start_control()
    web.create_pod(1, 1, ready=False)
    put("dHdv")
    for number in range(2):
        web.report(number, 2, started=1)
    control.reconcile()
    web.set_status(available=1)
    control.reconcile()
    assert web.restarted is not None and web.pods() == ["web-0", "web-1"]


def test_installation_without_permission_to_delete_gets_an_event(api, server, store, start_control, try_version):
    api.cluster.rights = copy.deepcopy(api.cluster.rights)
    [role] = [each for each in api.cluster.rights if "rules" in each and each["metadata"]["name"] == "raftsafe-restart"]
    role["rules"] = [rule for rule in role["rules"] if rule["resources"] != ["pods"]]
    web, control = Workload(api, server, "StatefulSet"), start_control()
    try_version()
    control.reconcile()
    undo(store, web)
    control.reconcile()
    web.set_status(available=1)
    control.reconcile()
    [event] = api.cluster.list("", "events", "shop")
    assert event["involvedObject"]["name"] == "web-1" and "may not delete it" in event["message"]
    assert event["message"].endswith("safe-control may not delete pods"), "the API server's reason"


def take_rotation_step(server):
    """Commit the next step, as the leader does once every pod has the last."""
    node = server.node
    origin = {"rid": os.urandom(16), "t": int(time.time() * 1000), "actor": "node safe-0"}
    step = next_step(node.keyring, node.keyring, SystemClock(), origin, node.store.get(SECRET))
    server.call(node.raft.propose(encode(step.command, node.store.level), 1.0))


def test_steps_of_rotations_need_no_pause_but_other_changes_do(api, server, store, start_control, admit):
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
        put(value, applier="shop/applier")
        before = applier.restarted
        for number in range(2):
            applier.report(number, version, started=version - 1)
        control.reconcile()
        assert applier.restarted != before and web.restarted is None
        applier.roll_out(version)


def test_wait_for_an_applier_does_not_block_the_restart_for_another_secret(api, server, start_control, put):
    web = Workload(api, server)
    put("dHdv", applier="shop/applier")
    server.node.sidecars.all.clear()
    report = Report(notify=RESTART_DUE, started={"shop/other": 1})
    server.node.sidecars.add("web-0", {SECRET: 1, "shop/other": 2}, namespace="shop", report=report)
    start_control().reconcile()
    assert web.restarted is not None


@pytest.mark.parametrize("versions", [(1, 1), (1, 2)], ids=["no first pod", "a first pod"])
def test_a_pause_does_not_block_the_restart_for_another_secret(api, server, start_control, put, versions):
    web = Workload(api, server)
    put("dHdv", canary=True, pause=True)
    server.node.sidecars.all.clear()
    report = Report(notify=RESTART_DUE, started={"shop/other": 1})
    for number, version in enumerate(versions):
        server.node.sidecars.add(f"web-{number}", {SECRET: version, "shop/other": 2}, namespace="shop", report=report)
    start_control().reconcile()
    assert web.restarted is not None


def order_eviction(web, admit, pod="web-1"):
    uid = web.cluster.get(("", "pods", "shop", pod))["metadata"]["uid"]
    admit(1, first_pods=(FirstPod(f"shop/{web.kind}/web", "shop/web", 1, evict=pod, evict_uid=uid),))


@pytest.mark.parametrize("kind", KINDS)
def test_only_the_named_pod_is_evicted_and_not_its_successor(api, server, start_control, put, admit, kind):
    web = Workload(api, server, kind)
    put("dHdv", canary=True)
    order_eviction(web, admit)
    assert start_control().reconcile()
    assert web.pods() == ["web-0"]
    web.create_pod(1, 2)
    start_control().reconcile()
    assert (web.pods(), web.restarted, api.cluster.denied) == (["web-0", "web-1"], None, [])


@pytest.mark.parametrize("ready", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_failed_pod_that_two_canaries_have_shared_goes_without_an_eviction(
    api, server, start_control, put, admit, kind, ready
):
    web = Workload(api, server, kind)
    put("dHdv", canary=True)
    web.create_pod(1, 2, ready)
    order_eviction(web, admit)
    forbid_evictions(api)
    start_control().reconcile()
    assert ("web-1" in web.pods()) == ready
    assert "web-0" in web.pods()


def order_restart(web, put, admit):
    """The canary is paused, and the workload can spare no pod."""
    put("dHdv", canary=True, pause=True)
    admit(1, first_pods=(FirstPod(f"shop/{web.kind}/web", "shop/web", 1, evict="web-1"),))


@pytest.mark.parametrize("kind", KINDS)
def test_pause_restarts_only_the_named_workload_and_only_once(api, server, start_control, put, admit, kind):
    web, neighbor = Workload(api, server, kind), Workload(api, server, name="a")
    order_restart(web, put, admit)
    assert start_control().reconcile()
    moment = web.restarted
    start_control().reconcile()
    assert moment and web.pods() == ["a-0", "a-1", "web-0", "web-1"]
    admit(1, first_pods=(FirstPod(f"shop/{kind}/web", "shop/web", 1, uid="first"),))
    web.create_pod(1, 2)
    start_control().reconcile()
    web.create_pod(0, 1)
    web.set_status(available=2)
    start_control().reconcile()
    assert (web.restarted, neighbor.restarted, api.cluster.denied) == (moment, None, [])


@pytest.mark.parametrize("is_replaced", [False, True], ids=["the same safe-control", "another"])
@pytest.mark.parametrize("obstacle", ["one replica", "budget"])
@pytest.mark.parametrize("kind", KINDS)
def test_undo_replaces_a_ready_first_pod_that_cannot_be_evicted(
    api, server, store, start_control, put, admit, kind, obstacle, is_replaced
):
    web, control = Workload(api, server, kind), start_control()
    order_restart(web, put, admit)
    control.reconcile()
    moment, control = web.restarted, start_control() if is_replaced else control
    web.create_pod(0, 1)
    undo(store, web, ready=True)
    if obstacle == "budget":
        forbid_evictions(api)
    else:
        api.cluster.delete(("", "pods", "shop", "web-0"))
        web.set_status(available=1)
    control.reconcile()
    replacing = web.restarted
    control.reconcile()
    assert replacing != moment and web.restarted == replacing and "web-1" in web.pods()


def test_undo_waits_for_the_budget_if_the_canary_has_not_restarted_the_workload(api, server, store, start_control, put):
    web = Workload(api, server)
    put("dHdv", canary=True)
    undo(store, web, ready=True)
    forbid_evictions(api)
    start_control().reconcile()
    assert "web-1" in web.pods() and web.restarted is None


def forbid_evictions(api):
    """An unready pod that is not the workload's uses up the budget."""
    labels = {"labels": {"app.kubernetes.io/component": "web"}}
    api.cluster.patch(("", "pods", "shop", "web-1"), {"metadata": labels})
    api.cluster.put("", "pods", {"metadata": {"name": "down", "namespace": "shop", **labels}, "spec": {}})


def add_field_for_release(web, put, ready=False):
    """Pod 1 is of a release that names a field which only the version on trial has."""
    put("", fields={"value": "b25l", "extra": "dHdv"}, canary=True)
    web.create_pod(1, 1, ready)
    web.sidecars.all[-1] = replace(web.sidecars.all[-1], report=Report(render="db has no field extra", started={}))


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stage", ["first pod", "all pods"])
def test_pod_that_waits_for_a_new_field_is_replaced(api, server, start_control, put, admit, kind, stage):
    web = Workload(api, server, kind)
    add_field_for_release(web, put)
    order_eviction(web, admit) if stage == "first pod" else admit(1, account="shop/web", restart_stage="all")
    start_control().reconcile()
    assert (web.pods(), bool(web.restarted)) == (["web-0"], stage == "all pods")
    assert not api.cluster.list("", "events", "shop") and not api.cluster.denied


@pytest.mark.parametrize("ready", [True, False])
def test_undo_removes_the_first_pod_of_a_release_that_needs_the_field(api, server, store, start_control, put, ready):
    web = Workload(api, server)
    add_field_for_release(web, put)
    undo(store, web, ready)
    receipt = web.sidecars.all[-1]
    web.sidecars.all[-1] = replace(receipt, report=replace(receipt.report, render="db has no field extra"))
    start_control().reconcile()
    assert (web.pods(), web.restarted) == (["web-0"], None)


@pytest.mark.parametrize("has_other", [False, True])
def test_workload_that_is_down_for_want_of_the_field_goes_first_if_alone(
    api, server, start_control, put, admit, has_other
):
    web = Workload(api, server)
    add_field_for_release(web, put)
    other = Workload(api, server, name="other") if has_other else None
    admit(1, account="shop/web", restart_stage="first", skipped=(("shop/Deployment/web", "unhealthy"),))
    start_control().reconcile()
    assert (bool(web.restarted), bool(other and other.restarted)) == (not has_other, has_other)


def test_ready_pod_that_cannot_render_still_prevents_the_restart(api, server, start_control, put, admit):
    web = Workload(api, server)
    add_field_for_release(web, put, ready=True)
    admit(1, account="shop/web", restart_stage="all")
    start_control().reconcile()
    assert (web.pods(), web.restarted) == (["web-0", "web-1"], None)


def test_eviction_that_a_budget_forbids_is_reported_and_repeated(api, server, start_control, put, admit):
    web = Workload(api, server)
    web.create_pod(0, 1, ready=False)
    web.create_pod(2, 1)
    for name in web.pods():
        api.cluster.patch(("", "pods", "shop", name), {"metadata": {"labels": {"app.kubernetes.io/component": "web"}}})
    put("dHdv", canary=True)
    order_eviction(web, admit)
    start_control().reconcile()
    (event,) = api.cluster.list("", "events", "shop")
    assert web.pods() == ["web-0", "web-1", "web-2"] and "disruption budget" in event["message"]
    assert event["message"].endswith("status 429: the budget needs the others")
    web.create_pod(0, 1)
    api.cluster.patch(("", "pods", "shop", "web-1"), {"metadata": {"labels": {"app.kubernetes.io/component": None}}})
    start_control().reconcile()
    assert web.pods() == ["web-0", "web-2"]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("ready", [True, False])
def test_undo_removes_the_first_pod_and_leaves_its_workload_unchanged(
    api, server, store, start_control, put, kind, ready
):
    web = Workload(api, server, kind)
    put("dHdv", canary=True)
    undo(store, web, ready)
    start_control().reconcile()
    assert (web.pods(), web.restarted) == (["web-0"], None)


def test_undo_keeps_a_first_pod_while_no_other_serves(api, server, store, start_control, put):
    web = Workload(api, server)
    put("dHdv", canary=True)
    undo(store, web, ready=True)
    web.set_status(available=1)
    start_control().reconcile()
    assert (web.pods(), web.restarted) == (["web-0", "web-1"], None)


def test_undo_during_the_restart_takes_it_back_and_then_removes_the_first_pod(
    api, server, store, start_control, put, admit
):
    web, control = Workload(api, server), start_control()
    put("dHdv", canary=True)
    web.create_pod(1, 2)
    admit(1, account="shop/web", restart_stage="all")
    control.reconcile()
    assert web.restarted is not None
    web.create_pod(2, 2)
    store.change("POST", f"/v1/secrets/{SECRET}/undo", {"why": "it crashes"})
    for number, started in enumerate((None, 2, 2)):
        web.report(number, 3, started=started)
    control.reconcile()
    web.set_status(available=2)
    control.reconcile()
    assert web.restarted is None and "web-0" in web.pods() and "web-1" not in web.pods()


def test_workload_that_goes_last_is_restarted_only_when_the_store_releases_it(api, server, start_control, put, admit):
    web, cache = Workload(api, server), Workload(api, server, "StatefulSet", name="cache")
    put("dHdv", canary=True)
    admit(1, account="shop/web", restart_stage="all", last=("shop/StatefulSet/cache",))
    start_control().reconcile()
    assert web.restarted is not None and cache.restarted is None
    admit(1, restart_stage="all", last=())
    start_control().reconcile()
    assert cache.restarted is not None
