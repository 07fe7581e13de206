"""A patch with a canary tries some fields, and keeps the others."""

from typing import Any

import pytest

from .canary_steps import PATH, admit, canary

NAME = "payments/db"
ONE, TWO = "MQ==", "Mg=="
BEFORE = {"user": b"1", "password": b"1", "host": b"1"}


@pytest.fixture(autouse=True)
async def stored(api: Any) -> None:
    await api.call("PUT", PATH, {"fields": dict.fromkeys(BEFORE, ONE), "grants": ["payments/api"]})


async def try_field(api: Any, field: str, value: str | None = TWO, **more: Any) -> Any:
    return await api.call("PATCH", PATH, {"fields": {field: value}, "canary": True, **more})


async def test_patches_share_a_canary_and_are_undone_together(api: Any) -> None:
    await try_field(api, "password")
    await try_field(api, "host", None)
    assert api.node.value(NAME) == {"user": b"1", "password": b"2"}
    assert (await canary(api))["before"] == 1
    await api.call("POST", f"{PATH}/undo", {})
    assert api.node.value(NAME) == BEFORE


@pytest.mark.parametrize(("wave", "more"), [(3, {}), (2, {"not_before_ms": 4_000_000_000_000})])
async def test_patch_that_cannot_be_tried_in_the_running_canary_is_refused(api: Any, wave: int, more: Any) -> None:
    await try_field(api, "password")
    await admit(api, wave)
    assert (await try_field(api, "user", **more)).status == 409
    assert api.node.value(NAME) == BEFORE | {"password": b"2"}


@pytest.mark.parametrize("body", [{}, {"promote": True}, {"expires_ms": 1}])
async def test_canary_needs_a_field(api: Any, body: Any) -> None:
    assert (await api.call("PATCH", PATH, {"canary": True, **body})).status == 400
