"""The report that a restart would lose the volumes of a quorum, from which RaftsafeCannotRestart fires."""

from typing import Any

import pytest

from raftsafe.control.controller.replacement import volumes

from .world import HOST, ZONE, World, only, stamp


def damage(world: World, name: str, how: str) -> None:
    claim = world.claim(name)
    if how == "is missing":
        del world.all("persistentvolumeclaims")[f"data-{name}"]
    elif how == "has no PersistentVolume":
        claim["status"] = {"phase": "Lost"}
    else:
        deleted = claim if how.startswith("is being") else world.all("persistentvolumes")[claim["spec"]["volumeName"]]
        deleted["metadata"]["deletionTimestamp"] = stamp(world.now)


@pytest.mark.parametrize(
    "how", ["is missing", "is being deleted", "has no PersistentVolume", "has a PersistentVolume that is being deleted"]
)
def test_report_exists_while_the_other_volumes_are_no_majority(how: str) -> None:
    world = World(zones="abcd")
    damage(world, "safe-0", how)
    world.control()
    assert not world.note("volumes")
    damage(world, "safe-2", how)
    world.control()
    assert f"safe-0 {how}" in world.note("volumes") and f"safe-2 {how}" in world.note("volumes")
    assert not world.deleted


def test_report_outlasts_other_changes_of_the_record_and_ends_with_a_replacement() -> None:
    world = World(zones="abcd")
    for name in ("safe-0", "safe-1"):
        damage(world, name, "is being deleted")
    world.control()
    world.command("safe-0")
    assert world.note("volumes")
    for name in ("safe-0", "safe-1"):
        world.claim(name)["metadata"].pop("deletionTimestamp")
    world.run()
    assert not world.note("volumes")


def test_no_report_without_volumes_or_before_the_first_start() -> None:
    ephemeral, new = World(volumes="none"), World()
    for name in new.names:
        new.claim(name)["status"], new.all("pods")[name]["status"] = {"phase": "Pending"}, {}
    for world in (ephemeral, new):
        world.control()
        assert not world.note("volumes")


def test_store_nodes_mount_the_report() -> None:
    pod = World().template
    (volume,) = (each for each in pod["volumes"] if each["name"] == "raftsafe-zone-report")
    paths = {item["key"]: item["path"] for item in volume["projected"]["sources"][0]["configMap"]["items"]}
    (mount,) = (each["mountPath"] for each in pod["containers"][0]["volumeMounts"] if each["name"] == volume["name"])
    assert {"name": "SAFE_VOLUME_REPORT_FILE", "value": f"{mount}/{paths['volumes']}"} in pod["containers"][0]["env"]


@pytest.mark.parametrize(
    ("spec", "is_local"),
    [
        ({"nodeAffinity": {"required": only(HOST, "short-name")}}, True),
        ({"nodeAffinity": {"required": only("topology.topolvm.io/node", "m1")}}, True),
        ({"hostPath": {"path": "/data"}}, True),
        ({"nodeAffinity": {"required": only(ZONE, "a")}}, False),
        ({"nfs": {}}, False),
    ],
)
def test_which_volumes_are_local(spec: dict[str, Any], is_local: bool) -> None:
    assert volumes.is_local({"spec": spec}, "m1") == is_local
