"""What a canary costs: its time and its rollouts, with a right key, a revoked one, and a release."""

import pytest

from raftsafe.model.canaries import Cause, Evidence, Step

from .apps import SHAPES
from .cluster import Cluster
from .pods import LATE, OLD, RIGHT, WRONG

pytestmark = pytest.mark.slow


def restart_seconds(cluster):
    """Measure a plain restart of all workloads."""
    began = cluster.now
    for app in cluster.apps:
        app.deploy()
    cluster.until(lambda: all(app.is_rolled_out for app in cluster.apps))
    seconds = cluster.now - began
    cluster.run(10)
    return seconds


@pytest.mark.parametrize("shape", SHAPES)
def test_a_right_key_takes_one_rollout_and_one_watch(shape):
    cluster = Cluster()
    web, jobs = cluster.add(check="key", **SHAPES[shape]), cluster.add("jobs", 2, probe="null")
    plain = restart_seconds(cluster)
    cluster.put(RIGHT)
    assert cluster.finish() == "passed"
    assert 90 < cluster.seconds <= plain + 120
    assert [proof.evidence for proof in cluster.verdict().proofs] == [Evidence.CHECK, Evidence.START]
    cluster.run(30)
    assert all(app.runs_with(RIGHT) and app.restarts == 1 for app in (web, jobs))
    assert web.fewest_ready == web.least_available


def test_without_a_watch_it_takes_little_more_than_a_restart():
    cluster = Cluster()
    cluster.add(check="key", watch=0, start_seconds=10)
    cluster.add("jobs", 2, start_seconds=10)
    plain = restart_seconds(cluster)
    cluster.put(RIGHT)
    assert cluster.finish() == "passed"
    assert cluster.seconds <= 1.5 * plain + 10


@pytest.mark.parametrize("settings", [{"minReadySeconds": 150}, {"check": "ok", "watch": 150}], ids=str)
def test_a_longer_watch_catches_a_later_failure(settings):
    cluster = Cluster()
    web = cluster.add(replicas=2, symptom="crash", symptom_seconds=140, **settings)
    cluster.step(200)
    cluster.put(WRONG)
    assert cluster.finish() == "undone"
    assert len(web.reached(WRONG)) == 1


@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("shape", SHAPES)
def test_the_watch_is_kept_although_the_restart_has_stopped_all_old_pods(shape, replicas):
    cluster = Cluster()
    web, jobs = cluster.add("web", replicas, check="key", **SHAPES[shape]), cluster.add("jobs", 2)
    cluster.put(LATE)
    assert cluster.finish() == "undone"
    assert len(web.reached(LATE)) == len(jobs.reached(LATE)) == 1
    cluster.until(lambda: web.runs_with(OLD) and jobs.runs_with(OLD))


@pytest.mark.parametrize(
    "settings",
    [*SHAPES.values(), {"replicas": 1, "kind": "StatefulSet"}, {"symptom": "unready", "check": ""}, {"notify": "http"}],
    ids=str,
)
def test_the_outage_of_a_revoked_key_ends_without_a_watch(settings):
    cluster = Cluster()
    web, jobs = cluster.add(**{"check": "key"} | settings), cluster.add("jobs", 2, probe="null")
    plain = restart_seconds(cluster)
    cluster.is_old_key_revoked = True
    cluster.run(10)
    cluster.put(RIGHT)
    cluster.until(lambda: web.runs_with(RIGHT) and jobs.runs_with(RIGHT), plain + 30)
    assert cluster.finish() == "passed"


@pytest.mark.parametrize("shape", ["rolling", "recreate"])
@pytest.mark.parametrize("fault", ["check", "readiness"])
def test_a_brief_failure_of_the_old_pods_does_not_end_the_watch(fault, shape):
    cluster = Cluster()
    web = cluster.add(check="key", **SHAPES[shape])
    old = web.pods
    cluster.put(LATE)
    cluster.run(0 if shape == "recreate" else 16)
    for pod in old:
        vars(pod).update({"report": {"unwell": "timed out"}} if fault == "check" else {"sick_until": cluster.now + 6})
    cluster.run(6)
    for pod in old:
        pod.report = {}
    assert cluster.finish() == "undone"
    assert len(web.reached(LATE)) == 1


