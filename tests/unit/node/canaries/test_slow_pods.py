"""A pod is not blamed for a slow start or a slow load balancer, and has passed only when its probes could have acted.

The times at which a kubelet shows a failure are those that tests/e2e/charts/probe_times.py checks in the lab.
"""

import json
import math

import pytest

from raftsafe.model.canaries import Cause, Gap
from raftsafe.model.kube.pod import decode
from raftsafe.node.kube import health

from .apps import App
from .cluster import Cluster
from .pods import GATE, REJECTED, RIGHT, WRONG, timestamp

pytestmark = pytest.mark.slow

HTTP = {"httpGet": {"port": 80}}
LIVE = {"livenessProbe": HTTP}
LATE_PROBES = {
    "grace period": ({"terminationGracePeriodSeconds": 120}, LIVE, 150),
    "grace period of the probe": ({}, {"livenessProbe": HTTP | {"terminationGracePeriodSeconds": 120}}, 150),
    "preStop": ({"terminationGracePeriodSeconds": 120}, LIVE | {"lifecycle": {"preStop": {"exec": {}}}}, 152),
    "postStart": ({}, LIVE | {"lifecycle": {"postStart": {"sleep": {"seconds": 90}}}}, 150),
    "period": ({}, {"livenessProbe": HTTP | {"periodSeconds": 40}}, 150),
    "timeout": ({}, {"livenessProbe": HTTP | {"timeoutSeconds": 40}}, 150),
    "threshold": ({}, {"livenessProbe": HTTP | {"failureThreshold": 12}}, 150),
    "initial delay": ({}, {"livenessProbe": HTTP | {"initialDelaySeconds": 150}}, 210),
}
"""The fields of the pod and of its container, and when the restart shows after the container has started."""
REFUSED_RELOAD = "POST http://127.0.0.1:8080/reload: connection refused"


def released_with(value, **changes):
    """Return a cluster in which a workload with quick pods gets a value together with a release."""
    cluster = Cluster()
    web = cluster.add(replicas=2, check="key")
    cluster.put(value)
    web.deploy(**changes)
    return cluster, web


@pytest.mark.parametrize(
    "changes",
    [
        {"start_seconds": 45, "cold_seconds": 15},
        {"start_seconds": 45, "cold_seconds": 15, "hold": False},
        {"cold_seconds": 130, "within": 150},
        {"gate_seconds": 200},
        {"start_seconds": 200, "container": json.dumps({"startupProbe": HTTP | {"failureThreshold": 30}})},
    ],
    ids=str,
)
def test_a_right_value_passes_after_a_slow_start(changes):
    cluster, web = released_with(RIGHT, **changes)
    cluster.run(20)
    cluster.change_leader()
    cluster.api_is_up = False
    cluster.run(20)
    cluster.api_is_up = True
    assert (cluster.finish(), cluster.gaps()) == ("passed", {})
    assert web.runs_with(RIGHT)


def test_a_new_pod_may_take_as_long_as_the_old_ones():
    cluster = Cluster()
    cluster.add(replicas=1, start_seconds=150)
    cluster.put(RIGHT)
    assert cluster.finish() == "passed"


@pytest.mark.parametrize(("start_seconds", "limit"), [(0, 50), (20, 70)])
def test_a_wrong_value_is_undone_soon_after_the_warm_up(start_seconds, limit):
    cluster, _ = released_with(WRONG, start_seconds=start_seconds)
    assert cluster.finish() == "undone"
    assert cluster.verdict().detail == REJECTED
    assert cluster.seconds <= limit


def test_an_application_that_never_listens_is_undone():
    cluster, _ = released_with(RIGHT, start_seconds=math.inf)
    assert cluster.finish() == "undone"
    assert cluster.verdict().cause is Cause.NEVER_READY
    assert cluster.seconds <= 120


def test_a_readiness_gate_that_stays_closed_is_named():
    cluster, _ = released_with(RIGHT, gate_seconds=math.inf)
    assert cluster.finish() == "undone"
    assert f"its readiness gate {GATE} is closed" in cluster.why()
    assert cluster.seconds >= 300


def test_a_ready_pod_whose_sidecar_never_confirms_does_not_pass():
    cluster, web = released_with(RIGHT, hold=False)
    cluster.until(lambda: web.reached(RIGHT))
    web.reached(RIGHT)[0].report = {"told": 0}
    assert cluster.finish() == "undone"
    assert "its sidecar has not reported it healthy" in cluster.why()


