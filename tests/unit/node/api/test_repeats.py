"""A job that writes the same value at every run costs no earlier value, and starts no needless canary."""

import base64

import pytest

from raftsafe.node.api import repeats
from raftsafe.node.store import commands

NAME = "payments/db"
PATH = f"/v1/secrets/{NAME}"
FAR_MS = 4_000_000_000_000


async def ok(api, method, path, body=None):
    answer = await api.call(method, path, body)
    assert answer.status < 300, answer.json
    return answer.json


async def write(api, value, how="PUT", **more):
    body = {"fields": {"value": base64.b64encode(value).decode()}, **more}
    if how == "apply":
        return (await ok(api, "POST", "/v1/apply", {"secrets": [{"name": NAME, **body}]}))["secrets"][0]
    return await ok(api, how, PATH, body)


async def roll_back(api, **body):
    await ok(api, "POST", f"{PATH}/rollback", body)
    return api.node.value(NAME)["value"]


async def refuse_rollback(api):
    """Return the hint of a rollback that would change no value."""
    before = api.node.store.get(NAME)
    answer = await api.call("POST", f"{PATH}/rollback", {})
    assert answer.code == "conflict" and api.node.store.get(NAME) is before
    return answer.json["hint"]


@pytest.mark.parametrize(
    ("how", "more"),
    [
        *((how, {"canary": canary}) for how in ("PUT", "PATCH", "apply") for canary in (False, True)),
        ("PUT", {"grants": ["payments/api"], "canary": True}),
        ("PUT", {"expires_ms": FAR_MS}),
        ("PUT", {"applier": "payments/applier", "allow_suspicious": True}),
    ],
)
async def test_last_different_value_outlasts_any_number_of_runs(api, how, more):
    await write(api, b"right")
    await write(api, b"wrong")
    for _ in range(13):
        await write(api, b"wrong", how, **more)
        record = api.node.store.get(NAME)
        assert record.canary is None and len(record.history) <= 10 + len(record.needed_versions)
    if how != "apply" and "applier" not in more:  # otherwise no later version has reached the pods
        assert (await refuse_rollback(api)).endswith("--to 1")
    assert await roll_back(api, to=1) == b"right"


async def test_repeat_still_makes_a_version_and_honors_if_version(api):
    await write(api, b"same")
    assert (await write(api, b"same", if_version=1))["version"] == 2
    answer = await write(api, b"same", if_version=2, canary=True)
    assert answer["version"] == 3 and answer["nothing_to_try"] and "untried" not in answer
    assert (await api.put(NAME, b"same", if_version=2, canary=True)).code == "conflict"


@pytest.mark.parametrize("how", ["PUT", "PATCH", "apply"])
async def test_undone_value_is_tried_at_every_run_and_costs_no_earlier_one(api, how):
    await write(api, b"first")
    await write(api, b"right")
    for _ in range(8):
        await write(api, b"wrong", how, canary=True)
        assert api.node.store.get(NAME).trying is not None
        await ok(api, "POST", f"{PATH}/undo", {})
    await refuse_rollback(api)  # a script's rollback after a failed canary must not go further back
    assert await roll_back(api, to=1) == b"first"


@pytest.mark.parametrize("how", ["PUT", "PATCH"])
async def test_repeat_of_the_value_on_trial_leaves_its_canary_as_it_is(api, how):
    await write(api, b"right")
    await write(api, b"tried", canary=True)
    before = api.node.store.get(NAME)
    assert (await write(api, b"tried", how, canary=True))["version"] == 2
    assert api.node.store.get(NAME) is before


async def test_value_on_trial_with_another_window_is_tried_again(api):
    await write(api, b"right")
    await write(api, b"tried", canary=True)
    await write(api, b"tried", canary=True, expires_ms=FAR_MS)
    record = api.node.store.get(NAME)
    assert (record.trying.before, record.attributes.expires_ms, record.settled().attributes.end_ms or 0) == (
        1,
        FAR_MS,
        0,
    )


