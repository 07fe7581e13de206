"""A workload with `hold=yes` tries a value before all others, in a pod that is not Ready until `verify` has passed."""

from typing import Any

import msgpack
import pytest
from msgspec.structs import replace

from raftsafe.model.api.answers import blamed_namespace
from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.node.canaries.health import Listing
from raftsafe.node.canaries.hold_facts import Holds
from raftsafe.node.canaries.recipients import TrialPods
from raftsafe.node.canaries.report import build_report
from raftsafe.node.canaries.seen import Seen
from raftsafe.node.canaries.trial import Trial
from raftsafe.node.kube.census import Census
from raftsafe.node.store import commands, snapshot
from raftsafe.node.store.rotation import NEXT, PREVIOUS, Rotation
from raftsafe.node.store.store import Store

from .holding import REFUSED, REJECTED, Web, set_sidecar_ready
from .shop import Shop, Workload, cut_off
from .world import NAME


class Team:
    """A web server, a worker that would otherwise go before it, and a pod that rereads its file."""

    def __init__(self, replicas: int = 3, **web: Any) -> None:
        self.shop = Shop(LOWEST_WRITABLE)
        self.web = Web(self.shop, replicas, **web)
        self.worker = Workload(self.shop, "mailer", 2)
        self.reloader = self.shop.create("cache-0", "default", restart=False).start()

    @property
    def has_spread(self) -> bool:
        return bool(self.worker.with_value) or 2 in self.reloader.versions

    @property
    def seconds(self) -> float:
        return self.shop.now - self.shop.began

    def assert_stopped_at_held_pod(self) -> None:
        outcome = self.shop.finish()
        pod = self.web.with_value[-1]
        assert outcome == f"undone: shop/{pod.name}: {REJECTED}; the pod was held, and never became Ready"
        assert blamed_namespace(self.shop.record.canary.why) == "shop"
        assert not self.has_spread
        assert self.web.fewest_ready >= 1

    def assert_reached_all(self) -> None:
        assert self.shop.finish() == "passed"
        assert self.shop.record.skipped == ()
        assert {pod.versions[0] for pod in (*self.web.pods, *self.worker.pods)} == {2}
        assert self.web.fewest_ready >= 1


def disturb(team: Team, event: str) -> None:
    if event == "leader":
        team.shop.change_leader()
    else:
        team.web.deploy()
        team.worker.deploy()


@pytest.mark.parametrize("pause", [False, True])
@pytest.mark.parametrize("replicas", [1, 3])
def test_a_wrong_value_stops_at_the_held_pod(replicas: int, pause: bool) -> None:
    team = Team(replicas, answer=REJECTED)
    team.shop.begin(pause)
    team.assert_stopped_at_held_pod()
    assert len(team.web.with_value) == 1
    assert team.seconds <= 50


@pytest.mark.parametrize("replicas", [1, 3])
def test_a_right_value_passes_in_two_observations(replicas: int) -> None:
    team = Team(replicas)
    team.shop.begin()
    team.assert_reached_all()
    assert team.seconds < 300


@pytest.mark.parametrize("replicas", [1, 3])
@pytest.mark.parametrize("stage", ["", "all"])
def test_a_second_write_waits_for_a_held_pod_of_its_own(replicas: int, stage: str) -> None:
    team = Team(replicas)
    team.shop.begin()
    team.shop.until(lambda: team.worker.with_value and team.shop.record.trying.restart_stage == stage)
    team.web.can_schedule = False
    content = {"fields": (("value", 1),), "generation": 1, "write_id": b"three", "sealed": b"three"}
    team.shop.do(commands.Put, name=NAME, grants=None, canary=True, **content)
    version = team.shop.record.version
    team.shop.run(20)
    assert [first.workload for first in team.shop.record.trying.first_pods] == ["shop/Deployment/web"]
    assert not any(version in pod.versions for pod in team.worker.created)
    assert version not in team.reloader.versions


def test_a_second_write_does_not_take_over_a_wave_that_began_without_a_held_pod() -> None:
    team = Team(paused=True)
    team.shop.begin()
    team.shop.until(lambda: 2 in team.reloader.versions)
    team.web.spec["paused"] = False
    team.web.can_schedule = False
    team.shop.change_leader()
    team.shop.put(b"three", canary=True)
    version = team.shop.record.version
    team.shop.run(10)
    assert version not in team.reloader.versions


def test_a_second_write_takes_over_the_wave_if_no_workload_holds() -> None:
    shop = Shop()
    Workload(shop, "mailer", 2)
    reloader = shop.create("cache-0", "default", restart=False).start()
    shop.begin()
    shop.until(lambda: 2 in reloader.versions)
    shop.put(b"three", canary=True)
    shop.step()
    assert shop.record.version == 3
    assert reloader.versions[-1] == 3


