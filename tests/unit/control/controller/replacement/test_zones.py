"""Replacement in clusters with zones, required spread and anti-affinity, and the report of a majority in one zone."""

import re
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.findings import examine
from raftsafe.cli.doctor.gathering.machines import read_imbalance
from raftsafe.control.controller.replacement import decide, report
from raftsafe.control.controller.replacement.record import ZONES
from raftsafe.install import installation

from ....cli.doctor import healthy
from .world import HOST, WAIT, ZONE, World

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
MEMBERS = {"matchLabels": installation.NODE_LABELS}


def require_spread(world: World) -> None:
    world.template["topologySpreadConstraints"][0]["whenUnsatisfiable"] = "DoNotSchedule"


def require_anti_affinity(world: World, key: str = ZONE) -> None:
    world.template["affinity"]["podAntiAffinity"][REQUIRED].append({"topologyKey": key, "labelSelector": MEMBERS})


def zones(world: World) -> str:
    return "".join(sorted(world.zone(world.machine(name)) or "-" for name in world.names))


def zone_report(world: World) -> str:
    world.control()
    return world.note(ZONES)


def replace(world: World, name: str) -> str:
    """Run `safe replace` to its end, and return why it refused."""
    for _ in range(8):
        decision = world.command(name)
        if decision.done or decision.refused:
            return decision.refused
        world.kubernetes()
        world.now += 15
    raise AssertionError(world.note(name))


def doctor_warnings(world: World) -> list[Any]:
    pods = list(world.all("pods").values())
    imbalance = read_imbalance(world, "raftsafe", pods, world.all("nodes"))
    findings = examine(healthy.facts(installed=healthy.installed(imbalance=imbalance)))
    return [each for each in findings if each.check == "spread" and each.level != "ok"]


def is_labeled(world: World) -> bool:
    return any(installation.KEEP_ZONE_CLEAR in pod["metadata"]["labels"] for pod in world.all("pods").values())


@pytest.mark.parametrize(
    ("members", "layout", "expected"),
    [(3, "abcabd", "abd"), (3, "abcac", "abc"), (3, "aabab", "aab"), (5, "aacbbabc", "aabbc"), (3, "-----", "---")],
)
def test_replacement_chooses_the_zone_with_the_fewest_voters(members: int, layout: str, expected: str) -> None:
    world = World(members, zones=layout)
    world.off("m2")
    world.run()
    assert zones(world) == expected and len(world.up()) == members and not is_labeled(world)


def test_a_fenced_network_volume_moves_to_a_zone_without_a_voter() -> None:
    world = World(zones="abcad", volumes="network")
    world.off("m2")
    del world.all("nodes")["m2"]
    world.run()
    assert world.deleted == ["safe-2"] and zones(world) == "abd"


def test_a_zone_that_cannot_provision_a_volume_is_not_preferred() -> None:
    world = World(zones="abcad", volumes="zonal")
    world.storage["allowedTopologies"] = [{"matchLabelExpressions": [{"key": ZONE, "values": ["a", "b", "c"]}]}]
    world.off("m2")
    world.run(rounds=1)
    assert world.deleted and not is_labeled(world)


def test_the_zone_is_given_up_if_the_scheduler_rejects_it() -> None:
    class Rejecting(World):
        def allows(self, name: str, machine: str) -> bool:
            return machine != "m4" and super().allows(name, machine)

    world = Rejecting(zones="abcad")
    world.off("m2")
    world.run()
    assert not world.machine("safe-2") and is_labeled(world)
    world.run(decide.ZONE_TIMEOUT_SECONDS)
    assert world.machine("safe-2") == "m3" and not is_labeled(world)


def test_a_pod_that_was_pending_for_long_still_gets_the_preferred_zone() -> None:
    world = World(zones="abcad", volumes="zonal")
    world.off("m2")
    del world.all("pods")["safe-2"]
    world.run()
    assert zones(world) == "abd"


@pytest.mark.parametrize(
    ("rule", "reason"), [(require_spread, "topology spread"), (require_anti_affinity, "pod anti-affinity")]
)
def test_nothing_is_deleted_until_a_required_rule_can_be_met(rule: Callable[[World], None], reason: str) -> None:
    world = World(zones="abca", volumes="zonal")
    rule(world)
    world.off("m2")
    world.run()
    assert f"m3 violates the required {reason} for {ZONE}" in world.note("safe-2")
    assert reason in replace(world, "safe-2") and not world.deleted
    world.add_machine("m4", "d")
    world.run()
    assert zones(world) == "abd"


def test_the_command_refuses_if_members_may_not_share_a_kubernetes_node_and_none_is_free() -> None:
    world = World(zones="---")
    require_anti_affinity(world, HOST)
    world.off("m2")
    assert "no Kubernetes node can take its new pod" in replace(world, "safe-2") and not world.deleted
    assert "only 1 of 3" in replace(world, "safe-1")
    world.on("m2")
    assert replace(world, "safe-2") == "" and world.machine("safe-2") == "m2"


def test_nothing_is_deleted_if_a_pod_on_the_free_node_repels_members() -> None:
    world = World()
    affinity = {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOST, "labelSelector": MEMBERS}]}}
    world.add("pods", "database", spec={"nodeName": "m3", "affinity": affinity})
    world.off("m1")
    world.run()
    assert not world.deleted and "anti-affinity of the pod database" in world.note("safe-1")


