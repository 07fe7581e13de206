"""Pods that fail or disappear for another reason than the value on trial."""

import math

import pytest

from raftsafe.model.canaries import Gap

from .apps import SHAPES
from .cluster import Cluster
from .pods import OLD, RIGHT, WRONG, Pod

pytestmark = pytest.mark.slow

WAYS = pytest.mark.parametrize("notify", ["restart", "http"])


def watched(**settings):
    """Return a cluster, its workload, and the first pod while that is watched."""
    cluster = Cluster()
    web = cluster.add(**{"check": "key"} | settings)
    cluster.put(RIGHT)
    cluster.run(30)
    (first,) = web.reached(RIGHT)
    return cluster, web, first


def evict(pod):
    conditions = [{"type": "DisruptionTarget", "status": "True"}, {"type": "Ready", "status": "False"}]
    pod.status = {"conditions": conditions}
    pod.cluster.run(10)
    pod.delete()


def reboot_node(pod):
    pod.crash("Unknown")


def lose_node(pod):
    """Kubernetes evicts the pods of a NotReady node after five minutes."""
    pod.is_cut_off = True
    pod.cluster.run(40)
    pod.is_node_lost = True
    for _ in range(30):
        pod.cluster.step(10)
    pod.delete()


def force_delete(pod):
    pod.app.listed.remove(pod)


def restart_sidecar(pod):
    pod.sidecar_down_until = pod.cluster.now + 10


@WAYS
@pytest.mark.parametrize("disruption", [Pod.delete, evict, reboot_node, lose_node, force_delete, restart_sidecar])
def test_a_disruption_of_the_first_pod_undoes_nothing(disruption, notify):
    cluster, web, first = watched(notify=notify)
    disruption(first)
    assert cluster.finish() == "passed"
    cluster.until(lambda: web.runs_with(RIGHT))


@WAYS
def test_a_failure_of_pods_without_the_value_undoes_nothing(notify):
    cluster, web, first = watched(notify=notify, replicas=4)
    crashing, unready, *_ = (pod for pod in web.ready if pod is not first)
    crashing.crash()
    unready.sick_until = math.inf
    assert cluster.finish() == "passed"


def test_a_healthy_pod_is_lent_before_an_unhealthy_one():
    cluster = Cluster()
    web = cluster.add(replicas=5, notify="http", check="key")
    healthy = web.pods[2]
    for pod in web.pods[:2]:
        pod.sick_until = math.inf
    for pod in web.pods[3:]:
        pod.report = {"told": 0, "unwell": "connection refused"}
    cluster.step()
    cluster.put(RIGHT)
    cluster.run(10)
    assert web.reached(RIGHT) == [healthy]
    assert cluster.finish() == "passed"


def test_a_pod_that_has_never_passed_its_check_is_lent_last():
    cluster = Cluster()
    web = cluster.add(replicas=5, notify="http", check="key", probe="null")
    healthy = web.pods[2]
    for pod in web.pods:
        pod.report = {} if pod is healthy else {"told": 0}
    cluster.step()
    cluster.put(RIGHT)
    cluster.run(10)
    assert web.reached(RIGHT) == [healthy]


@WAYS
def test_a_first_pod_that_is_cut_off_neither_blames_the_value_nor_hands_it_on(notify):
    cluster, web, first = watched(notify=notify)
    first.is_cut_off = True
    cluster.wait_long()
    assert (cluster.outcome(), cluster.gaps()) == ("blocked", {"web": Gap.CUT_OFF})
    assert web.reached(RIGHT) == [first]
    first.is_cut_off = False
    assert cluster.finish() == "passed"
    assert web.runs_with(RIGHT)


@WAYS
def test_the_crash_of_a_first_pod_that_is_cut_off_undoes_the_value(notify):
    cluster, _, first = watched(notify=notify)
    first.is_cut_off = True
    first.crash()
    assert cluster.finish() == "undone"


def test_a_value_waits_while_the_only_reloading_pod_is_cut_off():
    cluster = Cluster()
    (pod,) = cluster.add(replicas=1, notify="http").pods
    pod.is_cut_off = True
    cluster.put(RIGHT)
    cluster.wait_long()
    assert (cluster.outcome(), cluster.gaps()) == ("blocked", {"web": Gap.CUT_OFF})
    pod.is_cut_off = False
    assert cluster.finish() == "passed"


def test_another_pod_that_is_cut_off_is_a_gap():
    cluster = Cluster()
    cluster.add(notify="http").pods[0].is_cut_off = True
    cluster.put(RIGHT)
    assert (cluster.finish(), cluster.gaps()) == ("passed", {"web": Gap.CUT_OFF})


@pytest.mark.parametrize(("value", "outcome"), [(RIGHT, "passed"), (WRONG, "undone")])
def test_a_workload_whose_old_pods_are_all_cut_off_is_restarted(value, outcome):
    cluster = Cluster()
    for pod in cluster.add(check="key").pods:
        pod.is_cut_off = True
    cluster.put(value)
    assert cluster.finish() == outcome


