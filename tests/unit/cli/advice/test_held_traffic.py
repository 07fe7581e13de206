"""A put names what sends work to a held pod, as far as the user can see it."""

import functools

import pytest

from raftsafe.model.api.answers_consumers import Consumer, Consumers

from ..in_cluster import api, safe
from ..leader import Leader, entry, held

__all__ = ["api", "safe"]  # fixtures

pytestmark = pytest.mark.slow

NAME = "shop/db"
DESPITE = "despite its hold"
LOCAL = {"internalTrafficPolicy": "Local"}
SURGE = {"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}}


async def find_consumers(in_container, record):
    web = Consumer(namespace="shop", pod="web-0", kind="DaemonSet", workload="web", checks_in_container=in_container)
    return Consumers(consumers=(web,))


def gate(name):
    return {"readinessGates": [{"conditionType": name}]}


@pytest.fixture
def warnings(safe, api, server):
    """Return a function that deploys a DaemonSet with a Service, and returns the put's warnings about its hold."""

    def put(pod=None, service=None, annotations=None, workload=None, holds=True, in_container=False):
        assert safe("put", NAME, "--for", "shop/api", stdin=b"one").code == 0
        Leader(server.node, NAME).will_plan((held if holds else entry)("shop/DaemonSet/web"))
        vars(server.node.services)["find_consumers"] = functools.partial(find_consumers, in_container)
        names = {"name": "web", "namespace": "shop"}
        owner = {"kind": "DaemonSet", "name": "web", "controller": True}
        metadata = names | {"name": "web-0", "labels": {"app": "web"}, "ownerReferences": [owner]}
        spec = {"serviceAccountName": "api", "containers": [{"name": "web"}], **(pod or {})}
        api.cluster.put("", "pods", {"metadata": metadata, "spec": spec})
        api.cluster.put("apps", "daemonsets", {"metadata": names, "spec": workload or {}})
        api.cluster.patch(("apps", "daemonsets", "shop", "web"), {"status": {"desiredNumberScheduled": 3}}, "status")
        spec = {"selector": {"app": "web"}, **(service or {})}
        api.cluster.put("", "services", {"metadata": names | {"annotations": annotations or {}}, "spec": spec})
        done = safe("put", NAME, "--canary", stdin=b"two")
        assert done.code == 0
        return [line for line in done.error.splitlines() if DESPITE in line]

    return put


@pytest.mark.parametrize(
    ("shape", "cause", "remedy"),
    [
        ({"pod": gate("cloud.google.com/load-balancer-neg-ready")}, "GKE's container-native", "container NAME"),
        ({"annotations": {"cloud.google.com/neg-status": "{}"}}, "GKE's container-native", "container NAME"),
        ({"pod": gate("application-networking.k8s.aws/pod-readiness-gate")}, "VPC Lattice", "container NAME"),
        ({"service": {"publishNotReadyAddresses": True}}, "the Service web", "remove its `publishNotReadyAddresses`"),
        ({"service": LOCAL}, "the Service web", "`maxSurge: 1`"),
        ({"service": {"selector": {"app": "other"}, "publishNotReadyAddresses": True}}, "queue", "container NAME"),
        ({"service": {"selector": None}}, "queue", "container NAME"),
        ({"pod": {"hostNetwork": True}}, "its node's port", "use a Service"),
        ({"pod": {"containers": [{"name": "web", "ports": [{"hostPort": 80}]}]}}, "its node's port", "use a Service"),
    ],
)
def test_what_ignores_the_hold_is_named_with_a_remedy(warnings, shape, cause, remedy):
    (warning,) = warnings(**shape)
    assert warning.startswith("warning: DaemonSet shop/web can fail requests")
    assert cause in warning
    assert remedy in warning


@pytest.mark.parametrize(
    "shape",
    [
        {},
        {"pod": gate("target-health.elbv2.k8s.aws/web")},
        {"annotations": {"cloud.google.com/neg": '{"ingress": true}'}},  # GKE adds it without any load balancer too
        {"service": LOCAL, "workload": SURGE},
        {"service": {"publishNotReadyAddresses": True}, "holds": False},
    ],
)
def test_what_respects_the_hold_gets_no_warning(warnings, shape):
    assert warnings(**shape) == []


def test_a_pod_that_an_init_container_holds_takes_no_work(warnings):
    assert warnings(service={"selector": None}, in_container=True) == []
