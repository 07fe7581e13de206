"""A secret that is recreated without grants: which pods keep the file of a lost store, and what a restore adds."""

import pytest

from raftsafe.node.delivery.policy import withdraws_kept_value
from raftsafe.node.store.records import MAX_REVOKED
from raftsafe.node.store.store import Store

from .backups import encoded, filled, restored

NAME = "pay/db"
ACCOUNTS = ("web", "api")


async def apply(api, **declared):
    answer = await api.call("POST", "/v1/apply", {"secrets": [{"name": NAME, **encoded(b"from git"), **declared}]})
    return answer.json["secrets"][0]["result"]


async def revoke(api, *grants):
    answer = await api.call("POST", f"/v1/secrets/{NAME}/grants", {"remove": list(grants)})
    assert answer.status == 200, answer.body


def keeping(api):
    """Return the service accounts whose pods keep a file."""
    return [account for account in ACCOUNTS if not withdraws_kept_value(api.node.store.get(NAME), "pay", account, 0)]


@pytest.fixture
async def recreated(make_api):
    async with make_api() as api:
        await apply(api)
        assert keeping(api) == list(ACCOUNTS)
        yield api


@pytest.mark.parametrize(
    ("grant", "kept"), [("pay/web", ["api"]), ("*/web", ["api"]), ("pay/*", []), ("pay/typo", ["web", "api"])]
)
async def test_revoke_withdraws_the_file_only_from_the_workloads_that_it_names(recreated, grant, kept):
    await revoke(recreated, grant)
    assert keeping(recreated) == kept


async def test_revoke_survives_a_put_and_a_snapshot_and_ends_with_a_grant(recreated):
    await revoke(recreated, "pay/web")
    await recreated.put(NAME, b"newer")
    assert keeping(recreated) == ["api"]
    loaded = Store()
    loaded.adopt(Store.load(recreated.node.store.capture()))
    assert withdraws_kept_value(loaded.get(NAME), "pay", "web", 0)
    await recreated.call("POST", f"/v1/secrets/{NAME}/grants", {"add": ["pay/web"]})
    assert keeping(recreated) == list(ACCOUNTS)


async def test_too_many_revoked_workloads_close_the_grants(recreated):
    await revoke(recreated, *(f"pay/w{number}" for number in range(MAX_REVOKED + 1)))
    assert keeping(recreated) == [] and recreated.node.store.get(NAME).revoked == ()


@pytest.mark.parametrize(("grants", "kept"), [([], []), (["pay/api"], ["api"]), (["*/*"], ["web", "api"])])
async def test_apply_of_the_same_value_with_grants_withdraws_the_file_from_all_others(recreated, grants, kept):
    assert await apply(recreated, grants=grants) == "changed"
    assert keeping(recreated) == kept and list(recreated.node.store.get(NAME).grants) == grants
    assert await apply(recreated, grants=grants) == "unchanged"


@pytest.mark.extended
@pytest.mark.parametrize(("grant", "granted"), [("pay/web", ("ci/job", "pay/api")), ("pay/*", ("ci/job",))])
async def test_restore_does_not_bring_back_a_revoked_grant(api, make_api, grant, granted):
    await api.put(NAME, b"old", grants=["pay/web", "pay/api", "ci/job"])
    data = await filled(api)
    async with make_api() as other:
        await apply(other)
        await revoke(other, grant)
        await restored(other, data)
        assert other.node.store.get(NAME).grants == granted
