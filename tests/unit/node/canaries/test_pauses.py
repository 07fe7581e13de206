"""A paused canary keeps the value in one pod of each workload, until a user resumes it."""

import pytest

from raftsafe.model.canaries import Gap, Waiver
from raftsafe.node.canaries.selection import MAX_ACTIVE_CANARIES, MAX_IDLE_CANARIES
from raftsafe.node.store.plan import RELOAD_SECONDS

from .apps import SHAPES
from .cluster import Cluster
from .pods import OLD, RIGHT

pytestmark = pytest.mark.slow


def holders(cluster):
    return sorted(pod.full_name for pod in cluster.pods if pod.has(RIGHT) and pod.deleted_at is None)


def paused(**settings):
    cluster = Cluster()
    web = cluster.add(**settings)
    cluster.put(RIGHT, pause=True)
    cluster.until(cluster.offered)
    return cluster, web


def resumed(cluster):
    cluster.resume()
    outcome = cluster.finish()
    cluster.until(lambda: all(app.runs_with(RIGHT) for app in cluster.apps))
    return outcome


def test_one_pod_of_each_workload_has_the_value_until_the_canary_is_resumed():
    cluster = Cluster()
    apps = [cluster.add(check="key"), cluster.add("jobs", 1), cluster.add("a", 2, notify="http")]
    apps.append(cluster.add("b", 2, notify="http"))
    cluster.put(RIGHT, pause=True)
    cluster.until(cluster.offered, 60)
    cluster.wait_long()
    assert cluster.offered() == holders(cluster)
    assert [len(app.reached(RIGHT)) for app in apps] == [1, 1, 1, 1]
    assert all(app.is_rolled_out for app in apps), "no pod waits for a user"
    assert resumed(cluster) == "passed"


def test_a_probe_still_undoes_it():
    cluster, web = paused()
    cluster.wait_long()
    web.reached(RIGHT)[0].sick_until = cluster.now + 60
    assert cluster.finish() == "undone"


@pytest.mark.parametrize("shape", SHAPES)
def test_any_number_of_deployments_leaves_one_pod_to_check(shape):
    cluster, web = paused(**SHAPES[shape])
    for _ in range(7):
        web.deploy()
        cluster.run(80)
        assert cluster.offered() == holders(cluster)
        assert len(holders(cluster)) == 1
    assert resumed(cluster) == "passed"


@pytest.mark.parametrize("settings", [{}, {"kind": "StatefulSet"}, {"kind": "StatefulSet", "notify": "http"}], ids=str)
def test_a_pod_that_is_deleted_gets_one_successor_any_number_of_times(settings):
    cluster, web = paused(**settings)
    for _ in range(7):
        cluster.run(40)
        next(pod for pod in web.pods if pod.has(RIGHT)).delete()
        cluster.run(40)
        assert cluster.offered() == holders(cluster)
        assert len(holders(cluster)) == 1


@pytest.mark.parametrize("notify", ["restart", "http"])
def test_a_first_pod_that_is_cut_off_keeps_its_place_through_a_restart_of_the_store(notify):
    cluster, web = paused(notify=notify)
    cluster.run(120)
    (first,) = web.reached(RIGHT)
    first.is_cut_off = True
    cluster.restart_store()
    cluster.wait_long()
    assert holders(cluster) == [first.full_name]
    first.is_cut_off = False
    cluster.run(40)
    assert cluster.offered() == [first.full_name]


def test_without_any_pod_the_value_does_not_go_to_all():
    cluster = Cluster()
    cluster.put(RIGHT, pause=True)
    cluster.wait_long()
    assert cluster.offered() == []
    web = cluster.add()
    cluster.until(cluster.offered)
    assert len(web.reached(RIGHT)) == 1


def test_a_pod_that_reloads_is_offered_only_after_the_time_for_a_graceful_reload():
    cluster, web = paused(notify="http")
    assert cluster.now - web.reached(RIGHT)[0].files_at >= RELOAD_SECONDS


@pytest.mark.parametrize("notify", ["", "http"], ids=["no proof", "a weak one"])
def test_a_resumed_pause_stands_in_for_a_proof(notify):
    cluster, _ = paused(notify=notify)
    cluster.resume()
    assert cluster.finish() == "untried"
    assert cluster.verdict().waiver is Waiver.RESUMED


def test_an_unchecked_workload_still_takes_part_and_is_named_at_the_end():
    cluster, web = paused()
    cluster.resume(unchecked=(web.full_name,))
    assert (cluster.finish(), cluster.gaps()) == ("passed", {"web": Gap.UNCHECKED})
    assert web.runs_with(RIGHT)


def test_one_teams_pauses_hold_up_no_other_team():
    cluster = Cluster()
    cluster.add()
    forgotten = [f"forgetful/key-{number}" for number in range(2 * MAX_IDLE_CANARIES)]
    others = [f"team/key-{number}" for number in range(MAX_ACTIVE_CANARIES)]
    for name in (*forgotten, *others):
        cluster.put(OLD, name, canary=False, grants=("team/*",))
        cluster.put(RIGHT, name, pause=name in forgotten, grants=("team/*",))
    cluster.put(RIGHT, pause=True)
    cluster.until(cluster.offered, 30)
    assert {cluster.outcome(name) for name in others} == {"untried"}
