"""Three drivers and real hubs follow the applier of a secret: what they wait for, and what releases a version."""

import pytest
from msgspec.structs import replace

from raftsafe.model.attributes import KEPT
from raftsafe.node.store import commands as c
from raftsafe.node.store.overlap import slots_full_error
from raftsafe.node.store.rules import Action
from raftsafe.node.writes.editor import Edited, Editor
from raftsafe.node.writes.generated.steps import replace_now

from .world import APPLIER, NAME, NODES, REREADS, VERIFY, ApplierWorld, World


@pytest.fixture
def world():
    return ApplierWorld()


async def test_application_gets_a_version_only_after_the_applier_has_verified_it(world):
    world.applier_reports()
    world.rotate()
    await world.run()
    assert (world.version_of("applier"), world.version_of("web"), world.record.applying.cause) == (3, 2, "behind")
    world.applier_reports()
    await world.run()
    assert world.record.applying is None and world.version_of("web") == 3


async def test_confirmation_of_the_applier_does_not_count_for_the_applications(world):
    world.rotate()
    world.applier_reports()
    rotation = await world.run(passes=8)
    assert (world.record.version, rotation.step, rotation.waiting) == (3, "next", (("shop/web", "behind"),))


async def run_rotation(world, settings, *, is_recreated=False, **report):
    """Start a rotation, and let many overlaps pass in which the applier and the files of `web` get each version."""
    if not world.record.rotation.step:
        world.rotate()
    for _ in range(8):
        world.applier_reports()
        world.reports("web", **report)
        world.exists("web", settings=settings)
        if is_recreated:
            world.listed["web"]["metadata"]["creationTimestamp"] = "2100-01-01T00:00:00Z"
        await world.run(seconds=1000)
    return world.record.rotation


@pytest.mark.parametrize(
    ("settings", "report", "reason"),
    [
        ({"SAFE_ENV": "key"}, {"pinned": [NAME], "started": {NAME: 2}}, "needs_restart"),
        ({}, {}, "no_notify"),
        (VERIFY, {}, "no_notify"),
    ],
    ids=["variable", "file", "file and health check"],
)
async def test_login_stays_until_a_pod_without_notify_is_recreated(world, settings, report, reason):
    rotation = await run_rotation(world, settings, **report)
    assert (rotation.step, rotation.waiting) == ("next", (("shop/web", reason),))
    assert not (await run_rotation(world, settings, is_recreated=True)).step


async def test_pod_without_notify_that_started_before_the_new_login_keeps_the_old_one_valid(world):
    world.rotate()
    world.rotate()
    rotation = await run_rotation(world, {})
    assert (rotation.step, rotation.confirmed_ms, rotation.waiting) == ("previous", 0, (("shop/web", "no_notify"),))


@pytest.mark.parametrize("settings", [REREADS, {"SAFE_NOTIFY": "signal HUP web"}])
async def test_rotation_needs_no_restart_of_a_pod_that_reloads(world, settings):
    assert not (await run_rotation(world, settings)).step


async def test_rotation_without_an_applier_does_not_wait_for_a_pod_without_notify():
    world = World()
    world.start()
    world.reports("web")
    world.exists("web", settings={})
    assert (await world.run()).step == "previous"


def pending(world):
    world.applier_reports()
    world.disconnect("applier-1")
    del world.listed["applier-1"]["spec"]["nodeName"]


def revoked(world):
    world.applier_reports()
    world.do(c.Grant(**world.origin(), name=NAME, grants=("shop/web",)))
    world.do(c.Revoke(**world.origin(), name=NAME, grants=("shop/*",)))


def one_of_two_behind(world):
    world.applier_reports()
    world.applier_reports("applier-2", version=2)


def checked_by_init_container(world):
    """Only the request of `verify` makes an applier apply a version."""
    world.applier_reports(settings={"SAFE_NOTIFY": "restart", "SAFE_VERIFY": "container check"})
    world.listed["applier-1"]["spec"]["initContainers"].append({"name": "check"})


