"""Pods that started with an undone version, with a real admin API and the installation's RBAC."""

import copy
import dataclasses
import time

import pytest

from raftsafe.control.controller.restarting import recovery
from raftsafe.control.controller.restarting.plan import RESTARTED_AT
from raftsafe.model.canaries import Step

from ..leader import entry, started
from .canary_restarts import KINDS, SECRET, Workload, put, server, start_control

__all__ = ["put", "server", "start_control"]  # fixtures

pytestmark = pytest.mark.slow

BOTH = ["web-0", "web-1"]


@pytest.fixture
def tried(api, server, store, leader, start_control, put):
    """Makes a workload that the canary of version 2 has restarted."""

    def make(kind="Deployment", earlier=None):
        web = Workload(api, server, kind)
        if earlier:
            web.set_restarted(earlier)
            web.roll_out(1)
        put("dHdv", canary=True)
        leader.plan(web.order())
        start_control().follow_plans(store.canaries())
        return web

    return make


def fail(web, ready=False):
    """Pod 1 has started with version 2, and version 3 has the old value again."""
    web.create_pod(1, 2, ready)
    web.set_status(available=1 + ready)
    web.report(0, 3)
    web.report(1, 3, started=2)


def undo(store, web, ready=False):
    store.change("POST", f"/v1/secrets/{SECRET}/undo", {"why": "it crashes"})
    fail(web, ready)


