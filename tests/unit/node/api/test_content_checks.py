"""Warnings about certificates in the answers of put, patch and apply, and canaries that are undone at once."""

from __future__ import annotations

import base64

import pytest

from node.certificates.trials import TrialChecker
from node.model.levels import Level
from node.store.levels import NEWEST
from statefulset.cli.sealing import seal

from ....fakes.certificates import issue

NAME, PATH = "shop/tls", "/v1/secrets/shop/tls"
ONE, TWO = issue("one"), issue("two")
GOOD, NEXT = {"tls.crt": ONE.crt, "tls.key": ONE.key}, {"tls.crt": TWO.crt, "tls.key": TWO.key}
MIXED = {"tls.crt": TWO.crt, "tls.key": ONE.key}
WHY = "the private key in tls.key does not match the certificate in tls.crt"
WARNINGS = [{"code": "key_mismatch", "fields": ["tls.crt", "tls.key"], "message": WHY}]


def body(fields, **more):
    return {"fields": {field: base64.b64encode(value).decode() for field, value in fields.items()}, **more}


async def test_put_without_a_canary_is_stored_with_a_warning(api):
    assert "warnings" not in (await api.call("PUT", PATH, body(GOOD))).json
    assert (await api.call("PUT", PATH, body(MIXED))).json["warnings"] == WARNINGS
    assert api.node.value(NAME) == MIXED


async def test_patch_checks_the_merged_fields_also_when_it_is_repeated(api):
    await api.call("PUT", PATH, body(GOOD))
    for _ in range(2):
        answer = await api.call("PATCH", PATH, body({"tls.crt": TWO.crt}), Idempotency_Key="k" * 20)
        assert (answer.json["version"], answer.json["warnings"]) == (2, WARNINGS)
    assert "warnings" not in (await api.call("PATCH", PATH, body({"tls.key": TWO.key}))).json


@pytest.mark.parametrize("query", ["", "?dry_run=true"])
async def test_apply_checks_sealed_values_and_reports_the_undo(api, query):
    await api.call("PUT", PATH, body(GOOD))
    declared = {"name": NAME, "sealed": seal(api.node.sealing.public, NAME, MIXED), "canary": True}
    (answer,) = (await api.call("POST", f"/v1/apply{query}", {"secrets": [declared]})).json["secrets"]
    assert (answer["version"], answer["warnings"]) == (2, WARNINGS)
    assert answer["undone"] == {"why": WHY, "version": 3, "deleted": False}
    assert api.node.value(NAME) == GOOD


async def test_defective_canary_is_undone_by_its_own_log_entry(api):
    await api.call("PUT", PATH, body(GOOD))
    index = api.node.store.index
    await api.call("PUT", PATH, body(MIXED, canary=True))
    assert (api.node.store.index, api.node.value(NAME)) == (index + 1, GOOD)
    canary = (await api.call("GET", f"{PATH}/rollout")).json["canary"]
    assert (canary["version"], canary["state"], canary["why"]) == (2, "undone", WHY)
    history = (await api.call("GET", f"{PATH}/history")).json["versions"]
    assert [version["mark"] for version in history] == ["", "undone", ""]


async def test_defective_canary_has_audit_lines_for_the_write_and_the_undo(api, audited):
    await api.call("PUT", PATH, body(GOOD))
    await api.call("PUT", PATH, body(MIXED, canary=True))
    write, undo = audited[-2:]
    assert (write["version"], write["warnings"], write["undone"]["why"]) == (2, ["key_mismatch"], WHY)
    assert (undo["event"], undo["version"], undo["reason"], undo["index"]) == ("canary.undo", 3, WHY, write["index"])


async def test_defective_first_version_reaches_pods_only_if_a_rollback_names_it(api):
    assert (await api.call("PUT", PATH, body(MIXED, canary=True))).json["undone"]["deleted"]
    assert WHY in (await api.call("GET", f"{PATH}/rollout")).json["detail"]
    assert (await api.call("POST", f"{PATH}/undelete")).code == "conflict"
    await api.call("POST", f"{PATH}/rollback", {"to": 1})
    assert not api.node.store.get(NAME).deleted


async def test_canary_after_a_defective_first_version_never_falls_back_to_it(api):
    await api.call("PUT", PATH, body(MIXED, canary=True))
    assert (await api.call("PUT", PATH, body(GOOD, canary=True))).json["untried"]
    assert api.node.store.get(NAME).canary is None


async def test_patch_of_another_field_does_not_undo_a_canary(api):
    await api.call("PUT", PATH, body(GOOD))
    await api.call("PUT", PATH, body(GOOD | {"password": b"y"}, canary=True))
    api.node.store._state.level = Level.CHANGE_RULES  # it takes a defective patch, and no leader undoes that here
    await api.call("PATCH", PATH, body({"tls.crt": TWO.crt}))
    api.node.store._state.level = NEWEST
    answer = (await api.call("PATCH", PATH, body({"password": b"x"}))).json
    assert answer["in_progress"] == {"canary": "joined"}
    assert [warning["code"] for warning in answer["warnings"]] == ["key_mismatch"]


async def test_leader_finds_only_defects_that_the_canary_brings(api, monkeypatch):
    monkeypatch.setattr(api.node.store._state, "level", Level.CHANGE_RULES)
    checker = TrialChecker(api.node.keyring)
    for settled, trial, expected in ((GOOD, MIXED, {NAME: WHY}), (GOOD, NEXT, {}), (MIXED, MIXED | {"a": b"b"}, {})):
        await api.call("PUT", PATH, body(settled))
        assert "undone" not in (await api.call("PUT", PATH, body(trial, canary=True))).json
        assert await checker.defects(api.node.store.canaries()) == expected
