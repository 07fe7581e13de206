"""Restores of generated secrets: into a store that Git has filled, and while a canary or a rotation is in progress."""

import asyncio
import base64

import pytest
from msgspec.structs import replace

from raftsafe.model.attributes import NONE
from raftsafe.node.backup.header import RECOVERY_KEY, recovery_id

from .backups import PRIVATE, encoded, restored, stored, transfer
from .canary_steps import release, settle
from .rotation_steps import NAME, OTHER, PATH, RECIPE, USER, apply, rotate, row

pytestmark = pytest.mark.slow

DAY_MS = 86_400_000
PUBLIC = PRIVATE.public_key().public_bytes_raw()
ROTATION_STATES = {
    "idle": (),
    "next": ("stage",),
    "previous": ("stage", "force"),
    "overlap time": ("stage", "force", "force"),
    "canary of next": ("canaries", "stage"),
    "released next": ("canaries", "stage", "release"),
    "canary of previous": ("canaries", "stage", "pass", "force"),
    "canary of a written field": ("stage", "write"),
    "paused canary of a written field": ("stage", "pause"),
}
"""The actions that take a new generated secret to each state."""


@pytest.fixture
async def other(make_api):
    async with make_api() as other:
        yield other


async def enter(store, state):
    """Creates the secret as Git does, and takes it to `state`."""
    actions = ROTATION_STATES[state]
    await apply(store, fields=USER, rotate_canary="canaries" in actions or None, **RECIPE)
    for action in actions:
        if action == "stage":
            assert (await rotate(store)).status == 200
        elif action == "force":
            assert (await rotate(store, force=True)).status == 200
        elif action in ("write", "pause"):
            await apply(store, fields=OTHER, canary=True, pause=action == "pause", **RECIPE | {"rotate_every": "7d"})
        elif action != "canaries":
            await (settle if action == "pass" else release)(store)


def edit_rotations(store, **changes):
    """Changes the rotation of the secret, and that of the version before its canary."""
    record = store.node.store.get(NAME)
    canary = record.trying and replace(record.canary, rotation=replace(record.canary.rotation, **changes))
    stored(store, NAME, rotation=replace(record.rotation, **changes), canary=canary)


def settled(store):
    record = store.node.store.get(NAME)
    record = record.former() if record.trying else record
    return record, store.node.keyring.open_value(NAME, record.generation, record.write_id, record.sealed)


async def backup(store):
    await store.put(RECOVERY_KEY, base64.b64encode(PUBLIC))
    return (await transfer(store, "GET", "/v1/backup"))[1]


async def backup_before(store, newer):
    """Return a backup of `store`, and let the secret in `newer` look as if Git had recreated it afterwards."""
    data = await backup(store)
    if newer.node.store.get(NAME):
        now_ms = newer.node.clock.wall_ms()
        stored(newer, NAME, created_ms=now_ms, updated_ms=now_ms)
    return data


def notes(answer):
    return " ".join(note["note"] for note in answer["notes"])


@pytest.mark.extended
@pytest.mark.parametrize("mode", ["empty", "recreated", "replace"])
@pytest.mark.parametrize("state", ROTATION_STATES)
async def test_restore_of_an_old_backup_keeps_fields_and_step_and_restarts_the_timers(api, other, state, mode):
    if mode != "empty":
        await apply(other, fields=USER, **RECIPE)
    await enter(api, state)
    edit_rotations(api, rotated_ms=api.node.clock.wall_ms() - 90 * DAY_MS)
    (saved, saved_fields), data = settled(api), await (backup(api) if mode == "replace" else backup_before(api, other))
    query, began_ms = {"replace": "true"} if mode == "replace" else {}, other.node.clock.wall_ms()
    planned, done = await restored(other, data, dry_run="true", **query), await restored(other, data, **query)

    record, step = other.node.store.get(NAME), saved.rotation.step
    assert (other.node.value(NAME), record.rotation.step, record.trying) == (saved_fields, step, None)
    assert record.rotation.waits_for_pods == bool(step) == ("rotation continues" in notes(done))
    if step:
        assert record.rotation.since_ms >= began_ms
    if step != "next":
        assert record.rotation.next_ms(NAME, record.attributes) > began_ms + 26 * DAY_MS and "restarts" in notes(done)
    assert planned["notes"] == done["notes"]
    if api.node.store.get(NAME).trying:
        assert record.history[-1].mark == "superseded"
    await restored(other, data, **query)
    assert other.node.store.get(NAME) is record