@pytest.mark.parametrize("has_column", [True, False])
def test_a_snapshot_is_read_with_or_without_the_hold(has_column: bool) -> None:
    team = Team()
    team.shop.begin()
    team.shop.until(lambda: team.has_spread)
    header, *chunks = map(msgpack.unpackb, team.shop.store.capture())
    rows = [row for chunk in chunks for row in chunk]
    if not has_column:
        (record,) = [row[1:] for row in rows if row[0] == snapshot.RECORD]
        record[header["columns"][0].index("canary")].pop()
    loaded = Store.load([msgpack.packb(header), msgpack.packb(rows)])
    assert loaded.records[NAME].canary == replace(team.shop.record.canary, has_hold=has_column)


def test_one_replica_is_restarted_once() -> None:
    team = Team(1)
    team.shop.begin()
    team.shop.until(lambda: team.has_spread)
    (first,) = team.web.pods
    set_sidecar_ready(first, False)  # its sidecar restarts
    team.shop.run(3)
    set_sidecar_ready(first, True)
    team.assert_reached_all()
    assert team.web.with_value == [first]


@pytest.mark.parametrize("steps", range(0, 8))
@pytest.mark.parametrize("event", ["leader", "deployment"])
@pytest.mark.parametrize("replicas", [1, 3])
def test_nothing_in_the_middle_lets_a_wrong_value_spread(replicas: int, event: str, steps: int) -> None:
    team = Team(replicas, answer=REJECTED)
    team.shop.begin()
    team.shop.run(steps)
    disturb(team, event)
    assert team.shop.finish().startswith("undone: shop/web-")
    assert not team.has_spread


@pytest.mark.parametrize("steps", [3, 20])
@pytest.mark.parametrize("event", ["leader", "deployment"])
@pytest.mark.parametrize("replicas", [1, 3])
def test_nothing_in_the_middle_undoes_a_right_value(replicas: int, event: str, steps: int) -> None:
    team = Team(replicas)
    team.shop.begin()
    team.shop.run(steps)
    disturb(team, event)
    team.assert_reached_all()


def test_an_only_pod_that_is_replaced_after_verify_waits_for_the_last_step() -> None:
    team = Team(1)
    team.shop.begin()
    team.shop.run(20)
    restarted_at = team.web.restarted_at
    team.web.deploy()
    team.shop.run(10)
    assert team.web.restarted_at == restarted_at
    team.assert_reached_all()
    assert team.seconds < 300


@pytest.mark.parametrize("obstacle", ["permission", "budget", "budget for now"])
def test_a_workload_that_allows_no_eviction_still_goes_first(obstacle: str) -> None:
    team = Team(answer=REJECTED)
    if obstacle == "permission":
        team.shop.evictions_allowed = False
    else:
        team.shop.add_budget(team.web, allowed=0, required=3 if obstacle == "budget" else 2)
    team.shop.begin()
    team.assert_stopped_at_held_pod()
    assert team.web.fewest_ready == 3


def test_a_pause_reaches_the_other_workloads_without_an_observation() -> None:
    team = Team(1)
    team.shop.begin(pause=True)
    team.shop.run(28)
    pause = team.shop.drivers[team.shop.leader].pause(team.shop.record)
    assert pause.complete
    assert "shop/web-1" in pause.pods
    assert "shop/mailer-2" in pause.pods


def test_no_workload_restarts_while_the_verified_pod_is_observed() -> None:
    team = Team()
    team.web.fails_after = 85
    team.shop.begin()
    assert team.shop.finish() == "undone: shop/web-3: it was Ready, and lost readiness with this version"
    assert len(team.web.with_value) == 1
    assert len(team.worker.with_value) == 1


def test_an_application_that_never_listens_is_undone_with_the_answer() -> None:
    team = Team(answer=REFUSED)
    team.shop.begin()
    outcome = team.shop.finish()
    assert outcome.startswith("undone: shop/web-3: it started with this version, and was not Ready within")
    assert outcome.endswith(f"the pod was held, and never became Ready (verify: {REFUSED})")
    assert not team.has_spread


def test_the_limit_for_becoming_ready_does_not_shorten_within() -> None:
    team = Team(answer=REJECTED, within=150)
    team.shop.begin()
    team.shop.run(45)
    team.web.answer = ""
    team.assert_reached_all()


def test_an_outage_in_the_last_step_is_ended_by_a_prompt_undo() -> None:
    team = Team()
    team.shop.begin()
    team.shop.until(lambda: team.shop.record.trying.restart_stage == "all")
    team.web.answer = REJECTED
    team.shop.run(12)
    assert REJECTED in team.shop.outcome


def test_no_wave_begins_without_a_list_of_pods() -> None:
    team = Team(answer=REJECTED)
    team.shop.api_is_up = False
    team.shop.begin()
    assert team.shop.finish().startswith("undone: the API server does not list the pods")
    assert not team.has_spread


