"""Canaries of a secret that another team's pods get. A *bystander* is granted it, and does not name it."""

import math

import pytest

from raftsafe.model.canaries import Gap

from .cluster import Cluster
from .pods import RIGHT, WRONG

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("settings", "fault"),
    [
        ({"notify": "http"}, {"is_cut_off": True}),
        ({"notify": "http"}, {"report": {"told": 0}}),
        ({"notify": "http", "probe": '{"periodSeconds": 3600}'}, {}),
        ({"check": "down"}, {}),
    ],
    ids=str,
)
def test_bystanders_delay_nothing_and_are_named(settings, fault):
    cluster = Cluster()
    cluster.add(notify="http", check="key", watch=0)
    other = cluster.add("guest/app", secrets=(), **settings)
    for pod in other.pods:
        vars(pod).update(fault)
    cluster.put(RIGHT)
    cluster.until(lambda: cluster.plan().released_ms, 30)
    assert not other.restarts
    assert (cluster.finish(), cluster.gaps()) == ("passed", {"app": Gap.UNNAMED})
    assert cluster.seconds < 30


def test_the_new_pods_of_a_bystander_never_wait():
    cluster = Cluster()
    cluster.add(check="key")
    other = cluster.add("guest/app", secrets=())
    cluster.put(RIGHT)
    other.deploy()
    cluster.until(lambda: other.is_rolled_out, 60)
    assert not other.reached(RIGHT)


@pytest.mark.parametrize(("value", "outcome", "reached"), [(RIGHT, "passed", 3), (WRONG, "undone", 1)])
def test_bystanders_try_the_value_if_nobody_else_can(value, outcome, reached):
    cluster = Cluster()
    other = cluster.add("guest/app", secrets=(), notify="http", symptom="unready", symptom_seconds=20)
    cluster.put(value)
    assert (cluster.finish(), len(other.reached(value))) == (outcome, reached)


def test_the_owners_held_pod_goes_before_that_of_another_team():
    cluster = Cluster()
    other = cluster.add("guest/app", check="ok")
    cluster.add(check="key")
    cluster.put(WRONG)
    assert cluster.finish() == "undone"
    assert not other.restarts


def test_another_teams_held_pod_shields_the_owners_workers():
    cluster = Cluster()
    cluster.add("guest/app", check="key")
    jobs = cluster.add("jobs")
    cluster.put(WRONG)
    assert cluster.finish() == "undone"
    assert not jobs.reached(WRONG)


def test_another_teams_check_does_not_vouch_for_the_owners():
    cluster = Cluster()
    cluster.add("guest/app", check="ok")
    for pod in cluster.add(check="key").pods:
        pod.sick_until = math.inf
    cluster.put(WRONG)
    assert cluster.finish() == "undone"


@pytest.mark.parametrize(("fault", "gap"), [("paused", Gap.PAUSED), ("no room", Gap.NO_POD), ("down", Gap.UNHEALTHY)])
def test_another_team_cannot_keep_a_value_from_its_owner(fault, gap):
    cluster = Cluster()
    cluster.add(check="key", watch=0)
    other = cluster.add("guest/app", check="down" if fault == "down" else "ok")
    other.change(paused=fault == "paused")
    other.can_schedule = fault != "no room"
    cluster.put(RIGHT)
    assert (cluster.finish(), cluster.gaps()) == ("passed", {"app": gap})
