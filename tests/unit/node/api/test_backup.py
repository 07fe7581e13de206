"""Saving and verifying backups over HTTP, and the requests that are rejected."""

import base64
import json
import os
from collections.abc import AsyncIterator
from typing import Any
from urllib.parse import urlencode

import pytest

from raftsafe.cli import recovery
from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.node.backup.header import BINDING, MAGIC, RECOVERY_KEY
from raftsafe.node.crypto.sealing import SUITE
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.records import Limits

from .backups import PRIVATE, encoded, filled, noted, restored, transfer

pytestmark = pytest.mark.slow


@pytest.fixture(params=[LOWEST_WRITABLE, NEWEST])
def store_level(request: pytest.FixtureRequest) -> int:
    """These tests also run at the level where a store stays for some hours after an upgrade."""
    return request.param


@pytest.fixture
async def other(make_api: Any) -> AsyncIterator[Any]:
    """The API of a new store with the same root key."""
    async with make_api() as other:
        yield other


async def test_saved_backup_passes_verification(api: Any) -> None:
    data = await filled(api)
    index = api.node.store.index
    assert data.startswith(MAGIC) and b"canary" not in data
    status, answer = await transfer(api, "POST", "/v1/backup/verify", data)
    found = json.loads(answer)
    assert status == 200 and found["namespaces"] == {"raftsafe": 1, "shop": 20}
    assert found["index"] == index and found["store"] == api.node.keyring.store
    header = json.loads(data.split(b"\n")[1])
    (wrapped,) = header["key_for_recovery"].values()
    assert len(SUITE.decrypt(base64.b64decode(wrapped), PRIVATE, info=BINDING)) == 32, "the recovery key opens it"


async def proven(api: Any) -> Any:
    return (await api.call("GET", "/v1/status")).json["proven_backup"]


async def test_store_records_the_newest_verified_backup(api: Any) -> None:
    older = await filled(api)
    assert await proven(api) is None, "taken is not proved"
    await api.put("shop/more")
    newer = (await transfer(api, "GET", "/v1/backup"))[1]
    assert await noted(api, newer)
    known = await proven(api)
    assert (known["secrets"], known["bytes"]) == (22, len(newer)) and known["made_ms"] <= known["proved_ms"]
    assert await noted(api, older) and await proven(api) == known
    await transfer(api, "POST", "/v1/backup/verify", newer[:-1])
    assert await proven(api) == known


async def test_overwritten_verification_record_is_ignored(api: Any) -> None:
    data = await filled(api)
    good = {"store": api.node.keyring.store, "made_ms": 1, "proved_ms": 1, "bytes": 1, "secrets": 1}
    future = {"made_ms": 4_000_000_000_000}  # a clock was wrong for a while
    odd = [json.dumps(good | more).encode() for more in (future, {"bytes": 10**400}, {"made_ms": float("inf")})]
    for wrong in (b"", b"[]", b"\xff", *odd):
        await api.call("PUT", "/v1/secrets/raftsafe/proven-backup", encoded(wrong))
        assert await proven(api) is None
        assert (await api.call("GET", "/metrics")).status == 200
    assert await noted(api, data) and await proven(api)
    await api.call("DELETE", "/v1/secrets/raftsafe/proven-backup")
    assert await proven(api) is None and await noted(api, data) and await proven(api)


async def test_verification_is_not_recorded_without_quorum_or_for_another_store(api: Any, other: Any) -> None:
    data = await filled(api)
    assert not await noted(other, data) and await proven(other) is None
    api.node.raft.quorum = False
    assert not await noted(api, data)
    api.node.raft.quorum = True
    assert await noted(api, data)
    with_proof = (await transfer(api, "GET", "/v1/backup"))[1]
    await restored(other, with_proof)
    assert await proven(other) is None, "the restored store goes on alone"


