"""Two secrets that need the same workload, and a second write of one secret."""

import pytest

from raftsafe.model.canaries import Cause

from .apps import SHAPES
from .cluster import OTHER, Cluster
from .pods import LATE, OLD, RIGHT, WRONG
from .world import NAME

pytestmark = pytest.mark.slow


def with_both(**settings):
    cluster = Cluster()
    return cluster, cluster.add(secrets=(NAME, OTHER), **{"check": "key"} | settings)


@pytest.mark.parametrize("seconds", [0, 2, 4, 8])
def test_secrets_that_are_written_together_pass_together(seconds):
    cluster, web = with_both()
    cluster.put(RIGHT)
    cluster.run(seconds)
    cluster.put(RIGHT, OTHER)
    assert (cluster.finish(), cluster.finish(OTHER)) == ("passed", "passed")
    assert cluster.seconds < 150
    assert web.runs_with(RIGHT) and web.runs_with(RIGHT, OTHER)
    assert web.restarts <= (1 if seconds <= 4 else 2)


def test_secrets_that_are_written_together_fall_together():
    cluster, web = with_both()
    cluster.put(RIGHT)
    cluster.put(WRONG, OTHER)
    assert (cluster.finish(), cluster.finish(OTHER)) == ("undone", "undone")
    assert web.fewest_ready == 3
    assert OTHER in cluster.why(), "the right value is not blamed alone"


@pytest.mark.parametrize(("first", "second"), [(RIGHT, WRONG), (LATE, RIGHT), (WRONG, RIGHT)])
@pytest.mark.parametrize("shape", ["rolling", "stateful"])
def test_a_later_secret_waits_for_its_turn_and_gets_its_own_verdict(shape, first, second):
    cluster, web = with_both(**SHAPES[shape])
    cluster.put(first)
    cluster.run(20)
    cluster.put(second, OTHER)
    cluster.run(6)
    assert cluster.plan(OTHER).behind == NAME
    for name, value in ((NAME, first), (OTHER, second)):
        assert cluster.finish(name) == ("passed" if value == RIGHT else "undone")
    cluster.until(lambda: web.runs_with(first if first == RIGHT else OLD))


@pytest.mark.parametrize("decision", [Cluster.resume, Cluster.undo])
@pytest.mark.parametrize("replicas", [1, 3])
def test_the_older_pause_keeps_its_pod_and_the_newer_one_gets_its_own_afterwards(replicas, decision):
    cluster, web = with_both(replicas=replicas)
    cluster.put(RIGHT, pause=True)
    cluster.run(40)
    cluster.put(RIGHT, OTHER, pause=True)
    cluster.wait_long()
    (first,) = web.reached(RIGHT)
    assert (cluster.offered(), cluster.plan(OTHER).behind) == ([first.full_name], NAME)
    decision(cluster)
    cluster.until(lambda: cluster.offered(OTHER))
    assert web.fewest_ready == replicas


@pytest.mark.parametrize("paused", [(NAME, OTHER), (NAME,), (OTHER,)], ids=["both", "older", "newer"])
@pytest.mark.parametrize("replicas", [1, 2])
def test_a_pause_holds_up_no_other_canary(replicas, paused):
    """The user resumes a pause only when it offers a pod, and never to help the other canary."""
    cluster, web = with_both(replicas=replicas, watch=10)
    for name in (NAME, OTHER):
        cluster.put(RIGHT, name, pause=name in paused)
        cluster.run(30)
    for name in sorted((NAME, OTHER), key=paused.__contains__):
        if name in paused:
            cluster.until(lambda name=name: cluster.offered(name))
            cluster.resume(name)
        assert cluster.finish(name) == "passed"
    assert web.runs_with(RIGHT) and web.runs_with(RIGHT, OTHER)
    assert web.fewest_ready == replicas
    assert web.restarts <= 5


@pytest.mark.parametrize("seconds", [10, 40, 120])
def test_a_second_value_replaces_the_first_and_needs_a_held_pod_of_its_own(seconds):
    cluster = Cluster()
    cluster.add(check="key")
    others = [cluster.add("jobs", 2), cluster.add("cache", 1, notify="http")]
    cluster.put(RIGHT)
    cluster.run(seconds)
    cluster.put(WRONG)
    assert cluster.record.find(2).verdict.cause is Cause.REPLACED
    assert cluster.finish() == "undone"
    assert not any(app.reached(WRONG) for app in others)
    cluster.until(lambda: all(app.runs_with(OLD) for app in cluster.apps))


@pytest.mark.parametrize(("value", "outcome"), [(RIGHT, "passed"), (LATE, "undone")])
@pytest.mark.parametrize("grace_seconds", [0, 60])
@pytest.mark.parametrize("replicas", [1, 3])
@pytest.mark.parametrize("shape", ["rolling", "recreate", "stateful"])
def test_a_put_right_after_an_undo_is_tried_in_one_pod(shape, replicas, grace_seconds, value, outcome):
    cluster = Cluster()
    web, jobs = cluster.add("web", replicas, check="key", **SHAPES[shape]), cluster.add("jobs", 2)
    cluster.put(WRONG)
    assert cluster.finish() == "undone"
    web.grace_seconds = grace_seconds
    cluster.put(value)
    assert cluster.finish() == outcome
    if value == LATE:
        assert len(web.reached(LATE)) == len(jobs.reached(LATE)) == 1
    assert web.fewest_ready >= web.least_available - (value == LATE)


def test_partners_share_the_first_pod_although_one_has_a_healthy_pod_already():
    cluster = Cluster()
    both = {"secrets": (NAME, OTHER)}
    web = cluster.add(check="key", start_seconds=2, **both)
    cluster.add("jobs", 1, **both)
    cluster.put(RIGHT)
    web.deploy()
    cluster.run(10)
    cluster.put(RIGHT, OTHER)
    assert (cluster.finish(), cluster.finish(OTHER)) == ("passed", "passed")
    assert cluster.seconds <= 200
