"""Generated fields over the API: what each route does to their values and to a rotation in progress."""

import pytest
from msgspec.structs import replace

from raftsafe.model.levels import Level
from raftsafe.node.store import commands

from .canary_steps import advance, settle
from .rotation_steps import NAME, OTHER, PATH, RECIPE, USER, apply, propose, rotate, row


@pytest.fixture
async def made(api):
    assert (await api.call("PUT", PATH, {"fields": USER, "grants": ["shop/web"], **RECIPE})).status == 200
    return api


def settled(api):
    """Return the fields that pods outside a canary get."""
    version = api.node.store.get(NAME).settled()
    return api.node.keyring.open_value(NAME, version.generation, version.write_id, version.sealed)


async def shown(api, **more):
    return (await api.call("GET", PATH, **more)).json.get("rotation")


async def test_a_secret_without_generated_fields_is_shown_and_audited_as_before(api, audited):
    await api.put(NAME)
    assert not {"rotation", *RECIPE} & {*(await api.call("GET", PATH)).json, *audited[0]}
    assert (await rotate(api)).code == "conflict"


@pytest.mark.parametrize(
    "body",
    [
        {"generate": {"key": "[z-a]"}},
        {"generate": {"key": "secret"}},
        {"generate": {f"k{number}": "bytes:4096" for number in range(3)}},
        {"generate": {"k" * 250: "bytes:8"}, "overlap": "1s"},
        {"generate": {"user": "bytes:8"}, "fields": USER},
        {"generate": {"key": "bytes:8", "key.next": "bytes:8"}, "overlap": "1s"},
        {"generate": {"key": "bytes:8"}, "rotate_every": "0s"},
        {"fields": USER, "overlap": "1h"},
    ],
)
async def test_invalid_rotation_settings_are_rejected(made, body):
    assert (await made.call("PUT", PATH, body)).code == await apply(made, **body) == "invalid"
    assert made.node.store.get(NAME).version == 1


async def test_the_steps_can_be_forced_one_by_one(made, audited):
    old = row(made)[1]
    assert row(made) == (old, old, old) and len(old) == 32
    assert (await rotate(made, force=True)).code == "conflict"
    await rotate(made)
    new = row(made)[2]
    assert row(made) == (old, old, new) != (old, old, old) and (await rotate(made)).code == "conflict"
    await rotate(made, force=True)
    assert row(made) == (old, new, new) and (await shown(made))["until_ms"] is None
    await rotate(made, force=True)
    assert row(made) == (old, new, new) and (await shown(made))["until_ms"]
    assert (await rotate(made, force=True)).code == "conflict", "the overlap time is not cut short"
    await rotate(made, now=True)
    assert len(set(row(made)) - {old, new}) == len(set(row(made))) == 1 and made.node.value(NAME)["user"] == b"app"
    steps = [line["step"] for line in audited if line["event"] == "admin.secret.rotate" and line["result"] == "ok"]
    assert steps == ["stage", "promote", "confirm", "replace"]


async def test_a_repeated_request_rotates_once(made):
    for _ in range(2):
        assert (await made.call("POST", f"{PATH}/rotate", {"now": True}, Idempotency_Key="once")).json["version"] == 2


async def test_patch_and_apply_keep_the_values_and_the_step(made):
    await rotate(made)
    before = row(made), (await shown(made))["rotated_ms"]
    assert [await apply(made, query, fields=USER, **RECIPE) for query in ("?dry_run=true", "")] == ["unchanged"] * 2
    assert await apply(made, fields=USER, **RECIPE | {"generate": {"key": "[a-z]{40}"}}) == "changed"
    assert await apply(made, fields=OTHER, **RECIPE) == "updated"
    assert (await made.call("PATCH", PATH, {"fields": USER})).json["version"] == 4
    assert (await made.call("PATCH", PATH, {"rotate_every": None})).json["version"] == 4
    after = await shown(made)
    assert (row(made), after["rotated_ms"]) == before and (after["step"], after["next_ms"]) == ("next", None)
    assert (await made.call("PATCH", PATH, {"fields": {"key.next": "AA=="}})).code == "invalid"
    await made.call("PATCH", PATH, {"overlap": None})
    assert made.node.value(NAME) == {"key": before[0][1], "user": b"app"} and (await shown(made))["step"] == "idle"
    await made.call("PATCH", PATH, {"fields": {"key": None}})
    assert made.node.value(NAME) == {"user": b"app"} and await shown(made) is None