@pytest.mark.parametrize(("value", "outcome"), [(RIGHT, "passed"), (WRONG, "undone")])
@pytest.mark.parametrize("shape", ["rolling", "recreate", "daemon"])
def test_an_unready_workload_is_tried_like_any_other(shape, value, outcome):
    cluster = Cluster()
    web, jobs = cluster.add(check="key", **SHAPES[shape]), cluster.add("jobs", 2)
    for pod in web.pods:
        pod.sick_until = math.inf
    cluster.run(10)
    cluster.put(value)
    assert cluster.finish() == outcome
    assert jobs.runs_with(RIGHT if value == RIGHT else OLD)
    assert not jobs.reached(WRONG)


@pytest.mark.parametrize(
    "broken",
    [{"name": "broken", "check": "refused"}, {"name": "guest/broken", "check": "down", "notify": "http"}],
    ids=str,
)
def test_a_workload_that_fails_with_any_value_is_a_gap_if_another_proves_it(broken):
    cluster = Cluster()
    cluster.add(check="key")
    cluster.add(replicas=2, **broken)
    cluster.put(RIGHT)
    assert (cluster.finish(), cluster.gaps()) == ("passed", {"broken": Gap.UNHEALTHY})


@pytest.mark.parametrize("shape", ["rolling", "recreate", "daemon"])
def test_the_check_of_an_unready_workload_is_not_overruled_by_one_that_does_not_use_the_key(shape):
    cluster = Cluster()
    web, jobs = cluster.add(check="key", **SHAPES[shape]), cluster.add("jobs", 2)
    cluster.add("api", check="ok", watch=0)
    for pod in web.pods:
        pod.sick_until = math.inf
    cluster.run(10)
    cluster.put(WRONG)
    assert cluster.finish() == "undone"
    assert not jobs.reached(WRONG)


def test_a_workload_that_fails_with_any_value_undoes_nothing_while_another_is_waited_for():
    cluster = Cluster()
    web = cluster.add(check="key")
    cluster.add("broken", 1, check="refused")
    web.change(paused=True)
    cluster.put(RIGHT)
    cluster.wait_long()
    assert cluster.outcome() == "blocked"
    web.change(paused=False)
    assert cluster.finish() == "passed"


@pytest.mark.parametrize(("value", "outcome"), [(RIGHT, "passed"), (WRONG, "undone")])
def test_a_release_that_was_stuck_before_hides_no_failure_of_the_serving_pods(value, outcome):
    cluster = Cluster()
    cluster.add(check="ok", watch=20)
    jobs = cluster.add("jobs", 2, symptom="crash", symptom_seconds=10, notify="http")
    jobs.deploy(start_seconds=math.inf)
    cluster.run(100)
    cluster.put(value)
    assert cluster.finish() == outcome


def test_a_pod_that_starts_with_the_old_value_and_is_not_ready_yet_does_not_end_the_watch():
    """A new pod gives up waiting if it cannot be read. After Recreate, it is the only one with the old value."""
    cluster = Cluster()
    web = cluster.add(replicas=2, start_seconds=40, **SHAPES["recreate"])
    cluster.put(RIGHT)
    web.deploy()
    cluster.until(lambda: web.reached(RIGHT))
    first, second = sorted(web.pods, key=lambda pod: pod.is_waiting)
    second.gives_up_waiting = True
    second.sick_until = math.inf
    cluster.until(lambda: first.is_ready)
    cluster.run(60)
    assert (second.has(OLD), cluster.plan().released_ms) == (True, 0)


@pytest.mark.parametrize(("replicas", "unready"), [(1, 1), (3, 3), (3, 1)])
def test_a_stateful_set_that_waits_for_an_unready_pod_names_it_and_undoes_nothing(replicas, unready):
    cluster = Cluster()
    web = cluster.add("web", replicas, "StatefulSet", check="key")
    sick = web.pods[:unready]
    for pod in sick:
        pod.sick_until = math.inf
    cluster.put(RIGHT)
    cluster.wait_long()
    assert (cluster.outcome(), cluster.gaps()) == ("blocked", {"web": Gap.UNREADY_POD})
    assert cluster.plan().participants[0].blocking_pod == "shop/web-0"
    for pod in sick:
        pod.delete()
    cluster.run(20)
    assert cluster.finish() == "passed"
    assert web.runs_with(RIGHT)


def test_a_pod_of_a_stateful_set_is_not_judged_by_its_namesake():
    cluster = Cluster()
    web = cluster.add("web", 1, "StatefulSet")
    web.grace_seconds = 60
    cluster.put(RIGHT)
    cluster.until(lambda: not web.pods)
    web.listed[0].crash()
    assert cluster.finish() == "passed"


@pytest.mark.parametrize("shape", ["stateful", "parallel", "daemon"])
def test_a_lost_pod_is_replaced_although_its_controller_uses_the_new_template(shape):
    cluster, web, first = watched(replicas=4, **SHAPES[shape])
    next(pod for pod in web.ready if pod is not first).delete()
    cluster.run(4)
    cluster.until(lambda: len(web.ready) == 3, 24)
    assert web.reached(RIGHT) == [first]
    assert cluster.finish() == "passed"
    assert web.runs_with(RIGHT)
