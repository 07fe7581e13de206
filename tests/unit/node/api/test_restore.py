"""Restores combined with canaries, grants, limits, and the backups of earlier releases."""

import base64
import json

import pytest
from msgspec.structs import replace

from raftsafe.model.attributes import NONE
from raftsafe.node.store import commands, proposing
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.records import Access, Limits

from ....fakes.plans import plan_of, released
from .backups import encoded, filled, other, restored, stored, transfer

__all__ = ["other"]  # fixtures

pytestmark = pytest.mark.slow

HOUR = 3_600_000


def change(found, name):
    return next(one for one in found["changes"] if one["name"] == name)


async def verified(api, data):
    status, answer = await transfer(api, "POST", "/v1/backup/verify", data)
    return status, json.loads(answer)


async def test_a_window_that_ends_before_it_begins_is_named_and_restored_as_expired(api, other):
    await api.put("pay/cert", b"old")
    now = api.node.clock.wall_ms()
    stored(api, "pay/cert", attributes=replace(NONE, not_before_ms=now + 2 * HOUR, expires_ms=now + HOUR))
    data = await filled(api)
    answers = (await verified(api, data))[1], await restored(other, data, dry_run="true"), await restored(other, data)
    assert [[note["name"] for note in found["notes"]] for found in answers] == [["pay/cert"]] * 3
    assert len(other.node.store) == 22 and other.node.value("pay/cert") == {"value": b"old"}
    assert other.node.store.get("pay/cert").attributes.expires_ms <= other.node.clock.wall_ms()
    for each in (api, other):
        assert (await restored(each, data, replace="true", only="pay/*"))["same"] == 1


async def test_undecryptable_value_is_named_and_skipped(api, other, audited):
    await api.put("pay/bad", grants=["pay/web"])
    stored(api, "pay/bad", sealed=bytes(40))
    data, before = await filled(api), other.node.keyring.store
    status, problem = await verified(api, data)
    assert status == 400 and "pay/bad" in problem["detail"]
    for query in ({"dry_run": "true"}, {"partial": "true"}):
        found = await restored(other, data, **query)
        assert (found["restored"], found["skipped_names"]) == (21, ["pay/bad"])
    assert other.node.keyring.store == before, "pods keep their file"
    assert [line["result"] for line in audited if line.get("restore") == "skipped"] == ["invalid"]
    status, answer = await transfer(other, "POST", "/v1/backup/restore", data)
    assert status == 400 and b"pay/bad" in answer


@pytest.mark.parametrize("limits", [Limits(secrets=5), Limits(stored_bytes=300_000)])
async def test_a_dry_run_predicts_what_the_limits_refuse(api, other, limits):
    data = await filled(api)
    other.node.store._limits = limits
    planned, done = await restored(other, data, dry_run="true"), await restored(other, data, partial="true")
    assert planned["changes"] == done["changes"] and 0 < done["skipped"] < 20
    assert done["restored"] == len(other.node.store)


async def test_a_version_on_trial_is_held_back_and_not_lost(api, other):
    await api.put("pay/db", b"passed")
    await api.put("pay/db", b"on trial", canary=True)
    found = await restored(other, await filled(api))
    assert "in a canary" in found["notes"][0]["note"] and other.node.value("pay/db") == {"value": b"passed"}
    versions = (await other.call("GET", "/v1/secrets/pay/db/history")).json["versions"]
    assert [(one["version"], one["mark"]) for one in versions] == [(2, ""), (1, "superseded")]
    await other.call("POST", "/v1/secrets/pay/db/rollback", {"to": 1})
    assert other.node.value("pay/db") == {"value": b"on trial"}


async def test_backup_and_restore_while_a_first_pod_is_observed(api, other):
    await api.put("pay/db", b"passed", grants=["pay/web"])
    earlier = await filled(api)
    await api.put("pay/db", b"on trial", canary=True)
    plan = plan_of("pay/web-0")
    origin, store = commands.node_origin(api.node.clock, "safe-0"), api.node.store
    advance = proposing.advancement(store.get("pay/db"), plan, origin, store.level)
    await api.node.raft.propose(encode(advance, store.level), 1)
    meanwhile = await filled(api)

    await restored(other, meanwhile)
    assert other.node.value("pay/db") == {"value": b"passed"} and other.node.store.get("pay/db").trying is None
    assert (await restored(api, meanwhile, replace="true", only="pay/*"))["same"] == 1
    assert store.get("pay/db").trying.plan == plan
    found = await restored(api, earlier, replace="true", only="pay/*")
    assert "cancels the canary" in found["notes"][0]["note"]
    assert api.node.value("pay/db") == {"value": b"passed"} and store.get("pay/db").trying is None


async def test_a_held_back_version_has_no_saved_grants(api, other):
    await api.put("pay/db", b"passed", grants=["pay/web"])
    await api.put("pay/db", b"on trial", canary=True)
    await restored(other, await filled(api))
    answer = await other.call("POST", "/v1/secrets/pay/db/rollback", {"to": 1, "with_grants": True})
    assert answer.json.get("code") == "conflict" and other.node.store.get("pay/db").grants == ("pay/web",)


