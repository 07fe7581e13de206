"""What the permissions to restore and to write allow indirectly, as docs/access.md describes it."""

import base64
import json

import pytest

from raftsafe.cli import recovery
from raftsafe.node.backup.header import BINDING, RECOVERY_KEY
from raftsafe.node.crypto.sealing import SUITE

from .backups import PRIVATE, encoded, restored, transfer
from .rig import ADMIN

NAME = "pay/db"
VALUE, WRONG_GUESS = b"1234" * 250, b"4321" * 250
RESTORE_ONLY = {("update", "safeclusters/backup", "", "")}
WRITE_ONLY = {(verb, "safesecrets", "pay", "*") for verb in ("create", "update")}


@pytest.fixture
def restore_own_backup(api, make_api):
    """Return a function that restores, with RESTORE_ONLY, the backup of an unrelated store with another root key."""

    async def restore(value, grants=(), **query):
        async with make_api(root=bytes(32)) as unrelated:
            unrelated.node.clock.wall_ms = lambda: 1000  # before any secret of `api` was created
            await unrelated.put(RECOVERY_KEY, base64.b64encode(PRIVATE.public_key().public_bytes_raw()))
            await unrelated.put(NAME, value, grants=list(grants))
            _, data = await transfer(unrelated, "GET", "/v1/backup")
        (wrapped,) = json.loads(data.split(b"\n")[1])["key_for_recovery"].values()
        key = SUITE.decrypt(base64.b64decode(wrapped), PRIVATE, info=BINDING)
        sealed_key = recovery.seal_for_store(key, base64.b64encode(api.node.sealing.public).decode())
        api.node.authorizer.rights[ADMIN] = RESTORE_ONLY
        return await restored(api, data, key=sealed_key, **query)

    return restore


async def apply(api, value, query="", **declared):
    return await api.call("POST", f"/v1/apply{query}", {"secrets": [{"name": NAME, **encoded(value), **declared}]})


async def test_restore_adds_to_open_grants_without_the_permission_to_grant_and_is_audited(
    api, restore_own_backup, audited
):
    await api.put(NAME, VALUE)
    await api.call("POST", f"/v1/secrets/{NAME}/grants", {"add": ["pay/web"]})
    await restore_own_backup(b"another value", ["other/job"])
    assert api.node.store.get(NAME).grants == ("other/job", "pay/web")
    assert api.node.value(NAME) == {"value": VALUE}
    (line,) = [line for line in audited if line.get("restore") == "regranted"]
    assert line["subject"] == ADMIN and "other/job" in json.dumps(line)


async def test_restore_does_not_add_to_grants_that_a_write_listed(api, restore_own_backup):
    await api.put(NAME, VALUE, grants=["pay/web"])
    assert (await restore_own_backup(b"another value", ["other/job"]))["kept_names"] == [NAME]
    assert api.node.store.get(NAME).grants == ("pay/web",)


async def test_restore_with_replace_overwrites_value_and_grants_without_permissions_on_secrets(api, restore_own_backup):
    await api.put(NAME, VALUE, grants=["pay/web"])
    await restore_own_backup(b"another value", ["other/job"], replace="true")
    assert api.node.store.get(NAME).grants == ("other/job",)
    assert api.node.value(NAME) == {"value": b"another value"}


async def test_dry_run_of_a_restore_compares_values_without_the_permission_to_read(api, restore_own_backup):
    await api.put(NAME, VALUE, grants=[])
    assert (await restore_own_backup(WRONG_GUESS, dry_run="true"))["same"] == 0
    assert (await restore_own_backup(VALUE, dry_run="true"))["same"] == 1


@pytest.mark.parametrize(("guess", "version"), [(VALUE, 1), (WRONG_GUESS, 2)], ids=["equal", "different"])
async def test_apply_compares_values_without_the_permission_to_read_but_its_dry_run_does_not(api, guess, version):
    await api.put(NAME, VALUE)
    api.node.authorizer.rights[ADMIN] = WRITE_ONLY
    (predicted,) = (await apply(api, guess, "?dry_run=true")).json["secrets"]
    assert (predicted["result"], predicted["version"]) == ("unknown", 1)
    (applied,) = (await apply(api, guess)).json["secrets"]
    assert (applied["result"] == "unchanged", applied["version"]) == (guess == VALUE, version)


async def test_apply_of_a_canary_at_a_quota_rejects_only_a_different_value_and_is_audited(api, audited):
    await api.put(NAME, VALUE)
    await api.call("PATCH", "/v1/quotas", {"namespace": "pay", "bytes": api.node.store.usage["pay"].bytes})
    api.node.authorizer.rights[ADMIN] = WRITE_ONLY
    audited.clear()
    assert (await apply(api, WRONG_GUESS, canary=True)).code == "too_large"
    assert (await apply(api, VALUE, canary=True)).json["secrets"][0]["result"] == "unchanged"
    assert api.node.store.get(NAME).version == 1
    assert [(line["subject"], line["result"]) for line in audited] == [(ADMIN, "too_large"), (ADMIN, "ok")]
