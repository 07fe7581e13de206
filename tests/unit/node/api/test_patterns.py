"""Patterns that 0.3.0 reads differently: how the store finds values of the old reading."""

import pytest

from raftsafe.model.attributes import NONE, Attributes
from raftsafe.model.levels import Level
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode

from .rig import ADMIN

NAME = "payments/db"
PATH = f"/v1/secrets/{NAME}"
NEGATED = '[^/@" ]{8}'
OLD_VALUE = b'/@^" ^/@'


async def propose(api, command):
    await api.node.raft.propose(encode(command, api.node.store.level), 1.0)


@pytest.fixture
async def older(make_api, older_writer):
    """An upgraded store, with a secret whose value 0.3.0 generated from NEGATED."""
    async with make_api(level=Level.SECRET_ROTATION) as api:
        await api.put(NAME, OLD_VALUE)
        attributes = Attributes(generate={"value": NEGATED}).over(NONE)
        await propose(api, commands.PatchMeta(rid=b"2" * 16, t=1, actor="test", name=NAME, attributes=attributes))
        await api.node.raft.raise_level()
        yield api


async def listed(api):
    answer = await api.call("GET", "/v1/secrets?generated=true")
    return answer.json["secrets"][0].get("misgenerated")


async def test_secret_with_a_stored_negated_set_can_be_changed_below_the_level(older):
    declared = {"name": NAME, "generate": {"value": NEGATED}, "rotate_every": "30d"}
    assert (await older.call("POST", "/v1/apply", {"secrets": [declared]})).status == 200


async def test_misgenerated_field_is_listed_until_it_is_rotated(older):
    assert await listed(older) == ["value"]
    await older.call("POST", f"{PATH}/rotate", {})
    assert not set(older.node.value(NAME)["value"]) & set(b'/@" ')
    assert await listed(older) == []


async def test_misgenerated_value_is_listed_while_overlap_keeps_it(older):
    await older.call("PATCH", PATH, {"overlap": "1h"})
    await older.call("POST", f"{PATH}/rotate", {})
    await older.call("POST", f"{PATH}/rotate", {"force": True})
    assert await listed(older) == ["value.previous"]


async def test_values_are_not_checked_for_a_caller_who_may_not_read_them(older):
    older.node.authorizer.rights[ADMIN] = {(verb, "safesecrets", "*", "*") for verb in ("get", "list", "update")}
    assert await listed(older) is None
