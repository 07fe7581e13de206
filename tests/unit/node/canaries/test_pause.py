"""A paused canary, with a model of Kubernetes' controllers. The oracle is the pods that have the new value."""

import random

import pytest

from raftsafe.model.api.evidence import MIN_WAVE_SECONDS
from raftsafe.model.levels import Level
from raftsafe.node.canaries.driver import FIRST_REPORT_DELAY_SECONDS, MAX_ACTIVE_CANARIES, MAX_PAUSED_CANARIES
from raftsafe.node.store import commands as c
from raftsafe.node.store.proposing import promotion

from .cluster import Cluster, Pod
from .shop import STEP_SECONDS, Shop, Workload, cut_off, wait_long
from .world import NAME, NODES

KINDS = {"rolling": {}, "recreated": {"strategy": {"type": "Recreate"}}, "stateful": {"kind": "StatefulSet"}}


def holders(cluster: Cluster) -> list[Pod]:
    return [pod for pod in cluster.listed if 2 in pod.versions]


def offered(cluster: Cluster) -> list[str] | None:
    """Return the pods for a user's check, or None while the user has to wait."""
    pause = cluster.drivers[cluster.leader].pause(cluster.record)
    return [name.removeprefix("shop/") for name in pause.pods] if pause and pause.complete else None


def until_offered(cluster: Cluster, seconds: int = 400) -> list[str]:
    for _ in range(seconds // STEP_SECONDS):
        cluster.step(STEP_SECONDS)
        if (pods := offered(cluster)) is not None:
            return pods
    raise AssertionError("the user still waits")


def paused(**spec) -> tuple[Shop, Workload]:
    shop = Shop()
    web = Workload(shop, "web", **spec)
    shop.begin(pause=True)
    until_offered(shop)
    return shop, web


def reloading(cluster: Cluster, name: str, replicas: int, kind: str = "ReplicaSet") -> list[Pod]:
    pods = [cluster.create(f"{name}-{number}", "default", kind, restart=False).start() for number in range(replicas)]
    for pod in pods:
        pod.object["spec"]["initContainers"][0]["env"][1]["value"] = "http POST http://127.0.0.1/reload"
    return pods


def restart_store(cluster: Cluster) -> None:
    cluster.departed.clear()
    cluster.announcements.clear()
    cluster.drivers = {name: cluster.driver(name) for name in NODES}


def resume(cluster: Cluster) -> str:
    assert cluster.do(c.Resume, name=NAME)["ok"]
    return cluster.finish()


def test_one_pod_has_the_value_until_the_canary_is_resumed() -> None:
    shop = Shop()
    web = Workload(shop, "web")
    shop.begin(pause=True)
    shop.until(lambda: web.with_value)
    assert until_offered(shop, seconds=10) == [web.with_value[0].name]
    wait_long(shop)
    assert (shop.outcome, len(web.with_value), len(web.created)) == ("running", 1, 4)
    assert resume(shop) == "passed"
    assert all(pod in web.with_value for pod in web.pods)


def test_a_probe_still_undoes_it() -> None:
    shop, web = paused()
    web.with_value[0].set_ready(False)
    assert shop.finish().startswith(f"undone: shop/{web.with_value[0].name}: ")


@pytest.mark.slow
def test_the_user_waits_for_a_first_pod_in_each_workload() -> None:
    shop = Shop()
    web, api = Workload(shop, "web"), Workload(shop, "api")
    proxies = reloading(shop, "proxy", 4)
    shop.begin(pause=True)
    pods = until_offered(shop)
    assert sorted(name.partition("-")[0] for name in pods) == ["api", "proxy", "web"]
    wait_long(shop)
    assert sorted(pod.name for pod in holders(shop)) == pods
    assert resume(shop) == "passed"
    assert all(2 in pod.versions for pod in (*web.pods, *api.pods, *proxies))


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_any_number_of_deployments_leaves_one_pod_to_check(kind: str) -> None:
    shop, web = paused(**KINDS[kind])
    for _ in range(10):
        web.deploy()
        for _ in range(60):
            shop.step()
            assert len(holders(shop)) <= 1
        assert offered(shop) == [pod.name for pod in holders(shop)] != []
    assert resume(shop) == "passed"


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["no safe-control", "no API server", "no room", "no replica", "a silent node"])
def test_no_time_limit_ends_it(trouble: str) -> None:
    shop = Shop()
    web = Workload(shop, "web")
    shop.begin(pause=True)
    shop.control_is_up, shop.api_is_up = trouble != "no safe-control", trouble != "no API server"
    web.can_create, web.spec["replicas"] = trouble != "no room", 0 if trouble == "no replica" else 3
    if trouble == "a silent node":
        shop.drivers[NODES[-1]]._first_report_at = shop.now + 690
    wait_long(shop)
    assert (shop.outcome, holders(shop)) == ("running", [])
    shop.control_is_up = shop.api_is_up = web.can_create = True
    web.spec["replicas"] = 3
    assert resume(shop) == "passed"


