"""Canaries of a secret that another team's pods get."""

import math

import pytest

from raftsafe.model.canaries import Gap

from .cluster import Cluster
from .pods import RIGHT, WRONG

pytestmark = pytest.mark.slow


def test_the_new_pods_of_a_workload_that_does_not_name_the_secret_never_wait():
    cluster = Cluster()
    cluster.add(check="key")
    other = cluster.add("guest/app", secrets=())
    cluster.put(RIGHT)
    other.deploy()
    cluster.until(lambda: other.is_rolled_out, 60)
    assert not other.reached(RIGHT)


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
