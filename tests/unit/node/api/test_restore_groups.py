"""A large restore stays cheap: secrets share a command, and the first upload only verifies."""

import pytest

from raftsafe.model.levels import Level
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import decode, encode
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.records import Limits

from .backups import filled, other, restored, stored, transfer

__all__ = ["other"]  # fixtures

NAMES = [f"pay/s{number}" for number in range(6)]
TIMES = [1000, 2000, 1000, 2000, 1000, 3000]


@pytest.fixture
async def backup(api):
    for name, written_ms in zip(NAMES, TIMES, strict=True):
        await api.put(name, name.encode(), grants=[name])
        stored(api, name, written_ms=written_ms)
    return await filled(api)


def batches(api):
    decoded = map(decode, api.node.raft.proposed)
    return [[put.name for put in command.changes] for command in decoded if isinstance(command, commands.Batch)]


async def test_new_secrets_share_a_command_and_keep_their_own_data(backup, other, audited):
    result = await restored(other, backup, only="pay/*")
    assert result["restored_names"] == NAMES
    assert batches(other) == [NAMES]
    lines = {line["secret"]: line for line in audited if line.get("restore") == "restored"}
    for name, written_ms in zip(NAMES, TIMES, strict=True):
        record, line = other.node.store.get(name), lines[name]
        assert (other.node.value(name), record.grants) == ({"value": name.encode()}, (name,))
        assert record.written_ms == line["written_ms"] == written_ms
        assert (line["version"], line["index"], line["grants_set"]) == (1, record.index, [name])


async def test_group_that_exceeds_a_quota_is_restored_one_by_one(backup, other):
    quota = commands.SetQuota(rid=bytes(16), t=0, actor="test", limits=(("pay", "secrets", 1),))
    await other.node.raft.propose(encode(quota, NEWEST), 1.0)
    assert (await restored(other, backup, only="pay/*"))["restored_names"] == NAMES
    assert [record.name for record in other.node.store.list()] == NAMES


async def test_secret_deleted_while_its_group_is_proposed_stays_deleted(backup, other, monkeypatch):
    raft = other.node.raft
    propose = raft.propose

    async def delete_first(command, timeout):
        monkeypatch.undo()
        await other.put("pay/s2", b"newer")
        await other.call("DELETE", "/v1/secrets/pay/s2")
        return await propose(command, timeout)

    monkeypatch.setattr(raft, "propose", delete_first)
    result = await restored(other, backup, only="pay/*")
    assert (result["restored"], result["kept_names"]) == (5, ["pay/s2"])
    assert other.node.store.get("pay/s2").deleted


async def test_store_at_its_limit_skips_the_secrets_that_the_dry_run_names(backup, other):
    other.node.store._limits = Limits(secrets=3)
    planned = await restored(other, backup, only="pay/*", dry_run="true")
    done = await restored(other, backup, only="pay/*", partial="true")
    assert planned["skipped_names"] == done["skipped_names"] == NAMES[3:]


async def test_verify_only_checks_the_file_and_the_selection_and_plans_nothing(api, backup, other):
    result = await restored(other, backup, verify_only="true", replace="true")
    assert (result["dry_run"], result["secrets"], result["restored"], len(other.node.store)) == (True, 27, 0, 0)
    path = "/v1/backup/restore?verify_only=true"
    assert (await transfer(other, "POST", path, backup[:-1]))[0] == 400
    assert (await transfer(other, "POST", f"{path}&only=pay/none", backup))[0] == 404


async def test_verify_only_refuses_a_backup_that_needs_a_higher_level(api, make_api):
    await api.put("pay/db")
    stored(api, "pay/db", attributes=api.node.store.get("pay/db").attributes.with_always_canary(True))
    backup = await filled(api)
    async with make_api(level=Level.AUTHORS) as old:
        status, answer = await transfer(old, "POST", "/v1/backup/restore?verify_only=true", backup)
        assert (status, len(old.node.store)) == (503, 0) and b"waits for level" in answer