@pytest.mark.slow
def test_without_any_pod_the_value_does_not_go_to_all() -> None:
    shop = Shop()
    shop.begin(pause=True)
    assert until_offered(shop, seconds=20) == []
    wait_long(shop)
    web = Workload(shop, "web")
    shop.until(lambda: offered(shop))
    assert len(web.with_value) == 1


@pytest.mark.slow
@pytest.mark.parametrize("other", ["restarted", "reloading"])
@pytest.mark.parametrize("single", ["restarted", "reloading"])
def test_a_single_replica_is_spared_if_another_workload_can_try(single: str, other: str) -> None:
    shop = Shop()
    for name, kind, replicas in (("alone", single, 1), ("web", other, 3)):
        Workload(shop, name, replicas) if kind == "restarted" else reloading(shop, name, replicas)
    shop.begin(pause=True)
    (pod,) = until_offered(shop)
    wait_long(shop)
    assert [each.name for each in holders(shop)] == [pod] and pod.startswith("web-")
    assert resume(shop) == "passed"
    assert all(2 in each.versions for each in shop.listed)


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_one_single_replica_tries_it_if_nothing_else_can(kind: str) -> None:
    shop = Shop()
    workloads = [Workload(shop, name, 1, **KINDS[kind]) for name in ("api", "web")]
    shop.begin(pause=True)
    (pod,) = until_offered(shop)
    assert min(each.fewest_ready for each in workloads) == (kind == "rolling"), "a rolling update keeps its old pod"
    for each in workloads:
        each.spec["replicas"] = 1 if each.name == "web" else 4
    wait_long(shop)
    assert [each.name for each in holders(shop)] == [pod]
    assert resume(shop) == "passed"
    assert all(2 in each.versions for each in shop.listed)


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", ["budget", "permission"])
def test_a_workload_that_can_spare_no_pod_is_restarted_for_one_first_pod(obstacle: str) -> None:
    shop = Shop()
    web, alone = Workload(shop, "web"), Workload(shop, "alone", 1)
    shop.evictions_allowed = obstacle != "permission"
    shop.add_budget(web, allowed=0, required=3)
    shop.begin(pause=True)
    until_offered(shop)
    wait_long(shop)
    assert (len(web.with_value), web.fewest_ready, len(web.created), len(alone.created)) == (1, 3, 6, 1)
    assert offered(shop) == [web.with_value[0].name]


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [True, False])
def test_a_first_pod_that_is_cut_off_keeps_its_place_through_a_restart_of_the_store(restarts: bool) -> None:
    shop = Shop()
    Workload(shop, "web") if restarts else reloading(shop, "web", 3)
    shop.begin(pause=True)
    until_offered(shop)
    shop.run(40)
    (first,) = holders(shop)
    for each in shop.all:
        each.can_schedule = False  # or the model would connect the pod again
    cut_off(first)
    restart_store(shop)
    wait_long(shop)
    assert (shop.outcome, holders(shop), offered(shop)) == ("running", [first], None)
    first.sidecar = first.kept_sidecar
    assert until_offered(shop) == [first.name]