async def test_damaged_backup_is_rejected_after_the_upload_ends(api: Any) -> None:
    data = await filled(api)
    for wrong in (data[:-1], data[:500] + bytes([data[500] ^ 1]) + data[501:], b"no backup " * 100_000, b""):
        status, answer = await transfer(api, "POST", "/v1/backup/verify", wrong)
        assert status == 400 and json.loads(answer)["hint"]


async def test_backup_requires_a_recovery_key(api: Any) -> None:
    status, answer = await transfer(api, "GET", "/v1/backup")
    assert status == 409 and "safe backup keygen" in json.loads(answer)["hint"]
    await api.call("PUT", f"/v1/secrets/{RECOVERY_KEY}", encoded(b"not a key") | {"allow_suspicious": True})
    status, answer = await transfer(api, "GET", "/v1/backup")
    assert status == 409 and "does not contain a recovery key" in json.loads(answer)["detail"]


async def test_backup_permission_is_required_and_sufficient(api: Any) -> None:
    await filled(api)
    rights = api.node.authorizer.rights
    (admin,) = rights
    rights[admin] = {("get", "safesecrets/value", "*", "*")}
    status, answer = await transfer(api, "GET", "/v1/backup")
    assert status == 403 and "raftsafe-backup" in json.loads(answer)["hint"]
    rights[admin] = {("get", "safeclusters/backup", "", "")}
    status, data = await transfer(api, "GET", "/v1/backup")
    assert (status, (await transfer(api, "POST", "/v1/backup/verify", data))[0]) == (200, 200)


async def test_concurrent_backups_are_limited(api: Any) -> None:
    await filled(api)
    limits = api.server._limits
    with limits.backup_slot(), limits.backup_slot(), limits.backup_slot(), limits.backup_slot():
        status, answer = await transfer(api, "GET", "/v1/backup")
    assert status == 429, answer
    assert (await transfer(api, "GET", "/v1/backup"))[0] == 200


@pytest.mark.parametrize("query", ["?consistency=other", "?x=1"])
async def test_an_unknown_query_is_refused(api: Any, query: str) -> None:
    assert (await transfer(api, "GET", f"/v1/backup{query}"))[0] == 400


async def test_restore_adds_missing_secrets_and_keeps_existing_ones(api: Any, other: Any) -> None:
    window = {"not_before_ms": 5, "expires_ms": 4_000_000_000_000, "grants": ["shop/web"]}
    await api.call("PUT", "/v1/secrets/shop/windowed", {**encoded(b"w"), **window})
    await api.call("PUT", "/v1/secrets/shop/gone", encoded(b"gone"))
    await api.call("DELETE", "/v1/secrets/shop/gone")
    data = await filled(api)
    await other.call("PUT", "/v1/secrets/shop/n1", encoded(b"its own"))
    await other.call("PUT", "/v1/secrets/shop/n2", encoded(b"canary 2" * 9000))
    planned = await restored(other, data, dry_run="true")
    assert (planned["restored"], planned["same"], planned["kept_names"]) == (20, 1, ["shop/n1"])
    assert len(other.node.store) == 2, "nothing was changed"
    assert (await restored(other, data))["restored"] == 20
    store, old = other.node.store, api.node.store
    assert store.get("shop/gone") is None and other.node.value("shop/n1") == {"value": b"its own"}
    found, was = store.get("shop/windowed"), old.get("shop/windowed")
    assert (found.grants, found.attributes.not_before_ms, found.attributes.expires_ms) == (
        was.grants,
        5,
        4_000_000_000_000,
    )
    assert found.written_ms == was.written_ms, "how old the value is"
    assert other.node.value("shop/n7") == api.node.value("shop/n7")
    again = await restored(other, data)
    assert (again["restored"], again["same"], again["kept"]) == (0, 21, 1)


@pytest.mark.parametrize("store_level", [NEWEST])
async def test_restore_does_not_deliver_a_canary_version(api: Any, other: Any) -> None:
    await api.call("PUT", "/v1/secrets/shop/db", encoded(b"everybody has it"))
    await api.call("PUT", "/v1/secrets/shop/db", {**encoded(b"tried"), "canary": True})
    data = await filled(api)
    assert (await restored(api, data, replace="true"))["replaced"] == 0
    assert api.node.store.get("shop/db").trying is not None, "it goes on"
    await restored(other, data)
    assert other.node.value("shop/db") == {"value": b"everybody has it"}


