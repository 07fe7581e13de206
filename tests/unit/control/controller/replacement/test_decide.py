"""What safe-control and `safe replace` do in each kind of cluster, and what they say when they do nothing."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from raftsafe.control.controller.replacement import decide, rules
from raftsafe.control.controller.replacement.act import Replacer
from raftsafe.control.controller.replacement.record import Record
from raftsafe.install import installation
from raftsafe.kube.errors import ForbiddenError
from raftsafe.kube.scheduling import OUT_OF_SERVICE
from raftsafe.model.api.answers_cluster import DIVERGED, VolumeFault

from .obstacles import BOTH, OBSTACLES, capacity, hog, is_replaced, static
from .world import WAIT, World

pytestmark = pytest.mark.slow


def dead(**options: Any) -> World:
    world = World(**options)
    world.now += 100
    world.off("m1")
    world.kubernetes()
    return world


def test_failed_member_is_replaced_after_the_wait_and_reported(caplog: pytest.LogCaptureFixture) -> None:
    world = dead()
    world.run(WAIT - 20)
    assert not world.deleted and world.index == 1
    note = world.note("safe-1")
    assert (
        "Kubernetes node m1 has been down since 2027-01-15 08:01:40 UTC" in note
        and "until 2027-01-15 08:16:40 UTC" in note
    )
    assert note in caplog.text and world.all("events")["safe-1.replacementwaiting"]["message"] == note
    world.run(20)
    assert world.deleted == BOTH and is_replaced(world) and world.index == 2
    assert "is a voter on Kubernetes node m3" in world.all("events")["safe-1.replaced"]["message"]


def test_the_only_volume_with_acknowledged_writes_is_not_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    world = dead()
    statuses = world.statuses
    faults = (VolumeFault(node="safe-1", cause=DIVERGED, message="it has lost writes", hint="save them"),)
    monkeypatch.setattr(
        world, "statuses", lambda names: {n: replace(s, volume_faults=faults) for n, s in statuses(names).items()}
    )
    world.run(WAIT + 60)
    assert not world.deleted and "it has lost writes" in world.note("safe-1") and "save them" in world.note("safe-1")


@pytest.mark.parametrize("result", [None, ""])
def test_nothing_is_deleted_if_the_majority_check_returns_no_result(
    result: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rules, "check_majority", lambda *_: result)
    world = dead()
    world.run(WAIT + 60)
    assert world.index > 1 and not world.deleted


def test_a_healthy_store_costs_two_requests_and_leaves_nothing_behind() -> None:
    world = World()
    world.requests_left = 2
    assert world.replacer().is_idle() and not world.all("configmaps")


def test_node_that_recovered_meanwhile_restarts_the_wait() -> None:
    world = dead()
    world.run(WAIT - 60, rounds=0)
    world.on("m1")
    world.now += 30
    world.off("m1")
    world.run(WAIT - 60)
    assert not world.deleted


@pytest.mark.parametrize(("obstacle", "reason"), OBSTACLES, ids=[reason for _, reason in OBSTACLES])
def test_obstacle_prevents_any_deletion_and_is_reported(obstacle: Callable[[World], Any], reason: str) -> None:
    world = dead()
    obstacle(world)
    world.run(10 * WAIT, rounds=2)
    assert not world.deleted and reason in world.note("safe-1")
    assert not any(installation.KEEP_CLEAR in pod["metadata"]["labels"] for pod in world.all("pods").values())


@pytest.mark.parametrize(
    "change",
    [
        lambda world: static(world, ("a", "m0"), ("b", "m3")),
        lambda world: static(world, ("a", "m3"), mode="Immediate"),
        lambda world: capacity(world, "1Ti"),
        lambda world: (setattr(world, "now", world.now + 60), world.cordon("m1")),  # after it had died
        lambda world: world.all("nodes").pop("m1"),
        lambda world: world.owner["status"].update(currentRevision="a", updateRevision="b"),  # held up by it
    ],
)
def test_harmless_conditions_do_not_prevent_replacement(change: Callable[[World], Any]) -> None:
    world = dead()
    change(world)
    world.run()
    assert world.deleted == BOTH and is_replaced(world)


def test_disabled_replacement_replaces_nothing() -> None:
    world = dead()
    world.run(10 * WAIT, after=None)
    assert not world.deleted and "is off; run `safe replace safe-1`" in world.note("safe-1")


@pytest.mark.parametrize("volumes", ["network", "zonal"])
@pytest.mark.parametrize("fence", [lambda w: w.taint("m1", OUT_OF_SERVICE), lambda w: w.all("nodes").pop("m1")])
def test_volume_moves_only_after_fencing(volumes: str, fence: Callable[[World], Any]) -> None:
    world = dead(volumes=volumes)
    disk = world.disk("safe-1")
    world.run(10 * WAIT)
    assert not world.deleted and f"kubectl taint node m1 {OUT_OF_SERVICE}" in world.note("safe-1")
    fence(world)
    world.run(0)
    assert world.deleted == ["safe-1"] and world.disk("safe-1") == disk and is_replaced(world)


@pytest.mark.parametrize("collected", [False, True], ids=["pod is still there", "pod is pending"])
def test_zonal_volume_is_discarded_if_its_zone_has_no_free_node(collected: bool) -> None:
    world = dead(volumes="zonal", machines=5)
    world.taint("m3", "gpu")
    world.run(0, rounds=0)
    if collected:
        del world.all("nodes")["m1"], world.all("pods")["safe-1"]
    world.run()
    assert world.deleted == BOTH and is_replaced(world, "m4")


def test_a_store_without_volumes_gets_a_new_pod() -> None:
    world = dead(volumes="none")
    world.run()
    assert world.deleted == ["safe-1"] and is_replaced(world) and world.index == 2


def test_two_of_five_are_replaced_one_after_the_other() -> None:
    world = dead(members=5, machines=7)
    world.off("m4")
    world.run(rounds=1)
    assert world.deleted == BOTH and "safe-1 is replaced first" in world.note("safe-4")
    world.run(0, rounds=8)
    assert world.deleted == [*BOTH, "data-safe-4", "safe-4"]
    assert len(world.up()) == 5 and len(set(map(world.machine, world.names))) == 5


def test_pod_created_with_the_terminating_pvc_is_recreated() -> None:
    world = dead()
    world.run(rounds=0)
    world.control()
    world.kubernetes(stale_cache=True)
    assert world.claim("safe-1") is None and "safe-1" in world.all("pods")
    world.run(0)
    assert world.deleted == [*BOTH, "safe-1"] and is_replaced(world)


@pytest.mark.parametrize("has_pvc", [True, False])
@pytest.mark.parametrize("by_command", [False, True])
def test_pod_scheduled_without_a_bound_pvc_is_recreated_on_a_free_node(has_pvc: bool, by_command: bool) -> None:
    world = dead(volumes="local")
    act = (lambda: world.command("safe-1")) if by_command else world.control
    world.run(rounds=0)
    act()
    world.stale_scheduler = True
    world.kubernetes(stale_cache=not has_pvc)
    world.kubernetes()
    world.stale_scheduler = False
    assert world.machine("safe-1") and not world.runs("safe-1") and bool(world.claim("safe-1")) == has_pvc
    act()
    world.run(0)
    assert world.deleted == [*BOTH, "safe-1"] and is_replaced(world)


def test_refusal_does_not_claim_a_lost_majority_while_members_are_only_unready() -> None:
    world = World()
    for machine in world.all("nodes"):  # as after an outage of the API server
        world.ready(machine, "Unknown")
    world.kubernetes()
    assert world.has_majority()
    assert world.command("safe-1").refused.startswith("no ready member reports a majority")


def crashed(at: int) -> World:
    world = dead()
    world.run(rounds=0)
    world.control(crash_after=at)
    return world


@pytest.mark.extended
def test_replacement_continues_after_a_crash_before_any_request() -> None:
    seen = set()
    for at in range(0, 75, 2):
        world = crashed(at)
        seen.add(len(world.deleted))
        world.run(60, rounds=4)
        assert world.deleted == BOTH and is_replaced(world), at
    assert seen == {0, 1, 2}


def test_node_that_recovers_before_the_first_deletion_keeps_its_member() -> None:
    world = next(each for each in map(crashed, range(20, 99)) if "being replaced" in each.note("safe-1"))
    world.on("m1")
    world.run(60)
    assert not world.deleted and is_replaced(world, "m1")


def test_the_old_volume_is_kept_if_the_majority_is_lost_between_the_two_deletions() -> None:
    world = next(each for each in map(crashed, range(30, 99)) if each.deleted)
    world.off("m2")
    world.on("m1")
    world.run(60)
    assert world.deleted == ["data-safe-1"] and world.has_majority() and "are kept for now" in world.note("safe-1")


def test_step_based_on_outdated_facts_deletes_nothing() -> None:
    world = dead(members=5, machines=7)
    world.run(rounds=0)

    def overtaken(facts: Any) -> Any:
        decision = decide.automatically(facts, WAIT)
        if isinstance(decision.action, decide.DeleteClaim):
            world.all("configmaps")[installation.REPLACEMENT]["metadata"]["resourceVersion"] += "x"
        return decision

    assert list(world.replacer().steps(overtaken)) and not world.deleted


def by_hand(world: World, rounds: int = 6) -> None:
    for _ in range(rounds):
        if world.command("safe-1").done:
            return
        world.kubernetes()
        world.now += 20


@pytest.mark.parametrize("volumes", ["local", "network", "none"])
@pytest.mark.parametrize(("machines", "lands"), [(4, "m3"), (3, "m0")])
def test_command_does_not_wait_and_needs_no_free_node(volumes: str, machines: int, lands: str) -> None:
    world = dead(volumes=volumes, machines=machines)
    disk = world.disk("safe-1")
    by_hand(world)
    assert is_replaced(world, lands) and world.disk("safe-1") != disk


def test_command_moves_a_healthy_voter_off_a_shared_node_gracefully() -> None:
    world = dead(machines=3)
    by_hand(world)
    world.on("m1")
    world.command("safe-1")
    assert "deletionTimestamp" in world.all("pods")["safe-1"]["metadata"]
    world.run(0)  # safe-control takes over
    assert is_replaced(world, "m1")


def test_command_accepts_a_shared_node_if_the_free_one_is_gone() -> None:
    world = dead()
    world.command("safe-1")
    world.cordon("m3")
    world.run(WAIT / 2)
    assert "the new pod is pending" in world.note("safe-1")
    by_hand(world)
    assert is_replaced(world, "m0")


def test_the_command_replaces_a_leader_that_runs_on_without_its_kubelet() -> None:
    world = World()
    world.ready("m0", "Unknown")
    world.kubernetes()
    assert not world.command("safe-0").refused and world.deleted == ["data-safe-0", "safe-0"]


def test_command_finishes_without_permission_to_read_nodes_and_with_slow_timeouts() -> None:
    """It cannot know that the machine is dead, and the pod still counts as ready."""

    class Blind(World):
        def items(self, path: str, **query: str) -> Any:
            if "/namespaces/" not in path:
                raise ForbiddenError(path)
            return super().items(path, **query)

        def statuses(self, names: list[str]) -> Any:
            self.now += 11 * (not all(map(self.runs, names)))
            return super().statuses(names)

        def replacer(self) -> Replacer:
            return Replacer(self, self, "raftsafe", lambda: self.now, blind=True)

    world = Blind()
    world.off("m1")
    by_hand(world)
    assert world.deleted == [*BOTH, "safe-1"] and "safe-1" in world.up()


def test_command_refuses_unsafe_replacements() -> None:
    world = dead()
    assert "only 1 of 3 voters" in world.command("safe-0").refused
    static(world)
    assert "create one" in world.command("safe-1").refused and not world.deleted
    world = dead(members=5, machines=7)
    world.command("safe-1")
    assert "only one member is replaced at a time" in world.command("safe-0").refused and world.deleted == BOTH


@pytest.mark.parametrize(
    "state", ["", "[]", "{", '{"current": 1}', '{"outages": {"a": {"machine": "m", "since": 1e99}}}']
)
def test_unreadable_state_counts_as_empty(state: str) -> None:
    assert Record.parse({"state": state, "safe-1": "text"}) == Record(notes={"safe-1": "text"})


@pytest.mark.parametrize(
    ("members", "replaced"),
    [
        ({}, True),
        ({"priority": 1000}, False),
        ({"preemptionPolicy": "Never"}, False),
        ({"priorityClassName": "of-an-earlier-template"}, False),
    ],
)
def test_full_node_has_room_if_the_new_pod_can_preempt(members: dict[str, Any], replaced: bool) -> None:
    world = dead()
    world.template["priorityClassName"] = "high"
    for pod in world.all("pods").values():
        pod["spec"] |= {"priorityClassName": "high", "priority": 2000, **members}
    hog(world)
    world.all("pods")["hog"]["spec"]["priority"] = 1000
    world.run(10 * WAIT)
    assert world.deleted == (BOTH if replaced else [])