@pytest.mark.parametrize(("age_days", "restarts"), [(10, False), (29, True)])
async def test_restore_restarts_the_period_only_if_a_rotation_is_nearly_due(api, other, age_days, restarts):
    await enter(api, "idle")
    rotated_ms = api.node.clock.wall_ms() - age_days * DAY_MS
    edit_rotations(api, rotated_ms=rotated_ms)
    answer = await restored(other, await backup(api))
    assert (other.node.store.get(NAME).rotation.rotated_ms != rotated_ms) == restarts == bool(answer["notes"])


@pytest.mark.parametrize("query", [{}, {"replace": "true"}], ids=["recreated", "replace"])
@pytest.mark.parametrize("state", [state for state in ROTATION_STATES if state != "idle"])
async def test_restore_cancels_the_change_in_progress_and_says_so(api, other, state, query):
    await enter(other, state)
    edit_rotations(other, provisional=True)  # as if the schedule had taken the steps
    await enter(api, "idle")
    answer = await restored(other, await backup_before(api, other), **query)
    record = other.node.store.get(NAME)
    assert other.node.value(NAME) == api.node.value(NAME) and "the restore cancels" in notes(answer)
    assert (record.trying, record.rotation.step, record.attributes.rotate_every) == (None, "", "30d")


async def test_recreated_secret_without_overlap_takes_only_the_current_value_of_a_step(api, other):
    await apply(other, generate=RECIPE["generate"])
    await enter(api, "next")
    answer = await restored(other, await backup_before(api, other))
    assert other.node.value(NAME) == {"key": row(api)[1]} and not answer["notes"]


async def test_recreated_secret_gets_generated_values_grants_and_window_once(api, other):
    await apply(other, fields=OTHER, **RECIPE)
    expires_ms = api.node.clock.wall_ms() + DAY_MS
    await apply(api, fields=USER, grants=["shop/web"], expires_ms=expires_ms, **RECIPE)
    data = await backup_before(api, other)
    assert (await restored(other, data))["replaced_names"] == [NAME]
    record, index = other.node.store.get(NAME), other.node.store.index
    assert other.node.value(NAME) == api.node.value(NAME) | {"user": b"other"}
    assert (record.grants, record.attributes.expires_ms) == (("shop/web",), expires_ms)
    await restored(other, data)
    assert other.node.store.index == index


@pytest.mark.parametrize(
    ("in_backup", "in_standby"), [([b"a"], [b"a"]), ([b"a", b"b"], [b"a"]), ([b"a"], [b"a", b"b"])]
)
async def test_standby_with_a_written_value_from_the_same_history_gets_its_grants(api, other, in_backup, in_standby):
    for value in in_standby:
        await apply(other, **encoded(value))
    stored(other, NAME, created_ms=1)
    for value in in_backup:
        await apply(api, **encoded(value), grants=["shop/web"])
    assert (await restored(other, await backup(api)))["regranted_names"] == [NAME]
    assert (other.node.store.get(NAME).grants, other.node.value(NAME)) == (("shop/web",), {"value": in_standby[-1]})


async def test_recreated_secret_with_a_written_value_gets_no_schedule_from_the_backup(api, other):
    await api.put(NAME, b"same", grants=["shop/web"])
    await api.call("PATCH", PATH, {"generate": {"value": "bytes:8"}, "rotate_every": "1h"})
    data = await backup(api)
    await apply(other, **encoded(b"same"))
    assert (await restored(other, data))["regranted_names"] == [NAME]
    assert other.node.store.get(NAME).attributes == NONE


