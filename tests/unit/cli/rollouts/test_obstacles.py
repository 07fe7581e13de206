"""`safe rollout status` names what keeps a workload from getting new pods."""

import time

import pytest

from raftsafe.kube.api import utc_now
from raftsafe.model.api.answers import CanaryWorkload

from ..in_cluster import api, safe

__all__ = ["api", "safe"]  # fixtures

pytestmark = pytest.mark.slow

NAME = "shop/db"
QUOTA = 'pods "web-x" is forbidden: exceeded quota: compute, requested: pods=1, used: pods=2, limited: pods=2'


def status(safe, server, monkeypatch, workload, reason="updating", *options):
    assert safe("put", NAME, stdin=b"one").code == 0
    assert safe("put", NAME, "--canary", stdin=b"two").code == 0
    waiting = [CanaryWorkload(workload=workload, reason=reason)]
    monkeypatch.setitem(vars(server.node.services), "canary_waits", lambda record: waiting)
    return safe("rollout", "status", NAME, *options).error


def add_event(api, kind, name, reason="FailedCreate", message=QUOTA, at=None):
    event = {
        "metadata": {"namespace": "shop", "name": f"{name}.{time.time_ns()}"},
        "reason": reason,
        "message": message,
    }
    event |= {"involvedObject": {"kind": kind, "name": name}, "lastTimestamp": at or utc_now()}
    api.cluster.put("", "events", event)


@pytest.mark.parametrize("options", [(), ("--wait", "--timeout", "1")])
@pytest.mark.parametrize(
    ("kind", "creator"), [("Deployment", ("ReplicaSet", "web-5d8f")), ("StatefulSet", ("StatefulSet", "web"))]
)
def test_a_full_quota_is_named_once(safe, api, server, monkeypatch, kind, creator, options):
    add_event(api, *creator)
    add_event(api, *creator)
    said = status(safe, server, monkeypatch, f"shop/{kind}/web", "updating", *options)
    assert said.count(QUOTA) == 1
    assert f"{kind} shop/web could not create a pod" in said
    assert "kubectl describe quota -n shop" in said


@pytest.mark.parametrize(
    ("name", "at", "reason"),
    [
        ("web-worker-5d8f", None, "updating"),
        ("web-5d8f", "2001-01-01T00:00:00Z", "updating"),
        ("web-5d8f", None, "observed"),
    ],
)
def test_an_event_that_explains_no_wait_is_left_out(safe, api, server, monkeypatch, name, at, reason):
    add_event(api, "ReplicaSet", name, at=at)
    assert QUOTA not in status(safe, server, monkeypatch, "shop/Deployment/web", reason)


def test_a_tool_that_may_revert_the_restart_is_named(safe, api, server, monkeypatch):
    add_event(api, "Deployment", "web", "RestartContested", "argocd-controller applies the annotation")
    said = status(safe, server, monkeypatch, "shop/Deployment/web", "not_restarted")
    assert "warning: Deployment shop/web: argocd-controller applies the annotation" in said