def test_no_wave_begins_while_the_holding_pod_moves_to_another_node() -> None:
    team = Team(1, answer=REJECTED)
    (pod,) = team.web.pods
    team.web.can_schedule = False
    cut_off(pod)
    team.shop.begin()
    team.shop.run(4)
    pod.sidecar = pod.kept_sidecar
    team.web.can_schedule = True
    team.assert_stopped_at_held_pod()


def test_a_restart_that_never_comes_undoes_the_value() -> None:
    team = Team(1)
    team.shop.control_is_up = False
    team.shop.begin()
    assert team.shop.finish().startswith("undone: shop/web: this Deployment has not tried the version: no restart")
    assert not team.has_spread


@pytest.mark.parametrize("setup", [{"strategy": {"type": "Recreate"}}, {"kind": "StatefulSet"}])
def test_an_only_pod_that_cannot_be_kept_does_not_go_first(setup: dict[str, Any]) -> None:
    team = Team(1, **setup)
    team.shop.begin()
    team.shop.until(lambda: team.worker.with_value)
    assert team.web.restarted_at is None


@pytest.mark.parametrize(
    ("step", "expected"), [("", ["shop/Deployment/web"]), (PREVIOUS, ["shop/Deployment/web"]), (NEXT, None)]
)
def test_a_rotation_begins_with_the_held_pod_if_it_changes_the_current_value(
    make_record: Any, step: Any, expected: Any
) -> None:
    census = Census(None, "", None)
    pods = [census._parse_pod(pod.object) for pod in Team().shop.listed]
    record = replace(make_record(contents="step"), rotation=Rotation(rotated_ms=1, step=step))
    report = build_report(record, [], held=TrialPods(candidates=("shop/default",)))
    listing = Listing(pods, began=0.0, may_restart=(("shop", True),))
    seen = Seen(
        record=record,
        by_node={"safe-0": report},
        listing=listing,
        now=0.0,
        replicas={},
        holds=Holds(can_hold=True),
    )
    decided = Trial().next_step(seen)
    workloads = None if decided is None else [first.workload for first in decided.first_pods]
    assert workloads == expected


@pytest.mark.parametrize("old_answer", [REFUSED, REJECTED], ids=["slow start", "outage or revoked key"])
@pytest.mark.parametrize("answer", [REJECTED, ""], ids=["wrong", "right"])
def test_a_check_that_fails_with_the_old_value_still_judges_the_new_one(old_answer: str, answer: str) -> None:
    team = Team(answer=answer)
    for pod in team.web.pods:
        pod.report = {"told": 0, "unwell": old_answer}
    team.shop.begin()
    if answer:
        team.assert_stopped_at_held_pod()
    else:
        team.assert_reached_all()


@pytest.mark.parametrize("has_crashed", [False, True])
def test_a_pod_that_another_canary_has_left_held_does_not_excuse_its_workload(has_crashed: bool) -> None:
    team = Team(1, answer=REJECTED)
    left = team.web.add_pod()
    team.web.start(left)
    del team.web.pods[left]
    left.object["metadata"]["labels"] = {"pod-template-hash": "7c9b"}
    left.object["metadata"]["ownerReferences"][0]["name"] = "web-7c9b"
    set_sidecar_ready(left, False)
    if has_crashed:
        left.crash()
        left.container.update(ready=False, state={"waiting": {}})
    team.shop.step(70)
    team.shop.begin()
    team.shop.run(10)
    assert not team.has_spread
    left.delete()
    assert REJECTED in team.shop.finish()
    assert not team.has_spread


@pytest.mark.parametrize("answer", [REJECTED, ""], ids=["wrong", "right"])
@pytest.mark.parametrize("pause", [False, True])
@pytest.mark.parametrize("replicas", [2, 3])
def test_a_hold_costs_no_serving_pod_if_the_update_may_lose_none(replicas: int, pause: bool, answer: str) -> None:
    team = Team(replicas, answer=answer)
    team.shop.begin(pause)
    team.shop.run(30)
    assert len(team.web.with_value) == 1
    assert team.web.fewest_ready == replicas


def test_a_pod_is_evicted_if_the_update_may_lose_one() -> None:
    team = Team(4, answer=REJECTED)
    team.shop.begin()
    team.assert_stopped_at_held_pod()
    assert team.web.restarted_at is None


@pytest.mark.parametrize("steps", [0, 6], ids=["verified", "beside other first pods"])
def test_a_new_leader_keeps_the_only_pod_while_it_moves_to_another_node(steps: int) -> None:
    team = Team(1)
    team.shop.begin()
    team.shop.until(lambda: team.web.with_value == team.web.ready)
    team.shop.run(steps)
    (first,) = team.web.pods
    team.shop.change_leader()
    cut_off(first)
    team.web.can_schedule = False  # or the model would start it again
    team.shop.run(3)
    assert team.shop.record.trying.first_pods[0].uid == first.uid
    first.sidecar = first.kept_sidecar
    team.web.can_schedule = True
    team.assert_reached_all()
