"""What safe-control does about pods that are not Ready, and what keeps it from leaving a workload without one."""

import pytest

from raftsafe.node.store.canary import FirstPod

from .canary_restarts import SECRET, Workload, server, start_control

__all__ = ["server", "start_control"]  # fixtures

pytestmark = pytest.mark.slow


@pytest.fixture
def put(store, admit):
    def write(value, **more):
        secret = {"name": SECRET, "grants": ["shop/*"], "fields": {"value": value}, **more}
        store.change("POST", "/v1/apply", {"secrets": [secret]})

    write("b25l")
    return write


def order_eviction(web, admit, pod):
    uid = web.cluster.get(("", "pods", "shop", pod))["metadata"]["uid"]
    admit(1, first_pods=(FirstPod(f"shop/{web.kind}/web", "shop/web", 1, evict=pod, evict_uid=uid),))


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
@pytest.mark.parametrize("replicas", [2, 3])
def test_second_put_takes_only_the_first_pod_of_the_one_before(api, server, start_control, put, admit, kind, replicas):
    """safe-control is slow, so it finds the undo of one canary and the order of the next in the same pass."""
    web = Workload(api, server, kind)
    put("dHdv", canary=True)
    admit(1, first_pods=(FirstPod(f"shop/{kind}/web", "shop/web", 1, uid="first"),))
    put("YWJj", canary=True)
    for number in range(replicas):
        web.create_pod(number, 3)
    web.report(1, 3, started=2)
    order_eviction(web, admit, "web-0")
    start_control().reconcile()
    assert web.pods() == ["web-0", "web-2"][: replicas - 1]


@pytest.mark.parametrize("other", ["gone", "unready"])
@pytest.mark.parametrize("cause", ["first pod", "undo"])
def test_last_ready_pod_is_not_evicted_on_outdated_knowledge(
    api, server, store, start_control, put, admit, cause, other
):
    web = Workload(api, server)
    put("dHdv", canary=True)
    if cause == "undo":
        store.change("POST", f"/v1/secrets/{SECRET}/undo", {"why": "it crashes"})
        web.report(1, 3, started=2)
    else:
        order_eviction(web, admit, "web-1")
    web.create_pod(0, 3 if cause == "undo" else 1, ready=False)
    if other == "gone":
        api.cluster.delete(("", "pods", "shop", "web-0"))
    start_control().reconcile()
    assert "web-1" in web.pods()


def advice(api):
    events = api.cluster.list("", "events", "shop")
    return [event["message"].rpartition(": ")[2] for event in events if "delete" in event["message"]]


@pytest.mark.parametrize("stage", ["no canary", "vacancy", "restart"])
@pytest.mark.parametrize(
    ("kind", "spec", "ready", "is_stuck"),
    [
        ("StatefulSet", {}, False, True),
        ("StatefulSet", {}, True, False),
        ("StatefulSet", {"podManagementPolicy": "Parallel"}, False, False),
        ("Deployment", {}, False, False),
    ],
)
def test_pod_that_holds_up_its_statefulset_gets_the_command_and_stays(
    api, server, start_control, put, admit, stage, kind, spec, ready, is_stuck
):
    web, control = Workload(api, server, kind, **spec), start_control()
    web.create_pod(0, 1, ready)
    web.set_status(available=1)
    put("dHdv", canary=stage != "no canary")
    if stage == "no canary":
        for number in range(2):
            web.report(number, 2, started=1)
    elif stage == "vacancy":
        admit(1, first_pods=(FirstPod(f"shop/{kind}/web", "shop/web", 1),))
    else:
        admit(1, account="shop/web", restart_stage="first")
    control.reconcile()
    web.set_status(available=1)
    control.reconcile()
    assert advice(api) == ["kubectl -n shop delete pod web-0"] * is_stuck
    assert web.pods() == ["web-0", "web-1"] and not api.cluster.denied
