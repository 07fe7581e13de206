"""A pod has passed only when each of its probes could have acted, whatever delays that.

The times at which a kubelet shows a failure are those that tests/e2e/charts/probe_times.py checks in the lab.
"""

from typing import Any

import pytest

from raftsafe.model.kube.pod import decode
from raftsafe.node.api import views
from raftsafe.node.kube import health

from .cluster import Cluster, Pod

HTTP = {"httpGet": {"port": 80}}
LIVE = {"livenessProbe": HTTP}
LATE = {
    "grace period": ({"terminationGracePeriodSeconds": 120}, LIVE, 150),
    "grace period of the probe": ({}, {"livenessProbe": HTTP | {"terminationGracePeriodSeconds": 120}}, 150),
    "preStop": ({"terminationGracePeriodSeconds": 120}, LIVE | {"lifecycle": {"preStop": {"exec": {}}}}, 152),
    "postStart": ({}, LIVE | {"lifecycle": {"postStart": {"sleep": {"seconds": 90}}}}, 150),
    "initial delay": ({}, {"livenessProbe": HTTP | {"initialDelaySeconds": 150}}, 210),
    "period": ({}, {"livenessProbe": HTTP | {"periodSeconds": 40}}, 150),
    "timeout": ({}, {"livenessProbe": HTTP | {"timeoutSeconds": 40}}, 150),
    "threshold": ({}, {"livenessProbe": HTTP | {"failureThreshold": 12}}, 150),
}
"""The fields of the pod and of its container, and when the restart shows after the container has started."""


def add(cluster: Cluster, name: str, of_pod: Any, of_container: Any, *, restart: bool, native: bool = False) -> Pod:
    pod = cluster.create(name, restart=restart)
    pod.object["spec"] |= of_pod
    if native:
        pod.add_init_container(restartPolicy="Always", **of_container)
    else:
        pod.object["spec"]["containers"][0] |= of_container
    return pod.start()


def try_in_new_pod(cluster: Cluster, *fields: Any, native: bool = False) -> Pod:
    old = add(cluster, "web-0", *fields, restart=True, native=native)
    cluster.step(1000)
    cluster.put(b"two", canary=True)
    cluster.until(lambda: cluster.record.canary.accounts)
    new = add(cluster, "web-1", *fields, restart=True, native=native)
    old.delete()
    return new


def seconds_until_end(cluster: Cluster, step: int = 1) -> float:
    began = cluster.now
    while cluster.outcome == "running":
        cluster.step(step)
    return cluster.now - began


@pytest.mark.extended
@pytest.mark.parametrize("case", LATE)
@pytest.mark.parametrize("pod_kind", ["restarted", "native sidecar", "reloading"])
def test_late_restart_undoes_the_canary(case: str, pod_kind: str) -> None:
    cluster, (*fields, shows_after) = Cluster(), LATE[case]
    if pod_kind == "reloading":
        pod = add(cluster, "web-0", *fields, restart=False)
        cluster.step(2)
        cluster.put(b"two", canary=True)
    else:
        pod = try_in_new_pod(cluster, *fields, native=pod_kind == "native sidecar")
    began = cluster.now
    cluster.run(5)
    while cluster.now < began + shows_after:
        cluster.step(min(20, began + shows_after - cluster.now))
    pod.crash()
    assert cluster.finish().startswith(f"undone: shop/{pod.name}")


@pytest.mark.extended
def test_default_probes_add_nothing_to_the_observation_of_a_new_pod() -> None:
    plain, probed = Cluster(), Cluster()
    try_in_new_pod(plain, {}, {})
    try_in_new_pod(probed, {}, LIVE | {"readinessProbe": HTTP, "startupProbe": HTTP})
    assert seconds_until_end(probed, 3) == seconds_until_end(plain, 3)
    assert (probed.outcome, probed.record.skipped) == ("passed", ())


@pytest.mark.extended
def test_initial_delay_that_has_passed_does_not_prolong_a_wave() -> None:
    cluster = Cluster()
    add(cluster, "web-0", {}, {"readinessProbe": HTTP | {"initialDelaySeconds": 600}}, restart=False)
    cluster.step(1000)
    cluster.put(b"two", canary=True)
    assert 33 <= seconds_until_end(cluster) <= 40 and (cluster.outcome, cluster.record.skipped) == ("passed", ())


@pytest.mark.extended
def test_probes_beyond_the_limit_are_recorded_as_not_proved() -> None:
    cluster = Cluster()
    try_in_new_pod(cluster, {"terminationGracePeriodSeconds": 600}, LIVE)
    cluster.run(5)
    assert [each.reason for each in cluster.drivers[cluster.leader].waiting(cluster.record)] == ["slow_probes"]
    assert 290 <= seconds_until_end(cluster, 10) <= 320 and cluster.outcome == "passed"
    assert [each.description for each in views.skipped(cluster.record)] == [
        "Deployment shop/web has probes that can act later than the canary waits"
    ]


def test_containers_that_fail_together_are_restarted_in_turn() -> None:
    def seconds(count: int) -> float:
        containers = [{"name": f"app{number}", **LIVE} for number in range(count)]
        return health.probe_times(decode({"spec": {"containers": containers}})).after_change

    assert seconds(2) - seconds(1) >= 30