def test_a_revoked_key_lets_no_wrong_one_pass():
    cluster = Cluster()
    cluster.add(check="key")
    jobs = cluster.add("jobs", 2)
    cluster.is_old_key_revoked = True
    cluster.put(WRONG)
    assert cluster.finish() == "undone"
    assert not jobs.reached(WRONG)


@pytest.mark.parametrize(("delay", "restarts"), [(-2, 0), (0, 0), (30, 1)])
@pytest.mark.parametrize("shape", ["rolling", "recreate", "stateful"])
def test_a_new_image_never_starts_with_the_old_key(shape, delay, restarts):
    cluster = Cluster()
    apps = [cluster.add(check="key", **SHAPES[shape]), cluster.add("jobs", 2)]
    if delay >= 0:
        cluster.put(RIGHT)
        cluster.run(delay)
    for app in apps:
        app.deploy()
    if delay < 0:
        cluster.run(-delay)
        cluster.put(RIGHT)
    assert cluster.finish() == "passed"
    for app in apps:
        assert app.runs_with(RIGHT)
        assert app.restarts == (0 if "strategy" in app.spec else restarts)
        assert {pod.template.image for pod in app.reached(OLD)} == {1}


def test_the_successor_of_an_evicted_old_pod_starts_at_once_with_the_old_key():
    cluster = Cluster()
    web = cluster.add(check="key")
    cluster.put(RIGHT)
    cluster.run(30)
    web.ready[0].delete()
    cluster.until(lambda: len(web.ready) == 3, 16)
    assert len(web.reached(RIGHT)) == 1


def test_a_first_pod_that_has_passed_gets_a_successor_while_another_is_watched():
    cluster = Cluster()
    web = cluster.add("web", 1, check="key")
    cluster.add("jobs", 1, check="ok", hold=False, watch=200)
    cluster.put(RIGHT)
    cluster.until(lambda: any(each.step is Step.PASSED for each in cluster.plan().participants))
    web.ready[0].delete()
    cluster.until(lambda: web.ready, 16)
    assert cluster.finish() == "passed"


def test_a_failure_during_the_rollout_still_undoes_the_value():
    cluster = Cluster()
    web = cluster.add(check="key", start_seconds=10)
    cluster.put(RIGHT)
    cluster.until(lambda: len(web.reached(RIGHT)) == 2)
    cluster.run(4)
    web.reached(RIGHT)[1].crash()
    assert cluster.finish() == "undone"
    cluster.until(lambda: web.runs_with(OLD))


def test_a_value_with_which_each_pod_disappears_is_undone():
    cluster = Cluster()
    web = cluster.add()
    cluster.put(WRONG)
    while cluster.outcome() == "running":
        cluster.step()
        for pod in web.reached(WRONG):
            pod.delete()
    assert cluster.verdict().cause is Cause.PODS_VANISH
    assert web.fewest_ready == 3


@pytest.mark.parametrize("is_released", [False, True])
def test_a_promotion_invents_no_proof(is_released):
    cluster = Cluster()
    cluster.add(check="key")
    cluster.put(RIGHT)
    cluster.until(lambda: cluster.plan().released_ms if is_released else cluster.seconds > 30)
    cluster.promote()
    assert cluster.outcome() == ("passed" if is_released else "untried")


def test_a_release_during_the_watch_gives_a_late_failure_no_second_pod():
    cluster = Cluster()
    web = cluster.add(replicas=4, check="key")
    cluster.put(LATE)
    cluster.run(24)
    web.deploy()
    assert cluster.finish() == "undone"
    assert len(web.reached(LATE)) == 1