async def changed(api: Any) -> bytes:
    """A backup, after which something of each kind has happened."""
    await api.call("PUT", "/v1/secrets/shop/granted", {**encoded(b"same"), "grants": ["shop/web"]})
    await api.call("PUT", "/v1/secrets/pay/db", encoded(b"old"))
    data = await filled(api)
    await api.call("PUT", "/v1/secrets/shop/n1", encoded(b"changed"))
    await api.call("DELETE", "/v1/secrets/shop/n2")
    await api.call("POST", "/v1/secrets/shop/n3/purge")
    await api.call("POST", "/v1/secrets/shop/granted/grants", {"add": ["shop/spy"]})
    await api.call("PUT", "/v1/secrets/pay/db", encoded(b"new"))
    await api.call("PUT", "/v1/secrets/pay/made", encoded(b"made since"))
    await api.call("PUT", f"/v1/secrets/{RECOVERY_KEY}", encoded(base64.b64encode(bytes(32))))
    return data


async def test_restore_with_replace_reverts_a_running_store(api: Any) -> None:
    data = await changed(api)
    plain = await restored(api, data, dry_run="true")
    assert plain["restored_names"] == ["shop/n3"] and plain["replaced"] == plain["removed"] == 0
    assert plain["kept_names"] == ["pay/db", RECOVERY_KEY, "shop/granted", "shop/n1", "shop/n2"]
    index = api.node.store.index
    planned = await restored(api, data, dry_run="true", replace="true")
    assert planned["restored_names"] == ["shop/n2", "shop/n3"] and planned["removed_names"] == ["pay/made"]
    assert planned["replaced_names"] == ["pay/db", "shop/granted", "shop/n1"]
    assert planned["kept_names"] == [RECOVERY_KEY] and planned["as_of"] == index == api.node.store.index
    await api.call("PUT", "/v1/secrets/pay/db", encoded(b"after the plan"))
    await api.call("PUT", "/v1/secrets/pay/later", encoded(b"after the plan"))
    await restored(api, data, replace="true", as_of=str(planned["as_of"]))
    store, value = api.node.store, api.node.value
    assert value("pay/db") == value("pay/later") == {"value": b"after the plan"}
    assert value("shop/n1") == {"value": b"canary 1" * 9000} and store.get("shop/n1").version == 3
    assert store.get("pay/made").deleted and store.get("shop/granted").grants == ("shop/web",)
    again = await restored(api, data, replace="true", as_of=str(planned["as_of"]))
    assert (again["restored"], again["replaced"], again["removed"]) == (0, 0, 0), "it was finished"


@pytest.mark.extended
async def test_restore_can_select_secrets(api: Any) -> None:
    data = await changed(api)
    found = await restored(api, data, only="pay/*,shop/n2", replace="true")
    assert (found["restored_names"], found["replaced_names"]) == (["shop/n2"], ["pay/db"])
    assert found["removed_names"] == ["pay/made"] and api.node.value("shop/n1") == {"value": b"changed"}
    assert (await restored(api, data, only="pay/made", replace="true"))["removed"] == 0, "it was finished"
    for only, status in (("pay/typo", 404), ("typo/*", 404), ("pay", 400), ("", 400), ("*/*", 400)):
        query = urlencode({"only": only, "replace": "true"})
        assert (await transfer(api, "POST", f"/v1/backup/restore?{query}", data))[0] == status, only


async def test_deleted_secret_is_restored_if_named(api: Any) -> None:
    data = await changed(api)
    assert (await restored(api, data, only="shop/*"))["restored_names"] == ["shop/n3"], "somebody meant to delete it"
    assert (await restored(api, data, only="shop/n2"))["restored_names"] == ["shop/n2"]
    assert api.node.value("shop/n2") == {"value": b"canary 2" * 9000}