@pytest.mark.slow
def test_a_reloading_pod_gets_a_successor_and_its_namesake_gets_nothing() -> None:
    shop = Shop()
    reloading(shop, "web", 3, "StatefulSet")
    shop.begin(pause=True)
    for _ in range(10):
        until_offered(shop)
        (first,) = holders(shop)
        first.delete()
        restart_store(shop)  # nobody remembers why it has left
        shop.run(int(FIRST_REPORT_DELAY_SECONDS))
        shop.create(first.name, "default", "StatefulSet", restart=False).start()
        shop.run(10)
        assert (shop.outcome, len(holders(shop))) == ("running", 1)


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [True, False])
def test_a_promotion_knows_that_a_pod_has_tried_the_value(restarts: bool) -> None:
    shop = Shop()
    Workload(shop, "web") if restarts else reloading(shop, "web", 3)
    shop.begin(pause=True)
    shop.run(60)
    assert not promotion(shop.record, {"rid": bytes(16), "t": 1, "actor": ""}, None).untried


def test_one_teams_pauses_hold_up_no_other_team() -> None:
    shop = Shop()
    content = {"fields": (("value", 1),), "generation": 1, "write_id": b"1", "sealed": b"1"}

    def begin(name: str, pause: bool) -> None:
        shop.do(c.Put, name=name, **content)
        shop.do(c.Put, name=name, canary=True, pause=pause, **content)

    for number in range(2 * MAX_PAUSED_CANARIES):
        begin(f"forgetful/key-{number}", pause=True)
    others = [f"team/key-{number}" for number in range(MAX_ACTIVE_CANARIES)]
    for name in others:
        begin(name, pause=False)
    web = Workload(shop, "web")
    shop.begin(pause=True)
    assert until_offered(shop, seconds=60) == [web.with_value[0].name]
    assert [name for name in others if shop.store.get(name).trying] == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_no_workload_has_it_in_two_pods_whatever_happens(seed: int) -> None:
    chance, shop = random.Random(seed), Shop()
    workloads = [Workload(shop, name, chance.randint(1, 4), **chance.choice([*KINDS.values()])) for name in "abc"]
    shop.begin(pause=True)
    for _ in range(500):
        workload, draw = chance.choice(workloads), chance.random()
        if draw < 0.02:
            workload.deploy()
        elif draw < 0.05:
            workload.spec["replicas"] = chance.randint(0, 5)
        elif draw < 0.08 and workload.pods:
            workload.remove(chance.choice([*workload.pods]))
        elif draw < 0.09:
            shop.change_leader()
        elif draw < 0.095:
            restart_store(shop)
        elif draw < 0.105:
            shop.control_is_up = not shop.control_is_up
        shop.step()
        assert shop.outcome == "running"
        assert all(sum(pod in each.pods for pod in holders(shop)) <= 1 for each in workloads)
    shop.control_is_up = True
    for each in workloads:
        each.spec["replicas"] = max(each.spec["replicas"], 1)
    wait_long(shop)
    assert offered(shop) == sorted(pod.name for pod in holders(shop)) != []
    assert resume(shop) == "passed"


def two_that_reload(kind: str = "ReplicaSet", replicas: int = 2) -> Shop:
    shop = Shop(Level.AUTHORS)
    reloading(shop, "web", replicas, kind)
    reloading(shop, "worker", replicas, kind)
    shop.begin(pause=True)
    return shop


def workloads_with_value(cluster: Cluster) -> list[str]:
    return sorted(pod.name.partition("-")[0] for pod in holders(cluster))


