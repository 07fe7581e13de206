"""Canaries of a secret that another team's pods are granted, and do not name."""

import pytest

from .cluster import Cluster, Pod
from .shop import cut_off, wait_long
from .world import NAME

pytestmark = pytest.mark.slow

SKIPPED = (("other/Deployment/app", "unnamed"),)


class Shared(Cluster):
    grants = ("*/*",)

    def owner(self, restart=False) -> Pod:
        pod = self.create("web-0", restart=restart)
        pod.object["spec"]["initContainers"][0]["env"][1]["value"] = "restart" if restart else "http :8080/reload"
        return pod.start()

    def other(self, number=0, restart=False, **settings) -> Pod:
        pod = self.create(f"app-{number}", restart=restart)
        pod.object["metadata"]["namespace"] = "other"
        pod.object["spec"]["initContainers"][0]["env"] += [{"name": k, "value": v} for k, v in settings.items()]
        return pod.start()

    def duration(self) -> float:
        began = self.now
        self.put(b"two", canary=True)
        self.finish()
        return self.now - began


def stay_silent(pod: Pod) -> None:
    pod.report["told"] = 0


def probe_slowly(pod: Pod) -> None:
    pod.object["spec"]["containers"][0]["readinessProbe"] = {"periodSeconds": 3600}


@pytest.mark.parametrize(("delay", "count"), [(cut_off, 3), (stay_silent, 3), (stay_silent, 120), (probe_slowly, 8)])
def test_pods_of_the_waves_are_skipped_and_counted(delay, count):
    cluster = Shared()
    cluster.owner()
    for number in range(count):
        delay(cluster.other(number))
    assert cluster.duration() < 60
    assert (cluster.outcome, cluster.record.skipped) == ("passed", SKIPPED)


def test_workload_that_is_never_restarted_is_skipped_and_counted():
    cluster = Shared()
    cluster.owner(), cluster.other(restart=True)
    assert cluster.duration() < 60
    assert (cluster.outcome, cluster.record.skipped) == ("passed", SKIPPED)


def test_cut_off_pod_holds_nothing_even_if_no_other_can_try_the_value():
    cluster = Shared()
    cut_off(cluster.other())
    assert cluster.duration() < 60 and cluster.outcome == "untried"


def test_first_pod_that_is_cut_off_hands_the_value_on():
    cluster = Shared()
    pods = [cluster.other(number) for number in range(3)]
    cluster.put(b"two", canary=True)
    cluster.run(4)
    [first] = [pod for pod in pods if 2 in pod.versions]
    cut_off(first)
    assert cluster.finish() == "passed"


def test_silent_pod_does_not_keep_the_owner_from_trying_the_value_at_startup():
    cluster = Shared()
    cluster.owner(restart=True), stay_silent(cluster.other())
    cluster.put(b"two", canary=True)
    cluster.run(150)
    assert cluster.record.trying.restarting == "shop/web"


def test_new_pod_that_stays_pending_holds_nothing_forever():
    cluster = Shared()
    old = cluster.other(restart=True)
    cluster.put(b"two", canary=True)
    cluster.until(lambda: cluster.record.trying.restarting)
    old.delete()
    cluster.create("app-1").object["metadata"]["namespace"] = "other"
    wait_long(cluster)
    assert cluster.outcome == "untried"


@pytest.mark.parametrize("owner_restarts", [True, None])
def test_wrong_value_still_reaches_one_pod_if_only_they_can_try_it_while_running(owner_restarts):
    cluster = Shared()
    if owner_restarts:
        cluster.owner(restart=True)
    pods = [cluster.other(number) for number in range(8)]
    for pod in pods:
        pod.object["spec"]["containers"][0]["readinessProbe"] = {"periodSeconds": 10}
    cluster.put(b"two", canary=True)
    cluster.run(25)
    [first] = [pod for pod in pods if 2 in pod.versions]
    first.set_ready(False)
    assert cluster.finish().startswith("undone")


@pytest.mark.parametrize(
    "settings",
    [{"SAFE_SECRETS": NAME}, {"SAFE_ENV": f"{NAME} as KEY"}, {"SAFE_RENDER": f"db.json=json:{NAME}"}],
    ids=["list", "variable", "rendered file"],
)
def test_pod_that_names_the_secret_holds_the_canary(settings):
    cluster = Shared()
    cluster.owner(), cut_off(cluster.other(**settings))
    cluster.put(b"two", canary=True)
    wait_long(cluster)
    assert cluster.outcome == "running"