@pytest.mark.parametrize("earlier", [None, "last week"])
@pytest.mark.parametrize("ready", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_undo_takes_back_the_restart_and_deletes_only_a_stuck_pod(
    api, store, start_control, tried, kind, ready, earlier
):
    web = tried(kind, earlier)
    undo(store, web, ready)
    start_control().reconcile()
    start_control().reconcile()
    assert web.restarted == earlier, "the old pod matches the template again"
    assert web.pods() == BOTH, "the workload's controller has not seen the template yet"
    web.set_status(available=1)
    start_control().reconcile()
    assert web.pods() == (["web-0"] if kind == "StatefulSet" and not ready else BOTH)
    assert (web.restarted, api.cluster.denied) == (earlier, [])


def test_restart_is_taken_back_although_a_waiting_pod_has_started_with_the_old_value(store, start_control, tried):
    web = tried()
    undo(store, web)
    for number in (2, 3):
        web.create_pod(number, 3)
    start_control().reconcile()
    assert web.restarted is None


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("cause", ["release", "no old pod"])
@pytest.mark.parametrize("ready", [False, True])
def test_otherwise_an_unready_pod_is_deleted_and_a_ready_one_causes_one_restart(
    api, server, store, start_control, put, tried, kind, cause, ready
):
    if cause == "release":
        web = Workload(api, server, kind)
        put("dHdv", canary=True)
        web.release()
    else:
        web = tried(kind)
        web.create_pod(0, 1)
    generation = web.generation
    undo(store, web, ready)
    for _ in range(2):
        start_control().reconcile()
        web.set_status(available=2)
    is_restarted = ready and kind == "Deployment"  # the restart of the others would stop both their pods
    assert (web.pods(), web.generation) == ((BOTH, generation + 1) if is_restarted else (["web-0"], generation))


def test_annotation_of_another_rejected_pod_is_not_put_back(api, server, store, start_control, put):
    web = Workload(api, server)
    put("dHdv", canary=True)
    web.create_pod(2, 2)
    web.set_restarted("for the release")
    undo(store, web, ready=True)
    web.report(2, 3, started=2)
    start_control().reconcile()
    assert web.restarted not in (None, "for the release")


def test_restart_that_a_tool_reverts_is_not_repeated_endlessly(api, server, store, start_control, put):
    web, control, restarts = Workload(api, server), start_control(), 0
    put("dHdv", canary=True)
    undo(store, web, ready=True)
    for _ in range(5):
        control.reconcile()
        restarts += web.restarted is not None
        web.set_restarted(None)
    (event,) = api.cluster.list("", "events", "shop")
    assert restarts == 2 and RESTARTED_AT in event["message"]


@pytest.mark.parametrize("is_same_pod", [True, False])
def test_undo_replaces_a_classic_pod_whose_sidecar_never_started(api, store, start_control, tried, is_same_pod):
    web = tried()
    undo(store, web)
    web.report(1, 2)
    api.cluster.patch(("", "pods", "shop", "web-1"), {"metadata": {"creationTimestamp": "2020-01-01T00:00:00Z"}})
    exited_ms = int(time.time() * 1000) if is_same_pod else 1
    web.sidecars.all[-1] = dataclasses.replace(web.sidecars.all[-1], mode="init").departed(exited_ms)
    start_control().reconcile()
    assert (web.restarted is None) == is_same_pod


def test_stuck_pod_is_replaced_if_a_put_supersedes_its_version(start_control, put, tried):
    web, control = tried("StatefulSet"), start_control()
    first = web.restarted
    web.create_pod(1, 2, ready=False)
    put("YWJj")
    web.report(0, 3, started=1)
    web.report(1, 3, started=2)
    control.reconcile()
    web.set_status(available=1)
    control.reconcile()
    assert web.restarted == first and web.pods() == ["web-0"], "the restart goes on, and brings version 3"


@pytest.mark.parametrize("ready", [True, False])
def test_pod_of_a_release_that_needs_an_undone_field_goes_only_if_unready(
    api, server, store, start_control, put, ready
):
    web = Workload(api, server)
    put("", fields={"value": "b25l", "extra": "dHdv"}, canary=True)
    undo(store, web, ready)
    receipt = web.sidecars.all[-1]
    report = dataclasses.replace(receipt.report, render="db has no field extra")
    web.sidecars.all[-1] = dataclasses.replace(receipt, report=report)
    start_control().reconcile()
    assert (web.pods(), web.restarted) == (BOTH if ready else ["web-0"], None)
    assert "db has no field extra" in api.cluster.list("", "events", "shop")[0]["message"]


def test_installation_without_permission_to_delete_gets_an_event(api, store, start_control, tried):
    api.cluster.rights = copy.deepcopy(api.cluster.rights)
    [role] = [each for each in api.cluster.rights if "rules" in each and each["metadata"]["name"] == "raftsafe-restart"]
    role["rules"] = [rule for rule in role["rules"] if rule["resources"] != ["pods"]]
    web, control = tried("StatefulSet"), start_control()
    undo(store, web)
    control.reconcile()
    web.set_status(available=1)
    control.reconcile()
    [event] = api.cluster.list("", "events", "shop")
    assert event["involvedObject"]["name"] == "web-1" and "may not delete it" in event["message"]
    assert event["message"].endswith("safe-control may not delete pods"), "the API server's reason"


# -- a second put undoes the canary, and begins the next -----------------------------------------------------------------


@pytest.mark.parametrize("ready", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_restart_for_the_next_canary_is_the_only_change(store, leader, start_control, put, tried, kind, ready):
    web, control = tried(kind), start_control()
    generation = web.generation
    put("YWJj", canary=True)
    fail(web, ready)
    control.reconcile()
    leader.plan(web.order())
    control.reconcile()
    assert (web.generation, web.pods()) == (generation, BOTH)
    control.follow_plans(store.canaries())
    web.set_status(available=1)
    control.reconcile()
    assert web.generation == generation + 1
    assert web.pods() == (["web-0"] if kind == "StatefulSet" and not ready else BOTH)


@pytest.mark.parametrize("ready", [False, True])
@pytest.mark.parametrize("state", ["queued", "blocked", "has a first pod"])
def test_rejected_pod_goes_without_taking_back_the_next_canarys_restart(
    leader, start_control, put, tried, state, ready
):
    web = tried()
    moment = web.restarted
    put("YWJj", canary=True)
    fail(web, ready)
    first = started("shop/web-2") if state == "has a first pod" else entry(step=Step.QUEUED)
    leader.plan(first, is_blocked=state == "blocked")
    start_control().reconcile()
    assert web.restarted is not None and ("web-1" in web.pods()) == ready
    assert (web.restarted != moment) == (ready and state != "queued"), "a queued workload is restarted in its turn"


@pytest.mark.parametrize("reason", ["another workload", "no plan"])
def test_next_canary_that_does_not_restart_the_workload_delays_nothing(
    leader, start_control, put, tried, monkeypatch, reason
):
    web = tried()
    put("YWJj", canary=True)
    fail(web)
    if reason == "no plan":
        monkeypatch.setattr(recovery, "PLANNING_MS", 0)
    else:
        leader.plan(entry("shop/Deployment/other"))
    start_control().reconcile()
    assert web.restarted is None
