"""Rotations in a store of three nodes: real drivers, hubs, keyring and store, with a log that is applied at once."""

import asyncio
import json
import logging
import random
from collections import Counter
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftsafe.dev import reviews
from raftsafe.model.attributes import KEPT, NONE
from raftsafe.model.levels import LOWEST_WRITABLE, Level
from raftsafe.node.kube import census
from raftsafe.node.rotations import driver
from raftsafe.node.rotations.turns import MAX_TRACKED_STEPS
from raftsafe.node.store import commands as c
from raftsafe.node.store.levels import RELEASES
from raftsafe.node.store.rotation import Rotation
from raftsafe.node.writes.generated.steps import next_step

from ....fakes.plans import passed
from .world import NAME, NODES, World

DAY = 86_400


@pytest.fixture
def world():
    return World()


async def test_each_step_waits_for_the_pods_and_the_last_for_the_overlap(world):
    world.start()
    world.reports("web-1", version=1)
    assert (await world.run()).waiting == (("shop/web-1", "behind"),)
    world.reports("web-1")
    assert ((await world.run()).step, world.record.version) == ("previous", 3)
    assert not (await world.run(seconds=DAY)).confirmed_ms, "the overlap begins when all pods use the new value"
    world.reports("web-1")
    assert (await world.run()).confirmed_ms
    world.leader = NODES[2]
    assert (await world.run(1, 3500)).step == "previous"
    assert ((await world.run(1, 100)).step, world.record.version) == ("", 4)


@pytest.mark.parametrize(
    ("said", "reason"),
    [
        ({"told": 0}, "not_notified"),
        ({"notify": "connection refused", "unwell": "connection refused"}, "not_notified"),
        ({"unwell": "503"}, "unhealthy"),
        ({"render": "a template fails"}, "behind"),
        ({"pinned": [NAME], "started": {NAME: 1}}, "needs_restart"),
        ({"pinned": [NAME], "started": None}, "needs_restart"),
    ],
)
async def test_pod_that_only_has_the_files_does_not_confirm_the_step(world, said, reason):
    world.start()
    world.reports("web-1", **said)
    world.reports("web-2", pinned=[NAME], started={})
    assert ((await world.run()).waiting, world.record.version) == ((("shop/web-1", reason),), 2)


async def test_a_pod_that_exists_holds_the_step_until_it_is_deleted(world):
    world.start()
    world.exists("silent")
    world.exists("once", init=True)
    assert (await world.run()).waiting == (("shop/once", "needs_restart"), ("shop/silent", "disconnected"))
    index = world.record.index
    world.leader, world.away = NODES[1], {NODES[0]}
    assert (await world.run(8, DAY)).is_overdue(NAME, world.record.attributes, world.wall_ms())
    assert (world.record.version, world.record.index, world.record.edited) == (2, index, index - 1)
    del world.listed["silent"]
    world.listed["once"]["metadata"]["creationTimestamp"] = "2100-01-01T00:00:00Z"
    await world.run(3, 60)
    assert world.record.version == 3


@pytest.mark.parametrize("variables", ["key", "db, shop/key", "web=key:* ; job=db"])
async def test_a_sidecar_that_does_not_report_its_variables_holds_the_step_until_its_pod_is_recreated(world, variables):
    """As one of 0.2.0. Its files are current, and its application has the values that it started with."""
    world.start()
    for pod, env, pinned in (("old", variables, []), ("other", "keys,bank/key", []), ("new", variables, [NAME])):
        world.reports(pod, pinned=pinned, started={} if pinned else None)
        world.listed[pod]["spec"]["initContainers"][0]["env"].append({"name": "SAFE_ENV", "value": env})
    assert ((await world.run()).waiting, world.record.version) == ((("shop/old", "needs_restart"),), 2)
    world.listed["old"]["metadata"]["creationTimestamp"] = "2100-01-01T00:00:00Z"
    await world.run(3, 60)
    assert world.record.version == 3


async def test_an_init_pod_that_started_during_the_canary_holds_the_step(world):
    """It got the version before."""
    world.put(overlap="1h", rotate_canary=True)
    world.do(next_step(world.keyring, world.keyring, world, world.origin(), world.record).command)
    world.exists("once", init=True)
    world.listed["once"]["metadata"]["creationTimestamp"] = "2027-01-15T08:01:00Z"
    world.time += 120
    world.do(c.Settle(**world.origin(), name=NAME, index=world.record.index, verdict=passed()))
    assert ((await world.run()).waiting, world.record.version) == ((("shop/once", "needs_restart"),), 2)