async def test_an_existing_value_is_kept_until_its_first_rotation(api):
    await api.call("PUT", PATH, {"fields": {"key": USER["user"]}})
    await api.call("PATCH", PATH, RECIPE)
    assert row(api) == (b"app",) * 3 and (await shown(api))["rotated_ms"] == api.node.store.get(NAME).created_ms


async def test_a_put_ends_the_rotation_and_says_so(made):
    assert (await made.put(NAME, keep_window=True)).json["rotation_ended"] and await shown(made) is None


async def test_a_deleted_value_comes_back_only_by_undelete(made):
    await rotate(made)
    before = row(made)
    await made.call("DELETE", PATH)
    assert (await rotate(made, now=True)).code == "deleted"
    await made.call("POST", f"{PATH}/undelete")
    assert row(made) == before and (await shown(made))["step"] == "next"
    await made.call("DELETE", PATH)
    assert await apply(made, grants=[], **RECIPE) == "created" and not set(row(made)) & set(before)


async def test_after_a_rollback_the_next_rotation_still_accepts_what_a_late_pod_signs(made):
    await rotate(made)
    await rotate(made, force=True)
    old, new, _ = row(made)
    await made.call("POST", f"{PATH}/rollback", {"to": 2})
    assert (await shown(made))["step"] == "previous", "the other value is removed after the overlap"
    await rotate(made)
    assert row(made)[:2] == (new, old) and row(made)[2] not in (old, new)


async def test_an_undone_canary_fails_the_rotation_and_keeps_value_and_age(made):
    await made.call("PATCH", PATH, {"rotate_canary": True})
    old, age = row(made)[1], (await shown(made))["rotated_ms"]
    await rotate(made)
    assert (await rotate(made, force=True)).code == "conflict"
    await settle(made)
    await rotate(made, force=True)
    await made.call("POST", f"{PATH}/undo")
    after = await shown(made)
    assert (row(made)[1], after["rotated_ms"], after["step"]) == (old, age, "previous") and after["failure"]
    assert b'raftsafe_rotations{state="failed"} 1.0' in (await made.call("GET", "/metrics")).body


async def test_an_undone_canary_of_another_field_leaves_the_rotation_alone(made):
    await rotate(made)
    await apply(made, fields=OTHER, canary=True, **RECIPE)
    await made.call("POST", f"{PATH}/undo")
    assert ((await shown(made))["step"], (await shown(made))["failure"]) == ("next", "")


async def test_values_on_trial_do_not_reach_all_pods_with_another_change(made):
    await made.call("PATCH", PATH, {"rotate_canary": True})
    before = row(made)
    await rotate(made)
    assert await apply(made, fields=OTHER, **RECIPE) == "updated"
    assert (settled(made)["key.next"], settled(made)["user"]) == (before[2], b"other")
    await settle(made)
    await apply(made, fields=USER, canary=True, **RECIPE)
    await rotate(made, now=True)
    assert (settled(made)["user"], made.node.value(NAME)["user"]) == (b"other", b"app")
    assert settled(made)["key"] == row(made)[1] not in before


async def test_pods_of_other_namespaces_are_not_named(made):
    await rotate(made)
    waiting = (("payments/api-1", "behind"), ("shop/web-1", "disconnected"))
    rotation = replace(made.node.store.get(NAME).rotation, waiting=waiting, waiting_count=2, since_ms=1)
    await propose(made, commands.NoteRotation, rotation=rotation)
    assert [one["pod"] for one in (await shown(made))["waiting"]] == ["payments/api-1", "shop/web-1"]
    made.node.authorizer.rights["system:serviceaccount:payments:api"] = {("*", "safesecrets", "payments", "*")}
    for path in (PATH, "/v1/secrets?namespace=payments&generated=true"):
        body = (await made.call("GET", path, token="workload-token")).body
        assert b"payments/api-1" in body and b"(other)/" in body and b"web-1" not in body
    assert b'raftsafe_rotations{state="overdue"} 1.0' in (await made.call("GET", "/metrics")).body


@pytest.fixture
async def made_at_level_8(make_api, older_writer):
    async with make_api(level=Level.SECRET_ROTATION) as api:
        assert (await api.call("PUT", PATH, {"fields": USER, **RECIPE})).status == 200
        yield api


