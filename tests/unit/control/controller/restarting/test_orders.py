"""The restarts that the plan of a canary orders, with a real admin API and the installation's RBAC."""

import pytest

from raftsafe.control.controller.restarting.orders import RECHECK_SECONDS
from raftsafe.control.controller.restarting.restarts import Restarts
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.canaries import Step

from .....fakes.cluster import Refusal
from .....fakes.manual_clock import ManualClock
from ..leader import entry, started
from .canary_restarts import KINDS, SECRET, Workload, put, server, start_control

__all__ = ["put", "server", "start_control"]  # fixtures

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def canary(put):
    put("dHdv", canary=True)


@pytest.mark.parametrize("kind", KINDS)
def test_order_restarts_a_workload_once_although_safe_control_is_replaced(
    api, server, store, leader, start_control, kind
):
    web, queued = Workload(api, server, kind), Workload(api, server, name="other")
    leader.plan(web.order(), entry(queued.full_name, step=Step.QUEUED))
    start_control().follow_plans(store.canaries())
    first = web.restarted
    start_control().follow_plans(store.canaries())
    leader.release(started(workload=web.full_name))
    web.create_pod(1, 2)
    start_control().reconcile()
    leader.settle()
    web.report(0, 2, started=1)
    start_control().reconcile()
    assert first is not None and web.restarted == first
    assert queued.restarted is None and api.cluster.denied == []


@pytest.mark.parametrize("mode", ["native", "no such mode"])
def test_workload_is_not_restarted_if_its_next_pod_would_be_denied(api, server, store, leader, start_control, mode):
    annotations = {"raftsafe.io/inject": "true", "raftsafe.io/notify": "restart", "raftsafe.io/mode": mode}
    template = {"metadata": {"annotations": annotations}, "spec": {"containers": [{"name": "web", "image": "web"}]}}
    web = Workload(api, server, "StatefulSet", template=template)
    leader.plan(web.order())
    start_control().follow_plans(store.canaries())
    assert (web.restarted is not None) == (mode == "native")


def test_release_since_the_order_counts_as_the_restart(api, server, store, leader, start_control):
    web = Workload(api, server)
    leader.plan(web.order())
    web.release()
    start_control().follow_plans(store.canaries())
    assert web.restarted is None


def test_two_canaries_with_the_same_order_cause_one_restart(api, server, store, leader, start_control, put):
    web = Workload(api, server)
    order, before = web.order(), web.generation
    for value in ("b25l", "dHdv"):
        put(value, name="shop/key", canary=True)
    for name in (SECRET, "shop/key"):
        leader.plan(order, name=name)
    start_control().follow_plans(store.canaries())
    assert web.generation == before + 1


def test_orders_wait_for_no_pause_and_differ_within_a_second(api, server, store, leader, start_control):
    start_control()  # for the permissions
    web, moments = Workload(api, server), set()
    control = Restarts(Api(in_cluster(*api.found)), store, {"shop"})
    for _ in range(5):
        leader.plan(web.order())
        control.follow_plans(store.canaries())
        moments.add(web.restarted)
    assert len(moments - {None}) == 5


def test_order_lists_neither_pods_nor_sidecars(api, server, store, leader, start_control, monkeypatch):
    web = Workload(api, server)
    leader.plan(web.order())
    canaries = store.canaries()
    server.stop()
    monkeypatch.delattr(Api, "items")
    start_control().follow_plans(canaries)
    assert web.restarted is not None


def test_order_that_meets_a_new_status_is_repeated_at_once(api, server, store, leader, start_control, monkeypatch):
    web, control = Workload(api, server), start_control()
    leader.plan(web.order())
    get = Api.get

    def overtaken(self, path):
        found = get(self, path)
        web.set_status(available=1)
        return found

    with monkeypatch.context() as patched:
        patched.setattr(Api, "get", overtaken)
        control.follow_plans(store.canaries())
    assert web.restarted is None
    control.follow_plans(store.canaries())
    assert web.restarted is not None


@pytest.mark.parametrize(("asker", "is_restarted"), [("template", True), ("pod", True), ("nobody", False)])
def test_only_a_workload_that_asks_for_restarts_is_restarted(
    api, server, store, leader, start_control, asker, is_restarted
):
    web = Workload(api, server)
    Workload(api, server, name="web-neighbor")
    silent = {"metadata": {"annotations": {"raftsafe.io/notify": "none"}}}
    if asker != "template":
        api.cluster.patch(web.key, {"spec": {"template": silent}})
    if asker != "pod":
        for name in ("web-0", "web-1"):
            api.cluster.patch(("", "pods", "shop", name), silent)
    leader.plan(web.order())
    start_control().follow_plans(store.canaries())
    assert bool(web.restarted) == is_restarted


def test_orders_for_other_namespaces_kinds_and_missing_workloads_are_ignored(api, server, store, leader, start_control):
    unserved, web = Workload(api, server, namespace="lab"), Workload(api, server)
    names = "shop/Deployment/gone", "shop/ServiceAccount/web", "shop/Deployment/../web"
    leader.plan(unserved.order(), *(entry(name, restart_generation=web.generation) for name in names))
    start_control().follow_plans(store.canaries())
    assert (unserved.restarted, web.restarted, api.cluster.denied) == (None, None, [])


@pytest.mark.parametrize("status", [403, 500])
def test_refused_order_gets_an_event_blocks_no_other_and_is_repeated(
    api, server, store, leader, start_control, monkeypatch, status
):
    refused, web = Workload(api, server, "DaemonSet", name="agent"), Workload(api, server)
    clock, patch = ManualClock(), api.cluster.patch
    control = start_control(clock)

    def guarded(key, *more):
        if key == refused.key:
            raise Refusal(status, "a policy")
        return patch(key, *more)

    leader.plan(refused.order(), web.order())
    with monkeypatch.context() as patched:
        patched.setattr(api.cluster, "patch", guarded)
        control.follow_plans(store.canaries())
    events = api.cluster.list("", "events", "shop")
    assert sorted(event["involvedObject"]["name"] for event in events) == ["agent-0", "agent-1"]
    assert all(event["message"].endswith(f"status {status}: a policy") for event in events)
    control.follow_plans(store.canaries())
    assert web.restarted is not None and refused.restarted is None
    clock.seconds += RECHECK_SECONDS
    control.follow_plans(store.canaries())
    assert refused.restarted is not None


def test_pods_that_are_left_after_a_pass_are_restarted_without_a_pause(api, server, store, leader, start_control):
    web, control = Workload(api, server), start_control()
    leader.plan(web.order())
    control.follow_plans(store.canaries())
    first = web.restarted
    web.roll_out(1)
    leader.settle()
    for number in range(2):
        web.report(number, 2, started=1)
    control.reconcile()
    assert web.restarted not in (None, first)


@pytest.mark.parametrize(("is_other_ready", "left"), [(True, ["web-0"]), (False, ["web-0", "web-1"])])
def test_order_for_one_pod_deletes_it_unless_no_other_is_ready(
    api, server, store, leader, start_control, is_other_ready, left
):
    web = Workload(api, server, strategy={"type": "Recreate"})
    web.create_pod(0, 1, ready=is_other_ready)
    uid = api.cluster.get(("", "pods", "shop", "web-1"))["metadata"]["uid"]
    leader.plan(entry(web.full_name, restart_generation=web.generation, replaced_uid=uid))
    start_control().follow_plans(store.canaries())
    assert (web.pods(), web.restarted) == (left, None)
    web.create_pod(1, 2)
    start_control().follow_plans(store.canaries())
    assert web.pods() == ["web-0", "web-1"] and api.cluster.denied == []