async def test_same_value_with_a_later_start_keeps_its_canary_so_that_pods_keep_the_secret(api):
    await write(api, b"same")
    await write(api, b"same", canary=True, not_before_ms=FAR_MS)
    assert api.node.store.get(NAME).trying is not None


async def test_put_without_its_canary_is_refused_once_the_value_has_changed(api):
    await write(api, b"one")
    record = api.node.store.get(NAME)
    stored = {key: getattr(record, key) for key in ("name", "fields", "generation", "write_id", "sealed")}
    put = commands.Put(rid=bytes(commands.RID_SIZE), t=1, actor="ci", canary=True, **stored)
    plain = repeats.without_needless_canary(record, put, lambda one, other: one.sealed == other.sealed)
    await write(api, b"two")
    assert not plain.canary and b"conflict" in api.node.store.rehearsal().answer(plain)


async def repeat_at_quota(api, quota_bytes):
    await write(api, b"r" * 1000)
    await write(api, b"w" * 1000)
    await ok(api, "PATCH", "/v1/quotas", {"namespace": "payments", "bytes": quota_bytes})
    for _ in range(5):
        answer = await write(api, b"w" * 1000)
    assert answer["pruned"]


async def test_quota_drops_the_repeats_first_and_a_rollback_to_one_costs_no_other_value(api):
    await repeat_at_quota(api, 4000)
    assert await roll_back(api, to=api.node.store.get(NAME).version - 1) == b"w" * 1000
    assert await roll_back(api, to=1) == b"r" * 1000


async def test_quota_with_room_for_one_older_version_keeps_the_previous_one(api):
    await repeat_at_quota(api, 3000)
    await refuse_rollback(api)


async def test_rollback_does_not_pass_over_a_repeat_that_an_older_node_had_removed(api, monkeypatch):
    spare = repeats.keeping_way_back
    monkeypatch.setattr(repeats, "keeping_way_back", lambda record, put, is_same, _: spare(record, put, is_same))
    await repeat_at_quota(api, 3000)
    refused = await api.call("POST", f"{PATH}/rollback", {})
    assert refused.code == "not_found" and f"safe rollback {NAME} --to 1" in str(refused.json)
    assert await roll_back(api, to=1) == b"r" * 1000


@pytest.mark.parametrize("canary", [False, True])
async def test_rollback_at_a_quota_keeps_the_value_that_has_cancelled_a_canary(api, canary):
    await repeat_at_quota(api, 4000)
    await write(api, b"n" * 1000, canary=True)
    await write(api, b"w" * 1000, canary=canary)
    await refuse_rollback(api)


async def test_last_different_value_outlasts_cancelled_canaries(api):
    await write(api, b"right")
    for _ in range(12):
        await write(api, b"wrong")
        await write(api, b"other", canary=True)
    await write(api, b"wrong")
    assert (await refuse_rollback(api)).endswith("--to 1")
    assert await roll_back(api, to=1) == b"right"


@pytest.mark.parametrize("body", [{}, {"to": 1}])
async def test_rollback_can_be_repeated_after_canaries_have_filled_the_history(api, body):
    await write(api, b"right")
    for number in range(12):
        await write(api, b"wrong %d" % number, canary=True)
    assert await roll_back(api, **body) == b"right"
    newest = (await ok(api, "GET", f"{PATH}/history"))["versions"][0]
    assert newest.get("restores") == 1
    assert await roll_back(api, to=1) == b"right"


@pytest.mark.parametrize("body", [{}, {"to": 2}])
async def test_repeated_rollback_after_many_canaries_does_not_deliver_a_retired_value(api, body):
    await write(api, b"retired")
    await write(api, b"right")
    for number in range(12):
        await write(api, b"wrong %d" % number, canary=True)
    assert await roll_back(api, **body) == b"right"
    await refuse_rollback(api)
    assert await roll_back(api, to=1) == b"retired"


async def test_rollback_does_not_pass_over_a_deletion(api):
    await write(api, b"first")
    await write(api, b"same")
    await ok(api, "DELETE", PATH)
    await write(api, b"same")
    assert (await api.call("POST", f"{PATH}/rollback", {})).code == "conflict"
