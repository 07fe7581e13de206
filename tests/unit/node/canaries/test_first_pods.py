"""One pod of a workload tries a value first, with a model of Kubernetes' controllers and safe-control's choices.

The oracle is the set of pods that started with the new value."""

import random
from typing import Any

import pytest

from raftsafe.model.levels import LOWEST_WRITABLE, Level
from raftsafe.node.delivery import policy
from raftsafe.node.store import commands as c
from raftsafe.node.store.levels import RELEASES

from .shop import STEP_SECONDS, Shop, Workload
from .world import NAME

pytestmark = pytest.mark.slow


KINDS = {"rolling": {}, "recreated": {"strategy": {"type": "Recreate"}}, "stateful": {"kind": "StatefulSet"}}


def started(**spec: Any) -> tuple[Shop, Workload]:
    shop = Shop()
    web = Workload(shop, "web", **spec)
    shop.begin()
    return shop, web


def observed() -> tuple[Shop, Workload]:
    shop, web = started()
    shop.until(lambda: web.with_value)
    shop.run(3)
    return shop, web


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(("replicas", "fails_after"), [(2, 0), (8, 80)])
def test_wrong_value_reaches_one_pod(kind: str, replicas: int, fails_after: int) -> None:
    shop, web = started(replicas=replicas, **KINDS[kind])
    web.fails_after = fails_after + 3 * STEP_SECONDS
    assert shop.finish().startswith(f"undone: shop/{web.with_value[0].name}: ")
    assert (len(web.with_value), web.fewest_ready, web.restarted_at) == (1, replicas - 1, None)


class SlowShop(Shop):
    async def _list(self, method: str, path: str, most: int) -> tuple[int, dict[str, str], bytes]:
        response = await super()._list(method, path, most)
        self.now += 3
        return response