@pytest.mark.parametrize("step", ["next", "previous"])
async def test_init_pod_that_started_between_backup_and_restore_holds_the_restored_step(world, step):
    world.put(overlap="1h")
    world.exists("once", init=True)
    world.listed["once"]["metadata"]["creationTimestamp"] = "2027-01-15T08:01:00Z"
    world.time += 120
    resumed = Rotation(world.record.written_ms, step, since_ms=world.wall_ms())
    world.do(c.NoteRotation(**world.origin(), name=NAME, index=world.record.index, rotation=resumed))
    assert ((await world.run()).waiting, world.record.version) == ((("shop/once", "needs_restart"),), 1)


async def test_nothing_advances_without_the_list_of_pods(world):
    world.start()
    world.status = 403
    assert "let store nodes list pods" in (await world.run()).waiting[0][1] and world.record.version == 2


async def test_step_waits_for_the_report_of_each_connected_node(world):
    world.start()
    world.drivers[NODES[2]] = SimpleNamespace(run_pass=lambda: asyncio.sleep(0))
    assert (await world.run()).waiting == (("", "safe-2 has not reported its pods"),)


async def test_stale_node_does_not_hold_up_a_step_but_its_pods_do(world):
    world.start()
    world.exists("web-1")
    world.drivers[NODES[2]] = SimpleNamespace(run_pass=lambda: asyncio.sleep(0))
    world.announced[NODES[2]] = {"stale": True}
    assert (await world.run()).waiting == (("shop/web-1", "disconnected"),)
    world.reports("web-1")
    assert ((await world.run()).step, world.record.version) == ("previous", 3)


@pytest.mark.parametrize("bound", ["expires_ms", "not_before_ms"])
@pytest.mark.parametrize(
    ("pod", "reason"),
    [
        ({"pinned": [NAME], "started": {NAME: 1}}, "needs_restart"),
        ({"pinned": [NAME], "started": None}, "needs_restart"),
        ({"version": 1, "has_files": True}, "behind"),
        ({"pinned": [NAME], "started": {NAME: 2}}, ""),
        ({"pinned": [NAME], "started": {}}, ""),
        ({}, ""),
    ],
)
async def test_outside_the_window_only_pods_that_use_an_older_version_hold_up_the_step(world, bound, pod, reason):
    world.start()
    window = {bound: world.wall_ms() + (1 if bound == "expires_ms" else DAY * 1000)}
    world.do(c.PatchMeta(**world.origin(), name=NAME, attributes=replace(KEPT, **window)))
    world.reports("web-1", **{"has_files": False, **pod})
    rotation = await world.run()
    if reason:
        assert (rotation.waiting, world.record.version) == ((("shop/web-1", reason),), 2)
    else:
        assert world.record.version > 2


async def test_step_whose_answer_is_lost_is_audited(world, caplog):
    caplog.set_level(logging.INFO, logger="audit")
    world.put(rotate_every="1d")
    world.answers_lost = True
    await world.run(1, DAY)
    (line,) = [json.loads(line.message) for line in caplog.records if line.name == "audit"]
    assert (line["event"], line["step"], line["secret"], line["version"]) == ("rotation.step", "replace", NAME, 2)


async def test_stuck_rotations_do_not_block_others(world):
    for number in range(MAX_TRACKED_STEPS + 8):
        world.start(f"shop/a{number}")
    world.start()
    world.exists("silent")
    world.listed["silent"]["spec"]["initContainers"][0]["env"].append(
        {"name": "SAFE_SECRETS", "value": ",".join(f"shop/a{number}" for number in range(99))}
    )
    await world.run(8)
    assert world.record.version > 2 and world.store.get("shop/a0").version == 2


async def test_overdue_secret_rotates_once_after_an_outage(world):
    world.put(rotate_every="1d")
    await world.run(1, 0.89 * DAY)
    assert world.record.version == 1
    await world.run(1, 30 * DAY)
    await world.run()
    assert world.record.version == 2 and not world.lists