@pytest.mark.parametrize("replicas", [1, 2])
def test_each_workload_that_reloads_has_a_pod_to_check(replicas: int) -> None:
    shop = two_that_reload(replicas=replicas)
    shop.until(lambda: holders(shop))
    assert len(holders(shop)) == 1, "one pod still goes first"
    pods = until_offered(shop)
    assert workloads_with_value(shop) == ["web", "worker"]
    assert pods == sorted(pod.name for pod in holders(shop))
    assert resume(shop) == "passed"


@pytest.mark.slow
def test_more_workloads_than_a_first_wave_has_successors_all_get_a_pod() -> None:
    shop = Shop()
    names = list("abcdefghij")
    for name in names:
        reloading(shop, name, 2)
    shop.begin(pause=True)
    until_offered(shop)
    assert workloads_with_value(shop) == names
    assert resume(shop) == "passed"


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_each_workload_that_reloads_keeps_one_pod_while_pods_come_and_go(seed: int) -> None:
    chance = random.Random(seed)
    shop = two_that_reload("StatefulSet", replicas=3)
    for _ in range(6):
        until_offered(shop)
        assert workloads_with_value(shop) == ["web", "worker"]
        gone = chance.sample(holders(shop), chance.randint(1, 2))
        for pod in gone:
            pod.delete()
        if chance.random() < 0.5:
            shop.change_leader()
        shop.run(chance.choice([1, 10]))
        for pod in gone:
            shop.create(pod.name, "default", "StatefulSet", restart=False).start()
        shop.run(3)


def test_a_pod_that_reloads_is_offered_only_after_the_time_for_a_graceful_reload() -> None:
    shop = Shop()
    reloading(shop, "web", 2)
    shop.begin(pause=True)
    while not holders(shop):
        shop.step(1)
    for _ in range(int(MIN_WAVE_SECONDS)):
        shop.step(1)
        assert not offered(shop)
    assert len(until_offered(shop)) == 1


def test_an_unchecked_workload_still_takes_part_and_is_named_at_the_end() -> None:
    shop, web = paused()
    assert shop.do(c.Resume, name=NAME, unchecked=("shop/Deployment/web",))["ok"]
    assert shop.finish() == "passed"
    assert all(pod in web.with_value for pod in web.pods)
    assert shop.record.skipped == (("shop/Deployment/web", "unchecked"),)


class Worker(Workload):
    def add_pod(self) -> Pod:
        pod = super().add_pod()
        del pod.object["spec"]["containers"][0]["readinessProbe"]
        return pod


@pytest.mark.slow
def test_a_single_web_server_goes_before_its_workers_and_is_tried_again_after_a_deployment() -> None:
    shop = Shop()
    web = Workload(shop, "web", 1)
    Worker(shop, "worker", 2)
    shop.begin(pause=True)
    shop.until(lambda: holders(shop))
    assert workloads_with_value(shop) == ["web"]
    assert len(until_offered(shop)) == 2
    web.deploy()
    shop.run(10)
    assert len(until_offered(shop)) == 2
    assert workloads_with_value(shop) == ["web", "worker"]
    assert web.fewest_ready == 1
    assert resume(shop) == "passed"


def test_a_single_web_server_that_reloads_is_not_spared_for_its_workers() -> None:
    shop = Shop()
    reloading(shop, "web", 1)
    Worker(shop, "worker", 2)
    shop.begin(pause=True)
    until_offered(shop)
    assert workloads_with_value(shop) == ["web", "worker"]


@pytest.mark.parametrize("kind", ["recreated", "stateful"])
def test_a_server_that_stops_its_only_pod_is_spared_and_named(kind: str) -> None:
    shop = Shop()
    Workload(shop, "db", 1, **KINDS[kind])
    Worker(shop, "worker", 2)
    shop.begin(pause=True)
    until_offered(shop)
    assert workloads_with_value(shop) == ["worker"]
    _, spared = shop.drivers[shop.leader].pause(shop.record).workloads
    assert spared.workload.endswith("/db")
    assert not spared.pod