@pytest.mark.parametrize(("kind", "pending_seconds"), [(SlowShop, 0), (Shop, 1000)])
@pytest.mark.parametrize("further_steps", range(11))
def test_new_pod_is_admitted_while_it_waits(kind: type[Shop], pending_seconds: int, further_steps: int) -> None:
    """The leader lists the pods less often if the API server is slow, or if nothing has changed for a long time."""
    shop = kind()
    web = Workload(shop, "web")
    web.can_schedule = False
    shop.begin()
    shop.until(lambda: len(web.created) == 4)
    shop.run(pending_seconds // STEP_SECONDS + further_steps)
    web.can_schedule = True
    shop.until(lambda: web.created[3].versions)
    assert web.with_value == [web.created[3]]


@pytest.mark.parametrize(("failing", "reached"), [("abc", [1, 0, 0]), ("c", [1, 1, 1])])
def test_each_workload_tries_the_value_in_one_pod_after_the_first(failing: str, reached: list[int]) -> None:
    shop = Shop()
    workloads = [Workload(shop, name) for name in "abc"]
    for workload in workloads:
        workload.fails_after = 40 if workload.name in failing else None
    shop.begin()
    assert shop.finish().startswith("undone")
    assert [len(each.with_value) for each in workloads] == reached


def test_scaling_up_gives_the_value_to_no_other_pod() -> None:
    shop, web = started()
    web.fails_after = 60
    shop.until(lambda: shop.record.trying.first_pods)
    web.spec["replicas"] = 6
    shop.run(6)
    web.spec["replicas"] = 9
    assert shop.finish().startswith("undone") and len(web.with_value) == 1


@pytest.mark.parametrize("seed", range(12))
def test_no_two_pods_have_a_wrong_value_at_once_whatever_happens(seed: int) -> None:
    rng = random.Random(seed)
    shop, web = started(replicas=rng.randint(2, 5), **KINDS[rng.choice(sorted(KINDS))])
    web.fails_after = 70
    troubles = [
        shop.change_leader,
        web.deploy,
        lambda: web.remove(rng.choice(list(web.pods))),
        lambda: web.spec.update(replicas=rng.randint(2, 6)),
        lambda: setattr(shop, "control_is_up", not shop.control_is_up),
    ]
    for step in range(300):
        if step < 40 and rng.random() < 0.2:
            rng.choice(troubles)()
        shop.control_is_up |= step >= 40
        shop.step()
        assert sum(pod in web.pods for pod in web.with_value) <= 1
        if shop.outcome != "running":
            break
    assert shop.outcome.startswith(f"undone: shop/{web.with_value[-1].name}: it ")


def test_deleted_first_pod_gets_one_successor_and_the_value_passes() -> None:
    shop, web = observed()
    web.remove(web.with_value[0])
    shop.until(lambda: web.restarted_at)
    assert len(web.with_value) == 2 and web.restarted_at - web.pods[web.with_value[1]] >= 90
    assert shop.finish() == "passed"


def test_replacement_that_missed_its_admission_is_followed_by_another() -> None:
    shop, web = started()
    shop.until(lambda: len(web.created) == 4)
    shop.api_is_up = False
    shop.run(14)
    shop.api_is_up = True
    assert web.created[-1].versions == [1]
    shop.until(lambda: web.with_value)
    assert web.fewest_ready == 2 and shop.finish() == "passed"


def test_value_is_undone_and_nothing_is_restarted_if_no_pod_is_evicted() -> None:
    shop, web = started()
    shop.control_is_up = False
    shop.run(20)
    assert shop.waiting() == {"shop/Deployment/web": "not_evicted"}
    assert "web-0 was not evicted within 5 minutes" in shop.finish() and len(web.created) == 3


def test_no_second_pod_is_evicted_while_the_first_is_not_replaced() -> None:
    shop, web = started(replicas=4)
    web.can_create = False
    assert "no new pod of it has tried the version" in shop.finish() and web.fewest_ready == 3


def test_pending_replacement_holds_the_canary_although_another_workload_has_passed() -> None:
    shop = Shop()
    first, crowded = Workload(shop, "a"), Workload(shop, "b")
    crowded.can_schedule = False
    shop.begin()
    assert shop.finish() == "running" and shop.waiting() == {"shop/Deployment/b": "pending"}
    assert first.restarted_at is None
    crowded.can_schedule = True
    assert (shop.finish(), shop.record.skipped) == ("passed", ())


def test_budget_that_is_used_up_is_waited_for() -> None:
    shop, web = started()
    budget = shop.add_budget(web, allowed=0, required=2)
    shop.run(30)
    assert len(web.created) == 3 and web.restarted_at is None
    budget["disruptionsAllowed"], web.fails_after = 1, 40
    assert shop.finish().startswith("undone") and len(web.with_value) == 1


@pytest.mark.parametrize("cause", ["strict budget", "two budgets", "used budget", "permission", "one replica"])
def test_workload_is_restarted_whole_if_no_pod_can_go_first(cause: str) -> None:
    shop, web = started(replicas=1 if cause == "one replica" else 3)
    shop.evictions_allowed = cause != "permission"
    for allowed, required in {"strict": [(0, 3)], "two": [(1, 2)] * 2, "used": [(0, 2)]}.get(
        cause.split(maxsplit=1)[0], ()
    ):
        shop.add_budget(web, allowed, required)
    assert shop.finish() == "passed" and len(web.created) == 2 * web.spec["replicas"]
    assert web.restarted_at - shop.began < (160 if cause == "used budget" else 30)


@pytest.mark.parametrize("clients", [1, 3])
def test_server_with_one_pod_is_restarted_after_its_clients(clients: int) -> None:
    shop = Shop()
    server, web = Workload(shop, "cache", 1, "StatefulSet"), Workload(shop, "web", clients)
    shop.begin()
    shop.until(lambda: server.restarted_at)
    assert all(pod.versions != [1] for pod in web.pods)
    assert shop.finish() == "passed" and server.with_value


@pytest.mark.parametrize("replicas", [1, 3])
def test_workload_that_is_scaled_away_leaves_the_value_untried(replicas: int) -> None:
    shop, web = started(replicas=replicas)
    shop.until(lambda: web.with_value)
    shop.run(5)
    web.spec["replicas"] = 0
    shop.run(12)
    assert (shop.outcome, shop.record.skipped) == ("untried", (("shop/Deployment/web", "gone"),))


def test_new_value_first_undoes_the_one_that_a_first_pod_started_with() -> None:
    shop, _ = observed()
    shop.put(b"three", canary=True)
    assert shop.record.find(2).mark in ("undone", "superseded") and shop.record.trying.before == 3
    assert not shop.record.trying.first_pods


def test_only_pods_of_the_workload_wait_for_its_vacancy() -> None:
    shop, _ = started()
    shop.control_is_up = False
    shop.until(lambda: shop.record.trying.first_pods)
    pods = [
        ("shop", "default", "web-x"),
        ("shop", "default", "api-x"),
        ("shop", "other", "web-x"),
        ("bank", "default", "web-x"),
    ]
    assert [policy.awaits_first_pod(shop.store.get(NAME), *pod, "uid") for pod in pods] == [True, False, False, False]


@pytest.mark.parametrize("kind", KINDS)
def test_right_value_costs_one_more_pod(kind: str) -> None:
    shop = Shop()
    web = Workload(shop, "web", **KINDS[kind])
    shop.begin()
    assert (shop.finish(), shop.record.skipped) == ("passed", ())
    assert len(web.created) == 7 and all(pod in web.with_value for pod in web.pods)


@pytest.mark.parametrize(("level", "stage"), [(Level.APPLICATIONS, ""), (Level.EVIDENCE, "first")])
@pytest.mark.parametrize(("fails_after", "outcome"), [(None, "passed"), (60, "undone")])
def test_restarts_that_an_older_leader_began_end_after_the_rise(
    level: int, stage: str, fails_after: int | None, outcome: str
) -> None:
    shop = Shop(level)
    web, other = Workload(shop, "a"), Workload(shop, "b")
    web.fails_after = fails_after
    shop.begin()
    # This is the step that a leader commits at such a level.
    shop.do(c.Admit, name=NAME, index=shop.record.index, wave=1, account="shop/default", restart_stage=stage)
    shop.until(lambda: web.with_value)
    shop.do(c.RaiseLevel, level=LOWEST_WRITABLE, release=RELEASES[LOWEST_WRITABLE])
    assert shop.finish().startswith(outcome) and len(other.with_value) == (3 if outcome == "passed" else 0)