@pytest.mark.parametrize("query", [{"dry_run": "true"}, {}])
@pytest.mark.parametrize("has_own_key", [False, True])
async def test_restore_names_the_recovery_key_of_later_backups(api, other, has_own_key, query):
    own = bytes(range(32))
    if has_own_key:
        await other.put(RECOVERY_KEY, base64.b64encode(own))
    answer = await restored(other, await backup(api), **query)
    assert answer["recovery_keys_in_use"] == [recovery_id(own if has_own_key else PUBLIC)]
    assert answer["recovery_key_restored"] is not has_own_key


@pytest.mark.parametrize("query", [{}, {"replace": "true"}], ids=["plain", "replace"])
@pytest.mark.parametrize(
    ("there", "here", "scheduled", "applied"),
    [
        ({}, None, 0, 0),
        ({"rotate_every": "30d"}, None, 1, 0),
        ({"applier": "shop/applier", "allow_suspicious": True}, None, 0, 1),
        ({"rotate_every": "30d", "applier": "shop/applier", "allow_suspicious": True}, {}, 1, 1),
    ],
)
async def test_every_restore_of_another_stores_backup_names_what_both_would_change(
    api, other, query, there, here, scheduled, applied
):
    unscheduled = {"generate": RECIPE["generate"], "overlap": "1h"}
    await apply(api, **unscheduled | there)
    if here is not None:
        await apply(other, **unscheduled | here)
    data = await backup_before(api, other)
    names = {"scheduled_names": [NAME] * scheduled, "applied_names": [NAME] * applied}
    expected = {"scheduled": scheduled, "applied": applied, **names} if there else None
    for attempt in ({"dry_run": "true"}, {}, {}):
        assert (await restored(other, data, **query | attempt)).get("shared") == expected
    assert "shared" not in await restored(api, data, **query)


async def test_a_restore_names_a_schedule_that_only_this_store_has(api, other):
    await apply(api, generate=RECIPE["generate"])
    await apply(other, **RECIPE)
    assert (await restored(other, await backup_before(api, other)))["shared"]["scheduled_names"] == [NAME]


async def later_backup(store):
    """Return a backup whose time is after that of every write so far."""
    await asyncio.sleep(0.002)
    return await backup(store)


@pytest.mark.parametrize("query", ["", "dry_run=true", "verify_only=true", f"only={NAME}"])
@pytest.mark.parametrize("is_newer_than_backup", [False, True])
async def test_backup_of_a_store_that_ran_beside_this_one_replaces_no_generated_value(
    api, other, query, is_newer_than_backup
):
    await apply(api, **RECIPE)
    await (other.put("payments/older", b"value") if is_newer_than_backup else apply(other, **RECIPE))
    data = await later_backup(api)
    await apply(other, **RECIPE)
    index = other.node.store.index
    status, answer = await transfer(other, "POST", f"/v1/backup/restore?{query}", data)
    assert (status, other.node.store.index) == (409, index)
    assert NAME.encode() in answer and b"--replace" in answer


async def test_backup_of_a_store_that_ran_beside_this_one_restores_what_the_user_asks_for(api, other):
    await apply(api, **RECIPE)
    await api.put("payments/missing", b"value")
    await apply(other, **RECIPE)
    data = await later_backup(api)
    own = other.node.value(NAME)
    assert (await restored(other, data, only="payments/missing"))["restored"] == 1
    await restored(other, data, replace="true", verify_only="true")
    assert other.node.value(NAME) == own
    await restored(other, data, replace="true")
    assert other.node.value(NAME) == api.node.value(NAME)


async def test_backup_of_a_store_that_ran_beside_this_one_grants_no_other_value(api, other):
    await api.put(NAME, b"staging", grants=["shop/web"])
    await other.put("payments/older", b"value")
    data = await later_backup(api)
    await apply(other, **encoded(b"production"))
    assert (await restored(other, data))["kept_names"] == [NAME]
    assert other.node.store.get(NAME).grants == ()


async def test_earlier_restore_does_not_make_a_new_store_look_older_than_the_backup(api, other):
    await apply(api, **RECIPE)
    await api.put("payments/urgent", b"value")
    data = await later_backup(api)
    await apply(other, **RECIPE)
    await restored(other, data, only="payments/urgent")
    assert (await restored(other, data))["replaced_names"] == [NAME]
    assert other.node.value(NAME) == api.node.value(NAME)
