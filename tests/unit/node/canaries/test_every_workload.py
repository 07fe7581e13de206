"""Canaries that restart several workloads, with safe-control's choice of them and a model of rolling updates."""

import itertools
import random
from typing import Any

import pytest

from raftsafe.control.controller.restarting import canary as restart_canary
from raftsafe.model.kube.workloads import RESTARTED_AT
from raftsafe.node.api import views
from raftsafe.node.store.levels import NEWEST

from .cluster import Cluster, Pod, timestamp
from .world import NODES

pytestmark = pytest.mark.slow


class Workload:
    """A Deployment that starts a new pod before it stops an old one."""

    def __init__(self, shop: Shop, name: str, account: str = "web", **spec: Any) -> None:
        self.shop, self.name, self.account, self.serial = shop, name, account, itertools.count()
        self.spec = {"replicas": 1, "template": {"metadata": {"annotations": {}}}, **spec}
        self.crashes_after: int | None = None
        """How long a pod lasts with the new value."""
        self.schedulable = self.restartable = True
        self.restarts: list[float] = []
        self.pods: dict[Pod, float] = {}
        shop.workloads[f"deployments/{name}"] = self.spec
        shop.all.append(self)
        self.add_pod()

    def add_pod(self) -> Pod:
        pod = self.shop.create(f"{self.name}-{next(self.serial)}", self.account)
        pod.object["metadata"] |= self.spec["template"]["metadata"]
        self.pods[pod] = self.shop.now
        return pod.start() if self.schedulable else pod

    def remove(self, pod: Pod) -> None:
        pod.delete()
        del self.pods[pod]

    def restart(self) -> None:
        if self.restartable:
            self.restarts.append(self.shop.now)
            self.spec["template"] = {"metadata": {"annotations": {RESTARTED_AT: timestamp(self.shop.now)}}}
            for old in list(self.pods):
                if self.add_pod().sidecar:
                    self.remove(old)

    def fail(self) -> None:
        for pod, began in self.pods.items():
            if self.crashes_after is not None and pod.versions == [2] and self.shop.now - began >= self.crashes_after:
                pod.crash()

    def break_down(self) -> None:
        self.crashes_after = 0
        for pod in self.pods:
            pod.crash()
            pod.set_ready(False)

    def candidate(self) -> restart_canary.Candidate:
        waiting = [pod.object["metadata"] for pod in self.pods if pod.versions == [1] and not self.spec.get("paused")]
        status = {"observedGeneration": 0, "updatedReplicas": 1, "availableReplicas": 1}
        return restart_canary.Candidate(
            ("Deployment", self.name),
            {"metadata": {}, "spec": self.spec, "status": status},
            waiting,
            any(pod.versions == [2] for pod in self.pods),
            dict(self.shop.record.skipped).get(f"shop/Deployment/{self.name}", ""),
        )


class Shop(Cluster):
    grants = ("shop/*",)

    def __init__(self, level: int = NEWEST) -> None:
        self.all: list[Workload] = []
        super().__init__(level)

    def begin(self) -> None:
        self.step(5)
        self.put(b"two", canary=True)

    def step(self, seconds: float = 1.0) -> None:
        super().step(seconds)
        if canary := self.record.trying:
            admitted = {each.name: each for each in self.all if canary.restarts(f"shop/{each.account}")}
            for chosen in restart_canary.due(
                [each.candidate() for each in admitted.values()], views.canary(self.record)
            ):
                admitted[chosen.workload[1]].restart()
            for each in self.all:
                each.fail()


@pytest.mark.parametrize("accounts", ["aaa", "abcdef"])
def test_one_workload_goes_first_and_then_the_others_together(accounts: str) -> None:
    shop = Shop()
    workloads = [Workload(shop, f"app{number}", account) for number, account in enumerate(accounts)]
    shop.begin()
    assert (shop.finish(), shop.record.skipped) == ("passed", ())
    (first,), *others = sorted(each.restarts for each in workloads)
    assert others == [others[0][:1]] * len(others)
    assert first + 90 <= others[0][0] <= shop.now - 90


@pytest.mark.parametrize("accounts", ["aa", "abcdef"])
def test_late_crash_in_the_last_workload_undoes_the_value(accounts: str) -> None:
    shop = Shop()
    *_, last = (Workload(shop, f"app{number}", account) for number, account in enumerate(accounts))
    last.crashes_after = 85
    shop.begin()
    assert shop.finish().startswith(f"undone: shop/{last.name}-1")


@pytest.mark.parametrize(("first_crashes_after", "reached"), [(10, "a"), (None, "abc")])
def test_wrong_value_reaches_other_accounts_only_if_the_first_workload_passes(
    first_crashes_after: int | None, reached: str
) -> None:
    shop = Shop()
    for account, crashes_after in {"a": first_crashes_after, "b": 10, "c": 10}.items():
        Workload(shop, f"app{account}", account).crashes_after = crashes_after
    shop.begin()
    assert shop.finish().startswith("undone")
    assert {each.account for each in shop.all for pod in each.pods if 2 in pod.versions} == set(reached)


def test_min_ready_seconds_lengthens_the_observation_which_is_reported() -> None:
    shop = Shop()
    web = Workload(shop, "web", minReadySeconds=400)
    shop.begin()
    shop.run(30)
    (waiting,) = shop.drivers[shop.leader].waiting(shop.record)
    assert waiting.description == "Deployment shop/web is being observed" and 370 < waiting.seconds < 400
    assert shop.finish() == "passed" and shop.now >= web.restarts[0] + 400