def api_server_down(world):
    world.applier_reports()
    world.status = 503


@pytest.mark.parametrize(
    ("trouble", "cause"),
    [
        (lambda world: None, "absent"),
        (pending, "absent"),
        (revoked, "not_granted"),
        (lambda world: world.applier_reports(settings={}), "no_verify"),
        (checked_by_init_container, "no_verify"),
        (lambda world: world.applier_reports(unwell="the answer was 503"), "unhealthy"),
        (lambda world: world.applier_reports(told=1), "not_notified"),
        (one_of_two_behind, "behind"),
        (api_server_down, "unknown"),
    ],
)
async def test_new_value_waits_with_the_cause_while_the_applier_cannot_confirm(world, trouble, cause):
    world.rotate(replace_now)
    trouble(world)
    await world.run(passes=10, seconds=60)
    assert (world.record.applying.cause, world.version_of("web")) == (cause, 2)


async def test_rotation_ends_only_when_the_applier_has_removed_the_old_value(world):
    world.rotate()
    for _ in range(2):  # the steps next and previous
        world.applier_reports()
        await world.run()
        world.reports("web")
        await world.run()
    world.time += 3600
    await world.run(passes=8)
    assert (world.record.version, world.version_of("web")) == (5, 5), "applications need not wait for a removal"
    assert world.record.applying.cause == "behind"
    world.applier_reports()
    await world.run()
    assert world.record.applying is None


async def test_rollback_to_values_that_the_applier_still_accepts_does_not_wait(world):
    world.rotate()
    world.do(c.Rollback(**world.origin(), name=NAME, to=2))
    await world.run()
    assert world.version_of("web") == 4


async def test_rollback_waits_if_the_applier_may_have_removed_its_values(world):
    world.rotate(replace_now)
    world.do(c.Rollback(**world.origin(), name=NAME, to=2))
    await world.run()
    assert world.version_of("web") == 2


async def test_released_version_stays_in_the_history_however_many_versions_wait(world):
    for _ in range(15):
        world.rotate(replace_now)
    assert world.version_of("web") == 2
    assert world.store.load(world.store.capture()).records[NAME] == world.record


async def test_new_leader_confirms_a_version(world):
    world.rotate()
    await world.run()
    world.leader = NODES[1]
    world.applier_reports()
    await world.run()
    assert world.record.applying is None


@pytest.mark.parametrize("cause", ["added", "replaced", "forced"])
async def test_staged_value_is_not_promoted_past_an_applier_that_has_not_confirmed_it(world, cause):
    def set_applier(applier):
        world.do(c.PatchMeta(**world.origin(), name=NAME, attributes=replace(KEPT, applier=applier)))

    set_applier({"added": None, "replaced": "shop/former", "forced": APPLIER}[cause])
    world.rotate()
    if cause != "added":
        outcome = "forced" if cause == "forced" else "confirmed"
        world.do(c.NoteApplier(**world.origin(), name=NAME, index=world.record.index, version=3, outcome=outcome))
    set_applier(APPLIER)
    world.reports("web")
    await world.run(passes=8)
    assert (world.record.version, world.version_of("web")) == (4, 3)
    world.applier_reports()
    await world.run()
    assert world.version_of("web") == 4


async def test_pods_that_hold_up_the_released_version_are_tracked_while_another_waits(world):
    for _ in range(2):
        world.rotate()
        world.applier_reports()
        await world.run()
    assert world.record.rotation.waiting == (("shop/web", "behind"),)
    editor = Editor(world.keyring, world.keyring, world, world.origin(), NAME)
    edited = Edited({**editor.decrypt(world.record), "host": b"other"}, KEPT, world.record.rotation)
    world.do(editor.command(world.record, Action.PATCH, lambda _: edited))
    world.disconnect("web")
    del world.listed["web"]
    await world.run(passes=8)
    assert world.record.awaits_applier and "shop/web" not in slots_full_error(world.record, world.wall_ms()).message
    assert world.record.released().rotation.confirmed_ms