@pytest.mark.parametrize("then", ["rotate", "now", "overlap", "patch"])
async def test_companions_of_a_version_without_saved_settings_do_not_keep_an_old_value(made_at_level_8, then):
    made = made_at_level_8
    await made.call("PATCH", PATH, {"overlap": None})
    await made.node.raft.raise_level()
    await made.call("POST", f"{PATH}/rollback", {"to": 1})
    if then in ("rotate", "now"):
        answer = await rotate(made, now=then == "now")
    else:
        answer = await made.call("PATCH", PATH, {"overlap": "1h"} if then == "overlap" else {"fields": OTHER})
    assert answer.status == 200 and ("key.previous" in made.node.value(NAME)) == (then == "overlap")


async def test_patch_repairs_a_rollback_to_a_version_without_saved_settings(made_at_level_8):
    made, before = made_at_level_8, row(made_at_level_8)
    await made.put(NAME)
    await made.node.raft.raise_level()
    await made.call("POST", f"{PATH}/rollback", {"to": 1})
    assert (await made.call("PATCH", PATH, RECIPE)).status == 200
    assert row(made) == before and (await shown(made))["next_ms"]


async def test_rollback_to_a_version_without_saved_settings_drops_settings_that_do_not_fit(made_at_level_8):
    made = made_at_level_8
    await made.put(NAME)
    await made.call("PUT", PATH, {"generate": {"value": "bytes:8", "more": "bytes:8"}, "overlap": "1h"})
    await made.node.raft.raise_level()
    assert (await made.call("POST", f"{PATH}/rollback", {"to": 2})).json["rotation_restored"]
    after = (await made.call("GET", PATH)).json
    assert after["generate"] == {"value": "bytes:8"} and "overlap" not in after


async def test_patch_with_if_version_is_retried_when_only_the_plan_has_changed(made):
    await made.call("PATCH", PATH, {"rotate_canary": True})
    await rotate(made)
    raft, original = made.node.raft, made.node.raft.propose

    async def after_a_plan(command, timeout):
        raft.propose = original
        await advance(made, "shop/web-1")
        return await original(command, timeout)

    raft.propose = after_a_plan
    assert (await made.call("PATCH", PATH, {"fields": OTHER, "if_version": 2})).json["version"] == 4
    assert (await made.call("PATCH", PATH, {"fields": USER, "if_version": 2})).code == "conflict"


async def test_next_suffix_is_reserved_only_for_generated_fields(made):
    fields = {"key": "AA==", "key.next": "AQ=="}
    await made.call("PUT", PATH, {"fields": fields, "generate": None})
    assert (await made.call("PATCH", PATH, {"generate": {"key": "bytes:8"}})).code == "invalid"
    await made.call("PATCH", PATH, {"generate": {"other": "bytes:8"}, "overlap": "1h"})
    await rotate(made, now=True)
    assert made.node.value(NAME)["key.next"] == b"\1"


async def test_a_patch_can_replace_the_only_field_by_a_generated_one(made):
    await made.call("PUT", PATH, {"fields": USER})
    assert (await made.call("PATCH", PATH, {"fields": {"user": None}, "generate": {"key": "bytes:8"}})).status == 200
    assert list(made.node.value(NAME)) == ["key"]
    both = {"fields": {"key": None}, "generate": {"key": "bytes:8", "other": "bytes:8"}}
    assert (await made.call("PATCH", PATH, both)).code == "invalid"


async def test_the_next_rotation_is_not_shown_before_the_overlap_ends(made):
    await made.call("PATCH", PATH, {"rotate_every": "1h", "overlap": "1d"})
    for force in (False, True, True):
        await rotate(made, force=force)
    after = await shown(made)
    assert after["next_ms"] == after["until_ms"]


async def test_rejection_during_a_rotation_lists_the_options(made):
    await rotate(made)
    refusal = (await rotate(made)).body
    assert b"--force" in refusal and b"--now" in refusal


async def test_go_durations_are_stored_in_the_form_of_older_nodes(made):
    assert (await made.call("PATCH", PATH, {"rotate_every": "48h0m0s", "overlap": "1.5h"})).status == 200
    attributes = made.node.store.get(NAME).attributes
    assert (attributes.rotate_every, attributes.overlap) == ("2d", "90m")
    assert await apply(made, fields=USER, **RECIPE | {"rotate_every": "48h", "overlap": "1h30m"}) == "unchanged"
