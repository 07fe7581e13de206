"""Drains: replacing every machine needs no person, and a reboot costs no volume. Every deletion is judged."""

from collections.abc import Callable
from typing import Any

import pytest

from .judge import Judged
from .obstacles import BOTH, OBSTACLES, is_replaced
from .world import WAIT, World


def drained(volumes: str = "local", zones: str = "") -> Judged:
    world = Judged(3, 1, volumes, zones)
    world.happens("drain", 1)
    return world


@pytest.mark.parametrize("fate", [[], ["off"], ["off", "remove"]], ids=["cordoned", "turned off", "deleted"])
@pytest.mark.parametrize(
    ("volumes", "new_zones", "kept"), [("local", "abc", False), ("zonal", "abc", True), ("zonal", "def", False)]
)
def test_every_machine_is_replaced_without_a_person(fate: list[str], volumes: str, new_zones: str, kept: bool) -> None:
    world = Judged(3, 0, volumes, "abc")
    disks = list(map(world.disk, world.names))
    for number, zone in enumerate(new_zones):
        world.add_machine(f"n{number}", zone)
        for kind in ["drain", *fate]:
            world.happens(kind, sorted(world.all("nodes")).index(f"m{number}"))
        world.run()
        assert len(world.up()) == 3, "the disruption budget would hold the next drain"
    assert sorted(map(world.machine, world.names)) == ["n0", "n1", "n2"]
    assert (list(map(world.disk, world.names)) == disks) == kept == (not world.deleted)


def test_machines_that_are_all_cordoned_first_lose_only_drained_members() -> None:
    world = World(machines=6)
    for number in range(3):
        world.cordon(f"m{number}")
    world.run(10 * WAIT)
    assert not world.deleted
    for number in range(3):
        world.drain(f"m{number}")
        world.run()
        assert len(world.up()) == 3 and world.deleted[2 * number :] == [f"data-safe-{number}", f"safe-{number}"]


def test_drained_member_is_replaced_only_after_the_wait() -> None:
    world = drained()
    world.run(WAIT - 20)
    note = world.note("safe-1")
    assert not world.deleted and "m1 has been cordoned since 2027-01-15 08:00:01 UTC" in note
    assert "until 2027-01-15 08:15:01 UTC to be uncordoned; `safe replace safe-1` does not wait" in note
    world.run(20)
    assert world.deleted == BOTH and is_replaced(world)


@pytest.mark.parametrize(("volumes", "zones"), [("local", ""), ("zonal", "abcd")])
def test_reboot_costs_no_volume_if_each_of_its_steps_is_shorter_than_the_wait(volumes: str, zones: str) -> None:
    world = drained(volumes, zones)
    for step in (world.off, world.on, world.uncordon):
        world.run(WAIT - 60)
        step("m1")
    world.run(10 * WAIT)
    assert not world.deleted and is_replaced(world, "m1")


def test_second_drain_gets_its_own_wait_although_safe_control_missed_the_end_of_the_first() -> None:
    world = drained()
    world.run(60)
    world.uncordon("m1")
    world.kubernetes()
    world.now += 10 * WAIT
    world.drain("m1")
    world.run(WAIT - 60)
    assert not world.deleted


def test_old_cordon_in_the_zone_does_not_shorten_the_wait() -> None:
    world = drained("zonal", "abcb")
    world.run(10 * WAIT)
    assert world.machine("safe-1") == "m3"
    world.add_machine("m4", "d")
    world.drain("m3")
    world.run(WAIT - 60)
    world.off("m3")
    world.run(WAIT - 60)
    assert not world.deleted


@pytest.mark.parametrize(("obstacle", "reason"), OBSTACLES[:-1], ids=[reason for _, reason in OBSTACLES[:-1]])
def test_what_keeps_a_failed_member_keeps_a_drained_one(obstacle: Callable[[World], Any], reason: str) -> None:
    world = drained()
    obstacle(world)
    world.run(10 * WAIT, rounds=2)
    assert not world.deleted and reason in world.note("safe-1")


def test_drained_member_stays_if_replacement_is_off() -> None:
    world = drained()
    world.run(10 * WAIT, after=None)
    assert not world.deleted and "is off; run `safe replace safe-1`" in world.note("safe-1")


@pytest.mark.parametrize("sign", ["the next is cordoned", "deleted"])
def test_upgrade_is_held_for_a_third_of_the_wait(sign: str) -> None:
    world = drained()
    if sign == "deleted":
        world.off("m1")
        del world.all("nodes")["m1"]
    else:
        world.cordon("m2")
    world.run(WAIT / 3 - 20)
    assert not world.deleted and "until 2027-01-15 08:05:0" in world.note("safe-1")
    world.run(20)
    assert world.deleted == BOTH and is_replaced(world)


def test_reboot_gets_the_whole_wait_although_the_next_machine_is_cordoned() -> None:
    world = drained()
    world.cordon("m2")
    for seconds, step in ((WAIT / 3, world.off), (WAIT, world.on), (WAIT / 3, world.uncordon)):
        world.run(seconds - 60)
        step("m1")
    world.run(10 * WAIT)
    assert not world.deleted and is_replaced(world, "m1")


def test_cordon_of_a_machine_without_a_member_does_not_shorten_the_wait() -> None:
    world = drained()
    world.add_machine("m4", "z0")
    world.cordon("m4")
    world.run(WAIT - 60)
    assert not world.deleted