async def test_grant_after_the_plan_counts_as_a_change_but_a_step_of_a_canary_does_not(api):
    for name in ("pay/stepped", "pay/granted"):
        await api.put(name, b"good")
    data = await filled(api)
    for name in ("pay/stepped", "pay/granted"):
        await api.put(name, b"wrong", canary=True)
    plan = {"replace": "true", "partial": "true", "as_of": (await restored(api, data, dry_run="true"))["as_of"]}
    await api.call("POST", "/v1/secrets/pay/granted/grants", {"add": ["pay/web"]})
    for name in ("pay/stepped", "pay/granted"):
        origin = commands.node_origin(api.node.clock, "safe-0")
        advance = proposing.advancement(api.node.store.get(name), released(None), origin, api.node.store.level)
        await api.node.raft.propose(encode(advance, api.node.store.level), 1)
    for _attempt in range(2):  # the second is that of a client whose node has died
        found = await restored(api, data, **plan)
        assert (found["replaced_names"], found["skipped_names"]) == (["pay/stepped"], ["pay/granted"])
    assert api.node.value("pay/stepped") == {"value": b"good"} and api.node.store.get("pay/stepped").version == 3


async def test_grants_and_window_are_shown_and_audited(api, audited):
    await api.put("pay/db", b"old", grants=["pay/web"])
    data, end = await filled(api), api.node.clock.wall_ms() + HOUR
    await api.put("pay/db", b"new", grants=["pay/api"], expires_ms=end)
    shown = change(await restored(api, data, replace="true", dry_run="true"), "pay/db")
    assert (shown["grants_added"], shown["grants_removed"]) == (["pay/web"], ["pay/api"])
    assert (shown["window_before"]["expires_ms"], shown["window"]["expires_ms"]) == (end, None)
    await restored(api, data, replace="true")
    await api.call("POST", "/v1/secrets/pay/db/rollback", {"to": 2, "with_grants": True})
    lines = [(line["grants_set"], line["expires_ms"]) for line in audited if line["secret"] == "pay/db"][-2:]
    assert lines == [(["pay/web"], None), (["pay/api"], end)]
    assert api.node.store.get("pay/db").access == Access(("pay/api",), replace(NONE, expires_ms=end))


@pytest.mark.parametrize(("declared", "granted"), [({}, ("pay/web",)), ({"grants": []}, ())])
async def test_a_secret_that_was_recreated_first_gets_its_grants_back_once(api, other, declared, granted):
    await api.put("pay/db", b"old", grants=["pay/web"])
    data = await filled(api)
    await other.call("POST", "/v1/apply", {"secrets": [{"name": "pay/db", **encoded(b"from git"), **declared}]})
    await restored(other, data)
    assert other.node.store.get("pay/db").grants == granted and other.node.value("pay/db") == {"value": b"from git"}
    await other.call("POST", "/v1/secrets/pay/db/purge")
    await other.put("pay/db", b"for nobody")
    assert (await restored(other, data))["kept_names"] == ["pay/db"] and not other.node.store.get("pay/db").grants


async def test_a_secret_that_is_older_than_a_foreign_backup_gets_none_of_its_grants(api, other):
    await other.put("pay/db", b"production")
    stored(other, "pay/db", created_ms=1)
    await api.put("pay/db", b"staging", grants=["pay/*"])
    assert (await restored(other, await filled(api)))["kept_names"] == ["pay/db"]
    assert other.node.store.get("pay/db").grants == ()


async def test_a_full_store_verifies_a_backup_and_says_why_it_cannot_record_that(api):
    data = await filled(api)
    api.node.store._limits = Limits(secrets=21)
    status, found = await verified(api, data)
    assert (status, found["noted"], found["not_noted"]) == (200, False, "too_large")


async def test_a_dry_run_of_apply_confirms_no_guess(api):
    await api.put("payments/db", b"right")
    rights = {(verb, "safesecrets", "payments", "*") for verb in ("get", "create", "update")}
    api.node.authorizer.rights["system:serviceaccount:payments:api"] = rights

    async def result(value, token):
        body = {"secrets": [{"name": "payments/db", "fields": {"value": base64.b64encode(value).decode()}}]}
        return (await api.call("POST", "/v1/apply?dry_run=true", body, token)).json

    assert await result(b"right", "workload-token") == await result(b"wrong", "workload-token")
    words = [(await result(value, "good-token"))["secrets"][0]["result"] for value in (b"right", b"wrong")]
    assert words == ["unchanged", "updated"] and api.node.store.get("payments/db").version == 1


async def test_an_apply_swaps_grants_at_their_limit(api):
    api.node.store._limits = Limits(grants=1)
    await api.put("pay/db", grants=["pay/old"])
    answer = await api.call(
        "POST", "/v1/apply", {"secrets": [{"name": "pay/db", **encoded(b"v"), "grants": ["pay/new"]}]}
    )
    assert answer.status == 200 and api.node.store.get("pay/db").grants == ("pay/new",)
