"""A canary that 0.11.0 has begun ends with a true verdict, from each of its stages."""

import pytest

from raftsafe.model.levels import Level
from raftsafe.node.store import commands
from raftsafe.node.store.canary import POD_NUMBERS, FirstPod

from .cluster import Cluster
from .pods import LATE, OLD, RIGHT, WRONG
from .world import NAME

pytestmark = pytest.mark.slow


class OldLeader:
    """Commits what the leader of 0.11.0 did, and does what its safe-control did."""

    def __init__(self, value, pause):
        self.cluster = cluster = Cluster(Level.PLANS - 1)
        self.web = cluster.add(check="key")
        self.jobs = cluster.add("jobs", 2)
        self.cache = cluster.add("cache", 4, notify="http")
        self.admitted = set()
        self.admits_new_pods = False
        cluster.admits_before_upgrade = lambda pod: pod in self.admitted or (self.admits_new_pods and not pod.files)
        cluster.put(value, pause=pause)

    def admit(self, **fields):
        record = self.cluster.record
        fields = {"name": NAME, "index": record.index, "wave": record.trying.wave} | fields
        assert self.cluster.do(commands.Admit, **fields)["ok"]

    def no_pod(self):
        pass

    def vacancy(self):
        self.admit(first_pods=(FirstPod(self.web.full_name, "shop/default", self.cluster.wall_ms),), has_hold=True)

    def held_pod(self):
        self.vacancy()
        self.web.restart(self.cluster.now)
        self._fill(self.web)

    def evicted(self):
        for app in (self.web, self.jobs):
            app.pods[0].delete()
            self._fill(app)

    def _fill(self, app):
        app.reconcile()
        self.admitted.add(pod := app.pods[-1])
        others = tuple(each for each in self.cluster.record.trying.first_pods if each.workload != app.full_name)
        self.admit(first_pods=(*others, FirstPod(app.full_name, "shop/default", 0, uid=pod.uid, steps=1)))

    def wave_1(self):
        self.admitted.add(self.cache.pods[0])
        self.admit(pod=self.cache.pods[0].full_name)

    def wave_2(self):
        self.wave_1()
        self.admitted.add(self.cache.pods[1])
        self.admit(wave=2, bound=POD_NUMBERS // 4, tried=True)

    def wave_3(self):
        self.wave_2()
        self.admitted.update(self.cache.pods)
        self.admit(wave=3)

    def account(self):
        self.wave_3()
        self.admit(account="shop/default", restart_stage="first")
        self.admits_new_pods = True
        self.web.restart(self.cluster.now)

    def all_restart(self):
        self.account()
        self.admit(restart_stage="all")
        self.jobs.restart(self.cluster.now)

    def paused(self):
        self.admitted.add(self.cache.pods[0])
        self.admit(pods=(self.cache.pods[0].full_name,))
        self.evicted()


STAGES = ["no_pod", "vacancy", "held_pod", "evicted", "wave_1", "wave_2", "wave_3", "account", "all_restart", "paused"]


@pytest.mark.parametrize(("value", "rises"), [(RIGHT, False), (RIGHT, True), (WRONG, False), (LATE, True)])
@pytest.mark.parametrize("stage", STAGES)
def test_it_ends_with_a_true_verdict(stage, value, rises):
    old = OldLeader(value, pause=stage == "paused")
    cluster = old.cluster
    getattr(old, stage)()
    cluster.run(20 if stage in ("account", "all_restart") else 10)
    had_it = {app: len(app.reached(value)) for app in cluster.apps}

    cluster.admits_before_upgrade = None
    cluster.restart_store()
    cluster.run(30)
    if rises:
        cluster.raise_level(Level.PLANS)
    if stage == "paused" and value == RIGHT:
        cluster.wait_long()
        assert [len(app.reached(value)) for app in cluster.apps] == [1, 1, 1]
        assert len(cluster.offered()) == 3
        cluster.resume()

    assert cluster.finish() == ("passed" if value == RIGHT else "undone")
    if value != RIGHT:
        assert all(len(app.reached(value)) <= max(count, 1) for app, count in had_it.items())
    cluster.until(lambda: all(app.runs_with(RIGHT if value == RIGHT else OLD) for app in cluster.apps))


def test_a_rollout_that_had_reached_all_pods_passes_without_another():
    old = OldLeader(RIGHT, pause=False)
    old.all_restart()
    old.cluster.run(60)
    old.cluster.admits_before_upgrade = None
    old.cluster.restart_store()
    assert old.cluster.finish() == "passed"
    assert (old.web.restarts, old.jobs.restarts) == (1, 1)
