"""`safe rollout status` names what keeps a workload from getting new pods."""

import time

import pytest

from raftsafe.kube.api import utc_now
from raftsafe.model.canaries import Gap, Step

from ..in_cluster import api, safe
from ..leader import Leader, entry

__all__ = ["api", "safe"]  # fixtures

pytestmark = pytest.mark.slow

NAME = "shop/db"
QUOTA = 'pods "web-x" is forbidden: exceeded quota: compute, requested: pods=1, used: pods=2, limited: pods=2'


def status(safe, server, first, *options):
    assert safe("put", NAME, stdin=b"one").code == 0
    Leader(server.node, NAME).will_plan(first)
    assert safe("put", NAME, "--canary", stdin=b"two").code == 0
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
def test_a_full_quota_is_named_once(safe, api, server, kind, creator, options):
    add_event(api, *creator)
    add_event(api, *creator)
    said = status(safe, server, entry(f"shop/{kind}/web"), *options)
    assert said.count(QUOTA) == 1
    assert f"{kind} shop/web could not create a pod" in said
    assert "kubectl describe quota -n shop" in said


@pytest.mark.parametrize(
    ("name", "at", "step"),
    [
        ("web-worker-5d8f", None, Step.WANTED),
        ("web-5d8f", "2001-01-01T00:00:00Z", Step.WANTED),
        ("web-5d8f", None, Step.WATCHED),
    ],
)
def test_an_event_that_explains_no_wait_is_left_out(safe, api, server, name, at, step):
    add_event(api, "ReplicaSet", name, at=at)
    assert QUOTA not in status(safe, server, entry("shop/Deployment/web", step=step))


def test_the_event_from_before_a_pod_became_overdue_is_named(safe, api, server):
    add_event(api, "ReplicaSet", "web-5d8f", at=time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - 280)))
    assert QUOTA in status(safe, server, entry("shop/Deployment/web", obstacle=Gap.NO_POD))
