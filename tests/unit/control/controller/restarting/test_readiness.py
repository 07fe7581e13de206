"""What safe-control does about outdated pods that are not Ready."""

import pytest

from .canary_restarts import Workload, put, server, start_control

__all__ = ["put", "server", "start_control"]  # fixtures

pytestmark = pytest.mark.slow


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


def advice(api):
    events = api.cluster.list("", "events", "shop")
    return [event["message"].rpartition(": ")[2] for event in events if "delete" in event["message"]]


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
    api, server, start_control, put, kind, spec, ready, is_stuck
):
    web, control = Workload(api, server, kind, **spec), start_control()
    web.create_pod(0, 1, ready)
    web.set_status(available=1)
    put("dHdv")
    for number in range(2):
        web.report(number, 2, started=1)
    control.reconcile()
    web.set_status(available=1)
    control.reconcile()
    assert advice(api) == ["kubectl -n shop delete pod web-0"] * is_stuck
    assert web.pods() == ["web-0", "web-1"] and not api.cluster.denied