async def test_partial_restore_does_not_inherit_from_the_other_store(api: Any, other: Any) -> None:
    data, before = await filled(api), other.node.keyring.store
    assert (await restored(other, data, only="shop/n5"))["restored"] == 1
    assert other.node.keyring.store == before and len(other.node.store) == 1


async def test_complete_restore_inherits_from_the_old_store(api: Any, other: Any) -> None:
    data = await filled(api)
    old, before = api.node.keyring.store, other.node.keyring.store
    await restored(other, data, dry_run="true")
    assert len(other.node.store.keys) == 1
    await restored(other, data)
    keyring = other.node.keyring
    assert keyring.store not in (old, before) and keyring.inherits(old) and keyring.inherits(before)
    count = len(other.node.store.keys)
    await restored(other, data)
    await restored(other, (await transfer(other, "GET", "/v1/backup"))[1])
    assert len(other.node.store.keys) == count, "once is enough"
    assert not keyring.inherits("")


async def test_full_store_responds_to_a_client_that_is_still_uploading(api: Any, other: Any) -> None:
    for number in range(8):
        await api.call("PUT", f"/v1/secrets/shop/a{number}", encoded(os.urandom(1_000_000)))
    data = await filled(api)
    other.node.store._limits = Limits(secrets=1)
    status, answer = await transfer(other, "POST", "/v1/backup/restore", data)
    assert status == 413 and "holds 1 secret already" in json.loads(answer)["detail"]


async def test_a_restore_of_its_own_backup_changes_no_identity(api: Any) -> None:
    data, before = await filled(api), api.node.store.keys
    await api.call("POST", "/v1/secrets/shop/n3/purge")
    assert (await restored(api, data))["restored_names"] == ["shop/n3"]
    assert api.node.store.keys == before and api.node.value("shop/n3") == {"value": b"canary 3" * 9000}


async def test_recovery_key_restores_a_backup_under_another_root_key(api: Any, make_api: Any) -> None:
    data = await filled(api)
    async with make_api(root=bytes(32)) as other:
        await elsewhere(other, data)


async def elsewhere(other: Any, data: bytes) -> None:
    status, answer = await transfer(other, "POST", "/v1/backup/restore", data)
    assert status == 409 and "--recovery-key" in json.loads(answer)["hint"]
    (wrapped,) = json.loads(data.split(b"\n")[1])["key_for_recovery"].values()
    key = SUITE.decrypt(base64.b64decode(wrapped), PRIVATE, info=BINDING)
    handed = recovery.seal_for_store(key, base64.b64encode(other.node.sealing.public).decode())
    assert (await restored(other, data, key=handed))["restored"] == 21
    wrong = recovery.seal_for_store(key, base64.b64encode(PRIVATE.public_key().public_bytes_raw()).decode())
    status, _ = await transfer(other, "POST", f"/v1/backup/restore?{urlencode({'key': wrong[:-4] + 'AAAA'})}", data)
    assert status == 400


async def test_each_restored_secret_has_an_audit_line(api: Any, other: Any, audited: Any) -> None:
    data = await filled(api)
    audited.clear()
    await restored(other, data)
    lines = [line for line in audited if line["event"] == "admin.backup.restore"]
    assert {line["secret"] for line in lines} == {None, RECOVERY_KEY, *(f"shop/n{number}" for number in range(20))}
    assert {line["subject"] for line in lines} == {"system:serviceaccount:ops:admin"}


async def test_restore_that_loses_quorum_reports_possible_changes(
    api: Any, other: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = await filled(api)
    other.node.raft.quorum_until = other.node.raft.index + 2
    monkeypatch.setattr("raftsafe.node.api.restore_writer.PROPOSE_TIMEOUT_SECONDS", -1)
    status, answer = await transfer(other, "POST", "/v1/backup/restore", data)
    problem = json.loads(answer)
    assert (status, problem["code"]) == (503, "no_quorum") and len(other.node.store) > 0
    assert "may have been applied" in problem["hint"]