def test_a_majority_after_a_zone_outage_is_reported_once_the_zone_is_back_and_then_repaired() -> None:
    world = World(zones="abca", volumes="zonal")
    world.off("m2")
    world.run()
    assert world.all("events")["safe-2.replaced"]["message"].endswith("; zone a holds 2 of 3 voters")
    assert not zone_report(world) and not doctor_warnings(world)
    world.on("m2")
    assert zone_report(world) == (
        "zone a holds 2 of 3 voters while zone c is available: losing zone a would cost the quorum. "
        "To move one, run `safe replace safe-2`"
    )
    assert world.all("events")["safe.zoneholdsmajority"]["message"] == zone_report(world)
    assert world.replacer().is_idle()
    (warning,) = doctor_warnings(world)
    assert warning.remedy == "`safe replace safe-2` moves one to another zone"
    assert replace(world, "safe-2") == "" and zones(world) == "abc"
    assert not zone_report(world) and not doctor_warnings(world)


def test_the_report_is_withdrawn_at_the_next_check_if_the_other_zone_is_gone() -> None:
    world = World(zones="aabc")
    control = report.Replacements(world, world.replacer(), WAIT, lambda: world.now)
    control.look()
    world.off("m3")
    control.look()
    assert world.note(ZONES)
    world.now += report.ZONE_CHECK_SECONDS
    control.look()
    assert not world.note(ZONES)


@pytest.mark.parametrize(
    ("members", "layout"), [(3, "----"), (3, "aaaa"), (3, "aabab"), (3, "aab-"), (3, "abca"), (5, "aaabbab"), (1, "ab")]
)
def test_nothing_is_reported_if_no_move_would_help(members: int, layout: str) -> None:
    world = World(members, zones=layout)
    assert not zone_report(world) and not doctor_warnings(world) and not world.all("configmaps")


@pytest.mark.parametrize(
    ("obstacle", "reason"),
    [
        (lambda world: world.storage.update(volumeBindingMode="Immediate"), "binds immediately"),
        (lambda world: world.template["affinity"]["podAntiAffinity"][REQUIRED].pop(), "lacks the anti-affinity rule"),
    ],
)
def test_the_report_names_what_would_defeat_the_command(obstacle: Callable[[World], Any], reason: str) -> None:
    world = World(zones="aabc", volumes="zonal")
    obstacle(world)
    (warning,) = doctor_warnings(world)
    assert reason in warning.what and warning.remedy.startswith("fix that, then") and reason in zone_report(world)


def test_store_nodes_mount_the_key_that_holds_the_report() -> None:
    pod = World().template
    (volume,) = (each for each in pod["volumes"] if each["name"] == "raftsafe-zone-report")
    source, container = volume["projected"]["sources"][0]["configMap"], pod["containers"][0]
    assert (source["name"], source["items"][0]["key"], source["optional"]) == (installation.REPLACEMENT, ZONES, True)
    (mount,) = (each["mountPath"] for each in container["volumeMounts"] if each["name"] == volume["name"])
    assert {"name": "SAFE_ZONE_REPORT_FILE", "value": f"{mount}/{source['items'][0]['path']}"} in container["env"]


def test_doctor_uses_the_report_of_safe_control_if_it_may_not_read_nodes() -> None:
    report = zone_report(World(zones="aabc"))
    installed = healthy.installed(imbalance=Unknown("you may not read nodes"), replacement={ZONES: report})
    worst = examine(healthy.facts(installed=installed))[0]
    assert (worst.check, worst.level) == ("spread", "warn") and worst.what.endswith("`safe replace safe-1`")


VOLUMES = st.sampled_from(["local", "zonal", "network", "none"])
LAYOUTS = st.text("abc", min_size=5, max_size=8)


@pytest.mark.extended
@settings(max_examples=15)
@given(st.sampled_from([3, 5]), LAYOUTS, VOLUMES)
def test_each_command_that_doctor_names_reduces_the_majority(members: int, layout: str, volumes: str) -> None:
    world = World(members, zones=layout, volumes=volumes)

    def largest() -> int:
        return max(map(zones(world).count, "abc"))

    while warnings := doctor_warnings(world):
        before = largest()
        assert zone_report(world)
        assert replace(world, re.findall(r"safe-\d", warnings[0].remedy)[0]) == ""
        assert largest() == before - 1 and len(set(map(world.machine, world.names))) == members
    free = world.all("nodes").keys() - set(map(world.machine, world.names))
    assert 2 * largest() < members or all(zones(world).count(world.zone(each)) + 1 >= largest() for each in free)
    assert not zone_report(world)


@pytest.mark.extended
@settings(max_examples=25)
@given(
    layout=st.text("abcd-", min_size=4, max_size=7),
    rule=st.sampled_from([require_spread, require_anti_affinity, lambda world: None]),
    manual=st.booleans(),
)
def test_a_member_is_deleted_exactly_if_its_pod_can_be_scheduled(layout: str, rule: Any, manual: bool) -> None:
    world = World(zones=layout)
    rule(world)
    world.off("m2")
    allowed = [each for each in world.all("nodes") if each != "m2" and world.allows("safe-2", each)]
    free = [each for each in allowed if each not in ("m0", "m1")]
    replace(world, "safe-2") if manual else world.run()
    assert bool(world.deleted) == bool(allowed if manual else free) == ("safe-2" in world.up())
    if any(world.zone(each) not in ("", *layout[:2]) for each in free):
        assert world.zone(world.machine("safe-2")) not in set(layout[:2])
