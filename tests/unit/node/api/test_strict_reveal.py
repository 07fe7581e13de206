"""With strict reveal, nothing shows or compares a value without the verb `create`."""

import base64
import json

import pytest

from .rig import ADMIN

PATH = "/v1/secrets/pay/db"
READ_ONLY = {(verb, "*", "*", "*") for verb in ("get", "list")}
WRITE = {(verb, "safesecrets", "*", "*") for verb in ("create", "update")}
CREATE_VALUE = {("create", "safesecrets/value", "pay", "*")}


async def reads_value(api):
    return (await api.call("GET", f"{PATH}/value")).status == 200


async def compares_history(api):
    return (await api.call("GET", f"{PATH}/history?compare=true")).status == 200


async def sees_exact_changes(api):
    newest = (await api.call("GET", f"{PATH}/history")).json["versions"][0]
    return not newest["changes"].get("perhaps_changed")


async def compares_in_dry_run(api):
    api.node.authorizer.rights[ADMIN] |= WRITE
    declared = {"name": "pay/db", "fields": {"value": base64.b64encode(b"new").decode()}}
    answer = await api.call("POST", "/v1/apply?dry_run=true", {"secrets": [declared]})
    return answer.json["secrets"][0]["result"] == "unchanged"


async def learns_of_misgenerated_values(api):
    return "misgenerated" in json.dumps((await api.call("GET", "/v1/secrets?generated=true")).json)


@pytest.mark.parametrize(
    "learns", [reads_value, compares_history, sees_exact_changes, compares_in_dry_run, learns_of_misgenerated_values]
)
@pytest.mark.parametrize(
    ("strict", "rights", "expected"),
    [
        (False, READ_ONLY, True),
        (True, READ_ONLY, False),
        (True, READ_ONLY | CREATE_VALUE, True),
        (True, {(verb, "safesecrets", "*", "*") for verb in ("get", "list")} | CREATE_VALUE, False),
    ],
    ids=["off", "on", "on-with-create", "on-with-only-create"],
)
async def test_who_learns_about_a_value(make_api, learns, strict, rights, expected):
    async with make_api(strict_reveal=strict) as api:
        await api.put("pay/db", b"old")
        await api.put("pay/db", b"new")
        generated = {"name": "pay/made", "generate": {"key": "[^a]{32}"}}
        assert (await api.call("POST", "/v1/apply", {"secrets": [generated]})).status == 200
        api.node.authorizer.rights[ADMIN] = set(rights)
        assert await learns(api) == expected


@pytest.mark.parametrize("rights", [READ_ONLY, set()], ids=["reader", "nobody"])
async def test_a_refusal_names_the_verb(make_api, rights):
    async with make_api(strict_reveal=True) as api:
        api.node.authorizer.rights[ADMIN] = rights
        refused = await api.call("GET", f"{PATH}/value")
        assert refused.code == "forbidden"
        assert "raftsafe-revealer" in refused.json["hint"]
        assert "get and create on safesecrets/value" in refused.json["hint"]
        assert (b"may not create safesecrets/value" in refused.body) == bool(rights)


@pytest.mark.parametrize("strict", [False, True])
async def test_the_status_reports_the_setting(make_api, strict):
    async with make_api(strict_reveal=strict) as api:
        assert (await api.call("GET", "/v1/status")).json["strict_reveal"] is strict
