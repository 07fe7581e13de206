"""A patch with a canary tries some fields, and keeps the others. An undo loses no other write."""

from typing import Any

import pytest

from ....fakes.plans import BOTH_FORMS
from .canary_steps import PATH, advance, canary, release, settle
from .rotation_steps import OTHER, RECIPE, USER, apply, rotate

NAME = "payments/db"
ONE, TWO = "MQ==", "Mg=="
BEFORE = {"user": b"1", "password": b"1", "host": b"1"}


@pytest.fixture(autouse=True)
async def stored(api: Any) -> None:
    await api.call("PUT", PATH, {"fields": dict.fromkeys(BEFORE, ONE), "grants": ["payments/api"]})


async def try_field(api: Any, field: str, value: str | None = TWO, **more: Any) -> Any:
    return await api.call("PATCH", PATH, {"fields": {field: value}, "canary": True, **more})


async def undo(api: Any) -> None:
    assert (await api.call("POST", f"{PATH}/undo", {})).status == 200


async def assert_refused(api: Any, method: str, path: str, body: Any) -> None:
    before = api.node.store.get(NAME)
    answer = await api.call(method, path, body)
    assert answer.code == "conflict" and api.node.store.get(NAME) is before
    assert all(f"safe rollout {way} {NAME}" in answer.json["hint"] for way in ("status", "undo"))


@pytest.mark.parametrize("store_level", BOTH_FORMS)
@pytest.mark.parametrize(
    "body",
    [
        {"fields": {"user": TWO}},
        {"fields": {"user": TWO}, "no_canary": True},
        {"fields": {"user": TWO}, "canary": True},
        {"fields": {"host": None}, "canary": True},
        {"fields": {"password": TWO}},
        {"fields": {"password": TWO}, "canary": True, "expires_ms": 4_000_000_000_000},
        {"fields": {"password": TWO}, "canary": True, "if_version": 1},
        {"generate": {"key": "bytes:8"}},
        {"generate": {"password": "bytes:8"}, "overlap": "1h"},
    ],
)
async def test_patch_that_an_undo_would_lose_is_refused_until_the_canary_has_ended(api: Any, body: Any) -> None:
    await try_field(api, "password")
    await assert_refused(api, "PATCH", PATH, body)
    await advance(api, "payments/api-0")
    await release(api)
    await assert_refused(api, "PATCH", PATH, body)
    await settle(api)
    assert (await api.call("PATCH", PATH, body | {"if_version": 2})).status == 200


@pytest.mark.parametrize("more", [{}, {"if_version": 2}])
async def test_repeat_of_the_patch_on_trial_changes_nothing(api: Any, audited: Any, more: Any) -> None:
    await try_field(api, "password")
    await release(api)
    before = api.node.store.get(NAME)
    assert (await try_field(api, "password", **more)).json["version"] == 2
    assert api.node.store.get(NAME) is before and audited[-1]["fields_set"] == []


async def test_repeat_of_the_removal_on_trial_changes_nothing(api: Any) -> None:
    await try_field(api, "host", None)
    assert (await try_field(api, "host", None)).json["version"] == 2
    assert (await try_field(api, "misspelled", None)).status == 409


@pytest.mark.parametrize("store_level", BOTH_FORMS)
@pytest.mark.parametrize(
    "settings",
    [
        {"expires_ms": 4_000_000_000_000},
        {"always_canary": True},
        {"applier": "payments/applier"},
        {"generate": {"password": "bytes:8"}, "rotate_every": "30d"},
    ],
)
async def test_settings_and_grants_outlast_the_undo(api: Any, settings: Any) -> None:
    await try_field(api, "password")
    await advance(api, "payments/api-0")
    assert (await api.call("PATCH", PATH, settings | {"allow_suspicious": True})).json["in_progress"][
        "canary"
    ] == "continued"
    assert (await api.call("POST", f"{PATH}/grants", {"add": ["payments/web"]})).status == 200
    await undo(api)
    shown = (await api.call("GET", PATH)).json
    assert shown.items() >= settings.items() and "payments/web" in shown["grants"]
    assert api.node.value(NAME) == BEFORE


async def test_applier_that_needs_a_new_version_outlasts_the_undo(api: Any) -> None:
    await api.call("PUT", PATH, {"fields": USER, **RECIPE})
    await api.call("PUT", PATH, {"fields": USER, **RECIPE, "canary": True, "allow_suspicious": True})
    await advance(api, "payments/api-0")
    answer = (await api.call("PATCH", PATH, {"applier": "payments/applier", "allow_suspicious": True})).json
    assert answer["version"] > 3 and answer["in_progress"]["canary"] == "continued"
    await undo(api)
    assert (await api.call("GET", PATH)).json["applier"] == "payments/applier"


async def test_rotation_settings_that_fit_only_the_version_on_trial_are_refused(api: Any) -> None:
    declared = {"name": NAME, "fields": USER, "canary": True, **RECIPE}
    assert await apply(api, **declared) == "updated"
    await assert_refused(api, "PATCH", PATH, {"rotate_every": "7d"})
    for query in ("?dry_run=true", ""):
        await assert_refused(api, "POST", f"/v1/apply{query}", {"secrets": [declared | {"rotate_every": "7d"}]})
    (repeat,) = (await api.call("POST", "/v1/apply", {"secrets": [declared | {"rotate_every": "720h"}]})).json[
        "secrets"
    ]
    assert (repeat["result"], repeat["in_progress"]) == ("unchanged", {"canary": "continued"})


@pytest.fixture
async def rotating(api: Any, stored: None) -> None:
    """A step of a rotation is on trial."""
    await apply(api, fields=USER, rotate_canary=True, **RECIPE)
    await rotate(api)
    assert (await canary(api))["is_rotation"]


async def test_write_with_a_canary_waits_for_that_of_a_rotation(api: Any, rotating: None) -> None:
    await assert_refused(api, "PATCH", PATH, {"fields": OTHER, "canary": True})
    declared = {"name": NAME, "fields": OTHER, "canary": True, "rotate_canary": True, **RECIPE}
    for query in ("?dry_run=true", ""):
        await assert_refused(api, "POST", f"/v1/apply{query}", {"secrets": [declared]})
    assert await apply(api, **declared | {"fields": USER}) == "unchanged"
    await settle(api)
    assert await apply(api, **declared) == "updated"


async def test_plain_patch_during_the_canary_of_a_rotation_outlasts_its_undo(api: Any, rotating: None) -> None:
    assert (await api.call("PATCH", PATH, {"fields": OTHER})).json["in_progress"]["canary"] == "continued"
    await undo(api)
    assert api.node.value(NAME)["user"] == b"other"


@pytest.mark.parametrize("body", [{}, {"promote": True}, {"expires_ms": 1}])
async def test_canary_needs_a_field(api: Any, body: Any) -> None:
    assert (await api.call("PATCH", PATH, {"canary": True, **body})).status == 400