async def test_a_refused_rotation_keeps_the_value_and_resumes_by_itself(world):
    world.put(rotate_every="1d")
    world.do(c.SetQuota(**world.origin(), limits=(("shop", "bytes", 1),)))
    assert "limit of 1 bytes" in (await world.run(1, DAY)).failure
    index = world.record.index
    await world.run(4, driver.RETRY_REFUSED_SECONDS)
    assert (world.record.version, world.record.index) == (1, index)
    world.do(c.SetQuota(**world.origin(), limits=(("shop", "bytes", None),)))
    assert ((await world.run(1, driver.RETRY_REFUSED_SECONDS + 1)).failure, world.record.version) == ("", 2)


async def test_a_short_period_with_many_pods_is_slowed_down_and_other_namespaces_are_not(world):
    for name in (NAME, "quiet/key"):
        world.put(name, grants=(name.replace("key", "web"),), rotate_every="1s")
    for number in range(600):
        world.reports(f"web-{number}", NODES[0])
    await world.run(8, 1.0)
    assert (world.record.version, world.store.get("quiet/key").version) == (3, 9)


async def test_a_deleted_secret_is_not_rotated(world):
    world.put(rotate_every="1d")
    world.do(c.Delete(**world.origin(), name=NAME))
    await world.run(2, DAY)
    assert world.record.version == 1 and not world.record.rotation.failure


def test_a_thousand_secrets_with_one_period_are_spread_out():
    monthly, start = replace(NONE, rotate_every="30d"), 1_800_000_000_000
    hours = Counter((Rotation(start).next_ms(f"shop/key-{n}", monthly) - start) // 3_600_000 for n in range(1000))
    assert min(hours) >= 27 * 24 and max(hours) <= 30 * 24 and len(hours) >= 70 and max(hours.values()) < 35


def test_due_steps_alternate_between_namespaces():
    due = [(at, SimpleNamespace(name=name)) for at, name in enumerate(("a/1", "a/2", "a/3", "b/1", "c/1", "b/2"))]
    random.Random(1).shuffle(due)
    assert [one.name for one in driver.interleave_namespaces(due)] == ["a/1", "b/1", "c/1", "a/2", "b/2", "a/3"]


@pytest.mark.parametrize(
    ("grants", "lists"),
    [
        ([], []),
        (["a/x", "b/*", "*/y"], [("*", "y"), ("a", "x"), ("b", "*")]),
        (["a/x", "a/y", "a/z"], [("a", "*")]),
        (["*/x", "*/y"], [("*", "*")]),
        ([f"n{number}/x" for number in range(9)], [("*", "*")]),
    ],
)
def test_scopes_cover_all_granted_pods_with_few_lists(grants, lists):
    assert census.scopes(grants) == lists


async def test_census_reads_every_page(world, monkeypatch):
    api = reviews.ReviewApi(lambda token: None)
    api.pods = {name: reviews.pod("shop", "web", name, "one", {"SAFE_TARGET": "/files"}) for name in "abcde"}

    async def request(method, path, most):
        namespace, query = reviews.PODS.fullmatch(path).groups()
        return 200, {}, json.dumps(api._list_pods(namespace, reviews.parse_qs(query))).encode()

    monkeypatch.setattr(census, "PODS_PER_PAGE", 2)
    world.put()
    found = await census.Census(SimpleNamespace(request=request), "", world).of(world.record)
    assert [pod.name for pod in found] == list("abcde")


@pytest.mark.parametrize("first", ["user:test", "schedule:"])
async def test_only_a_step_that_a_schedule_begins_has_it_as_its_author(world, first):
    if first == "schedule:":
        world.put(overlap="1h", rotate_every="30d")
        await world.run(1, 30 * DAY)
    else:
        world.start()
    await world.run(12, 3600)
    _, *steps = (*world.record.history, world.record)
    assert [step.author for step in steps] == [first, "rotation:", "rotation:"]


@pytest.mark.parametrize("level", range(Level.SECRET_ROTATION, LOWEST_WRITABLE))
async def test_rotation_of_a_lower_level_waits_for_the_rise_and_then_ends(level):
    world = World(level)
    world.start()
    world.reports("web-1")
    index = world.store.index
    await world.run(seconds=DAY)
    assert world.store.index == index
    world.do(c.RaiseLevel(**world.origin(), level=LOWEST_WRITABLE, release=RELEASES[LOWEST_WRITABLE]))
    assert (await world.run()).step == "previous"
    world.reports("web-1")
    assert (await world.run()).confirmed_ms
    assert (await world.run(1, 3600)).step == ""