@pytest.mark.parametrize("account", ["web", "api"])
@pytest.mark.parametrize("reason", ["unhealthy", "paused", "pending"])
def test_workload_that_cannot_try_the_value_is_skipped_and_named(reason: str, account: str) -> None:
    shop = Shop()
    api, web = Workload(shop, "api", account, paused=reason == "paused"), Workload(shop, "web")
    api.schedulable = reason != "pending"
    if reason == "unhealthy":
        api.break_down()
    shop.begin()
    shop.until(lambda: web.restarts, 200)
    if reason == "unhealthy":
        api.restart()
        api.break_down()
    shop.run(5)
    shop.leader = "safe-2"
    assert (shop.finish(), shop.record.skipped) == ("passed", (("shop/Deployment/api", reason),))


@pytest.mark.parametrize("repairs", [False, True])
def test_unhealthy_workload_tries_the_value_if_no_other_can(repairs: bool) -> None:
    shop = Shop()
    web = Workload(shop, "web")
    web.break_down()
    web.crashes_after = None if repairs else 5
    shop.begin()
    assert shop.finish().startswith("passed" if repairs else "undone: shop/web-1") and not shop.record.skipped


def test_workload_that_recovers_takes_part() -> None:
    shop = Shop()
    api, web = Workload(shop, "api"), Workload(shop, "web")
    api.break_down()
    shop.begin()
    shop.until(lambda: web.restarts)
    next(iter(api.pods)).set_ready(True)
    assert shop.finish().startswith("undone: shop/api-1")


def test_scaling_a_workload_that_cannot_try_the_value_does_not_make_it_take_part() -> None:
    shop = Shop()
    Workload(shop, "web")
    other = shop.create("other-0")
    shop.begin()
    shop.run(20)
    other.start(tries=False)
    assert shop.finish() == "passed"


def test_value_does_not_pass_while_a_healthy_workload_is_not_restarted() -> None:
    shop = Shop()
    Workload(shop, "api")
    Workload(shop, "web").restartable = False
    shop.begin()
    assert shop.finish().startswith("undone: shop/web: no pod of this Deployment was restarted")


@pytest.mark.parametrize("after_restart", [False, True])
def test_silent_api_server_is_no_evidence_for_a_restarting_workload(after_restart: bool) -> None:
    shop = Shop()
    web = Workload(shop, "web")
    shop.create("proxy-0", restart=False).start()
    shop.begin()
    if after_restart:
        shop.until(lambda: web.restarts)
        shop.run(10)
    shop.api_is_up = False
    assert shop.finish().startswith("undone: the API server does not list the pods")


@pytest.mark.parametrize("is_wrong", [False, True])
@pytest.mark.parametrize("seed", range(4))
def test_scaling_drains_and_leader_changes_do_not_change_the_verdict(seed: int, is_wrong: bool) -> None:
    shop, chance = Shop(), random.Random(seed)
    workloads = [Workload(shop, f"app{number}", chance.choice("ab")) for number in range(3)]
    chance.choice(workloads).crashes_after = 60 if is_wrong else None
    shop.begin()
    while shop.outcome == "running" and shop.now < 3000:
        workload = chance.choice(workloads)
        workload.add_pod()
        if len(workload.pods) > 2:
            drained = chance.choice(list(workload.pods))
            drained.terminate()
            drained.report = {"unwell": "the answer was 503"}
            shop.run(3)
            workload.remove(drained)
        if chance.random() < 0.3:
            shop.leader = chance.choice(NODES)
        for _ in range(10):
            shop.step(4)
    assert shop.outcome.endswith("exited with code 1" if is_wrong else "passed")


def between_pods() -> tuple[Shop, Workload]:
    """One workload has passed. Another has stopped its only pod, and its controller is slow to create the next."""
    shop = Shop()
    Workload(shop, "api")
    web = Workload(shop, "web", strategy={"type": "Recreate"})
    web.restartable = False
    shop.begin()
    shop.run(130)
    assert shop.record.trying.restart_stage == "all"
    (old,) = web.pods
    restarted = {"annotations": {RESTARTED_AT: timestamp(shop.now)}}
    web.spec["template"] = {"metadata": restarted, "spec": old.object["spec"]}
    web.remove(old)
    return shop, web


@pytest.mark.parametrize("trouble", ["", "new leader", "unreadable workload"])
@pytest.mark.parametrize("is_wrong", [False, True])
def test_workload_between_two_pods_is_waited_for(trouble: str, is_wrong: bool) -> None:
    shop, web = between_pods()
    web.crashes_after = 0 if is_wrong else None
    if trouble == "new leader":
        shop.leader = "safe-2"
    elif trouble:
        shop.workload_status = 500
    for _ in range(50):
        shop.step(4)
    assert shop.outcome == "running"
    web.add_pod()
    assert shop.finish().endswith("exited with code 1" if is_wrong else "passed") and not shop.record.skipped


def test_workload_that_never_gets_its_new_pod_is_named_as_skipped() -> None:
    shop, _ = between_pods()
    assert (shop.finish(), shop.record.skipped) == ("passed", (("shop/Deployment/web", "stalled"),))


@pytest.mark.parametrize("is_deleted", [False, True])
def test_workload_that_wants_no_pod_is_not_waited_for(is_deleted: bool) -> None:
    shop, web = between_pods()
    if is_deleted:
        del shop.workloads["deployments/web"]
    else:
        web.spec["replicas"] = 0
    shop.run(30)
    assert (shop.outcome, shop.record.skipped) == ("passed", (("shop/Deployment/web", "gone"),))