@pytest.mark.parametrize("kind", [{}, {"restartPolicy": "Always"}], ids=["init container", "native sidecar"])
def test_a_container_that_hangs_before_the_application_fails_the_canary(kind):
    cluster, web = released_with(RIGHT, spec=json.dumps({"initContainers": [{"name": "proxy", **kind}]}))
    cluster.until(lambda: web.reached(RIGHT))
    hanging = {"name": "proxy", "started": False, "state": {"running": {"startedAt": timestamp(cluster.now)}}}
    unready = {"type": "Ready", "status": "False", "lastTransitionTime": timestamp(cluster.now)}
    status = {"initContainerStatuses": [hanging], "containerStatuses": [], "conditions": [unready]}
    web.reached(RIGHT)[0].status = status | {"phase": "Pending"}
    assert cluster.finish() == "undone"
    assert cluster.verdict().cause is Cause.NEVER_READY


def test_a_crash_of_a_native_sidecar_fails_the_canary():
    cluster = Cluster()
    spec = {"initContainers": [{"name": "proxy", "restartPolicy": "Always"}]}
    web = cluster.add(replicas=1, notify="http", spec=json.dumps(spec))
    proxy = {"name": "proxy", "ready": True, "state": {"running": {"startedAt": timestamp(cluster.now)}}}
    web.pods[0].status = {"initContainerStatuses": [proxy]}
    cluster.put(RIGHT)
    cluster.run(20)
    proxy["restartCount"] = 1
    assert cluster.finish() == "undone"


@pytest.mark.parametrize(("seconds", "outcome"), [(44, "passed"), (80, "undone")])
def test_a_pod_may_refuse_its_notification_only_while_it_starts(seconds, outcome):
    cluster = Cluster()
    web = App(cluster, replicas=1, notify="http", start_seconds=40)
    cluster.run(8)
    cluster.put(RIGHT)
    web.pods[0].report = {"notify": REFUSED_RELOAD, "unwell": REFUSED_RELOAD}
    cluster.run(seconds)
    web.pods[0].report = {}
    assert cluster.finish() == outcome


@pytest.mark.parametrize("case", LATE_PROBES)
@pytest.mark.parametrize("notify", ["restart", "http"])
def test_a_late_restart_by_a_probe_reaches_one_pod(notify, case):
    of_pod, of_container, seconds = LATE_PROBES[case]
    cluster = Cluster()
    web = cluster.add(replicas=2, notify=notify, spec=json.dumps(of_pod), container=json.dumps(of_container))
    cluster.put(RIGHT)
    cluster.until(lambda: web.reached(RIGHT))
    cluster.run(10)
    (first,) = web.reached(RIGHT)
    since = first.started_at if case == "initial delay" else first.loaded_at
    cluster.step(since + seconds - 1 - cluster.now)
    first.crash()
    assert cluster.finish() == "undone"
    assert web.reached(RIGHT) == [first]


@pytest.mark.parametrize(
    ("notify", "container"),
    [
        ("restart", LIVE | {"readinessProbe": HTTP, "startupProbe": HTTP}),
        ("http", {"readinessProbe": HTTP | {"initialDelaySeconds": 600}}),
    ],
    ids=["default probes", "an initial delay that has passed"],
)
def test_the_watch_is_not_prolonged_by(notify, container):
    cluster = Cluster()
    cluster.add(replicas=1, notify=notify, container=json.dumps(container))
    cluster.step(1000)
    cluster.put(RIGHT)
    assert (cluster.finish(), cluster.gaps()) == ("passed", {})
    assert cluster.seconds <= 115


def test_probes_beyond_the_limit_are_a_gap():
    cluster = Cluster()
    cluster.add(replicas=1, spec='{"terminationGracePeriodSeconds": 600}', container=json.dumps(LIVE))
    cluster.put(RIGHT)
    assert (cluster.finish(), cluster.gaps()) == ("passed", {"web": Gap.SLOW_PROBES})
    assert 300 <= cluster.seconds <= 340


def test_containers_that_fail_together_are_restarted_in_turn():
    def seconds(count):
        containers = [{"name": f"app{number}", **LIVE} for number in range(count)]
        return health.probe_times(decode({"spec": {"containers": containers}})).after_change

    assert seconds(2) - seconds(1) >= 30
