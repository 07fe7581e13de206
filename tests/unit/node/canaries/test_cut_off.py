"""Canaries with a running pod whose sidecar is connected to no node."""

import pytest

from raftsafe.node.canaries.cut_off import connected_pods

from .cluster import Cluster, Pod
from .shop import Shop, Workload, cut_off, wait_long

pytestmark = pytest.mark.slow


def reconnect(pod: Pod) -> None:
    pod.cluster.departed.clear()
    pod.sidecar = pod.kept_sidecar


def waiting(cluster: Cluster) -> list[tuple[str, str]]:
    return [(each.workload, each.reason) for each in cluster.drivers[cluster.leader].waiting(cluster.record)]


def with_pods(count: int) -> tuple[Cluster, list[Pod]]:
    cluster = Cluster()
    return cluster, [cluster.create(f"web-{number}", restart=False).start() for number in range(count)]


@pytest.mark.parametrize("count", [1, 3])
def test_canary_neither_passes_nor_ends_untried_until_the_pod_returns(count):
    cluster, (pod, *_) = with_pods(count)
    cut_off(pod)
    cluster.put(b"two", canary=True)
    wait_long(cluster)
    assert cluster.outcome == "running" and waiting(cluster) == [("shop/Deployment/web", "cut_off")]
    reconnect(pod)
    assert cluster.finish() == "passed" and pod.versions[-1] == 2


def test_new_leader_waits_for_a_pod_that_no_node_remembers():
    cluster, (pod, *_) = with_pods(3)
    cut_off(pod)
    cluster.departed.clear()
    cluster.put(b"two", canary=True)
    cluster.run(60)
    cluster.leader = "safe-1"
    wait_long(cluster)
    assert cluster.outcome == "running"
    cluster.listed.remove(pod)
    assert cluster.finish() == "passed"


def test_pod_with_a_dead_sidecar_holds_the_canary():
    cluster, (pod, *_) = with_pods(3)
    cut_off(pod).condition["status"] = "False"
    pod.object["status"]["initContainerStatuses"] = [{"name": "safe", "ready": False}]
    cluster.put(b"two", canary=True)
    wait_long(cluster)
    assert cluster.outcome == "running"


def first_pod_is_cut_off() -> tuple[Cluster, Pod, list[Pod]]:
    cluster, pods = with_pods(3)
    cluster.put(b"two", canary=True)
    cluster.run(4)
    [first] = [pod for pod in pods if 2 in pod.versions]
    cut_off(first)
    wait_long(cluster)
    return cluster, first, [pod for pod in pods if pod is not first]


@pytest.mark.parametrize("returns", [True, False])
def test_first_pod_that_is_cut_off_neither_blames_the_value_nor_hands_it_on(returns):
    cluster, first, others = first_pod_is_cut_off()
    assert cluster.outcome == "running" and all(pod.versions == [1] for pod in others)
    if returns:
        reconnect(first)
    else:
        cluster.listed.remove(first)
    assert cluster.finish() == "passed"


def test_crash_of_a_pod_that_is_cut_off_still_undoes_the_canary():
    cluster, first, others = first_pod_is_cut_off()
    first.crash()
    assert "exited with code 1" in cluster.finish() and all(2 not in pod.versions for pod in others)


def test_safe_control_is_not_blamed_while_a_pod_that_needs_a_restart_is_cut_off():
    cluster = Cluster()
    pods = [cluster.create(f"web-{number}").start() for number in range(3)]
    cut_off(pods[0])
    cluster.put(b"two", canary=True)
    wait_long(cluster)
    assert cluster.outcome == "running"
    reconnect(pods[0])
    cluster.run(60)
    assert cluster.outcome == "running", "safe-control gets its full time"
    assert cluster.finish().startswith("undone")


@pytest.mark.parametrize(("fails_after", "outcome", "reached"), [(40, "undone", 1), (None, "passed", 4)])
def test_workload_whose_pods_are_all_cut_off_tries_the_value_in_a_first_pod(fails_after, outcome, reached):
    shop = Shop()
    web = Workload(shop, "web")
    web.fails_after = fails_after
    for pod in web.pods:
        pod.node = "no store node"
    shop.begin()
    assert shop.finish().startswith(outcome) and len(web.with_value) == reached


@pytest.mark.parametrize("case", ["terminating", "NotReady node", "Job", "init", "Pending"])
def test_other_pods_without_a_connection_do_not_hold_it(case):
    cluster, _ = with_pods(2)
    pod = cut_off(cluster.create("other-0", kind="Job" if case == "Job" else "ReplicaSet", restart=False).start())
    if case == "terminating":
        pod.terminate()
    elif case == "NotReady node":
        pod.condition["status"] = "False"
    elif case == "init":
        del pod.object["spec"]["initContainers"][0]["restartPolicy"]
    elif case == "Pending":
        pod.object["status"]["phase"] = "Pending"
    cluster.put(b"two", canary=True)
    assert cluster.finish() == "passed"


def test_nothing_is_known_while_an_older_node_is_a_member():
    assert connected_pods([b"12345678abcdefgh", b""]) == {b"12345678", b"abcdefgh"}
    assert connected_pods([b"12345678", None]) is None
