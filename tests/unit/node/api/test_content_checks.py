"""Warnings about certificates in the answers of put, patch and apply, and canaries that are undone at once."""

import pytest

from raftsafe.cli.sealing import seal
from raftsafe.model.levels import Level
from raftsafe.node.certificates.trials import TrialChecker

from ....fakes.certificates import DAY_MS, NOW_MS, issue
from .rig import ADMIN
from .writes import body

NAME, PATH = "shop/tls", "/v1/secrets/shop/tls"
ONE, TWO = issue("one"), issue("two")
GOOD, NEXT = {"tls.crt": ONE.crt, "tls.key": ONE.key}, {"tls.crt": TWO.crt, "tls.key": TWO.key}
MIXED = {"tls.crt": TWO.crt, "tls.key": ONE.key}
WHY = "the private key in tls.key does not match the certificate in tls.crt"
WARNINGS = [{"code": "key_mismatch", "fields": ["tls.crt", "tls.key"], "message": WHY}]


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


async def test_patch_of_another_field_is_not_undone_for_an_earlier_defect(api):
    await api.call("PUT", PATH, body(MIXED))
    for _ in range(2):  # the second repeats what is on trial
        answer = (await api.call("PATCH", PATH, body({"password": b"x"}, canary=True))).json
        assert (answer["version"], answer["warnings"]) == (2, WARNINGS) and "undone" not in answer


@pytest.mark.usefixtures("older_writer")
async def test_leader_finds_only_defects_that_the_canary_brings(api, monkeypatch):
    monkeypatch.setattr(api.node.store._state, "level", Level.CHANGE_RULES)
    checker = TrialChecker(api.node.keyring)
    for settled, trial, expected in ((GOOD, MIXED, {NAME: WHY}), (GOOD, NEXT, {}), (MIXED, MIXED | {"a": b"b"}, {})):
        await api.call("PUT", PATH, body(settled))
        assert "undone" not in (await api.call("PUT", PATH, body(trial, canary=True))).json
        assert await checker.defects(api.node.store.canaries()) == expected


def pair(**options):
    issued = issue("web", **{"hosts": ("hunter.test",)} | options)
    return {"tls.crt": issued.crt, "tls.key": issued.key}


UNUSABLE = {
    "not_loadable": pair() | {"tls.key": b"null"},
    "pair_incomplete": {"tls.crt": pair()["tls.crt"]},
    "certificate_expired": pair(age=91),
    "certificate_not_yet_valid": pair(age=-2),
    "dns_names_lost": pair(hosts=("other.test",)),
}


async def write(api, how, fields, **options):
    """Replace the certificate and the key, always with the same Idempotency-Key."""
    key = {"Idempotency_Key": "k" * 20}
    if how == "put":
        return (await api.call("PUT", PATH, body(fields, **options), **key)).json
    if how == "patch":
        patch = {"fields": dict.fromkeys(GOOD) | body(fields)["fields"], **options}
        return (await api.call("PATCH", PATH, patch, **key)).json
    values = {"sealed": seal(api.node.sealing.public, NAME, fields)} if how == "sealed" else body(fields)
    path = "/v1/apply?dry_run=true" if how == "dry run" else "/v1/apply"
    return (await api.call("POST", path, {"secrets": [{"name": NAME, **values, **options}]}, **key)).json["secrets"][0]


@pytest.mark.parametrize("canary", [False, True])
@pytest.mark.parametrize("how", ["put", "patch", "apply", "sealed"])
@pytest.mark.parametrize("code", UNUSABLE)
async def test_unusable_pair_gets_a_warning_and_undoes_a_canary_also_on_a_retry(api, audited, code, how, canary):
    await api.call("PUT", PATH, body(pair()))
    await api.call("PUT", PATH, body(pair(days=80), canary=canary))
    if canary and how == "patch":  # only a put or an apply replaces a running canary
        await api.call("POST", f"{PATH}/undo")
    for _ in range(1 if how == "sealed" else 2):  # sealing again makes another request
        answer = await write(api, how, UNUSABLE[code], canary=canary)
        assert [warning["code"] for warning in answer["warnings"]] == [code]
        assert ("undone" in answer) == canary
        assert "hunter" not in f"{answer} {audited}"
    assert api.node.value(NAME) == (pair() if canary else UNUSABLE[code])


async def test_canary_is_not_compared_with_the_canary_that_it_cancels(api):
    await api.call("PUT", PATH, body(pair(hosts=("a.test", "b.test"))))
    for host in ("a.test", "b.test"):
        assert "undone" not in (await api.call("PUT", PATH, body(pair(hosts=(host,)), canary=True))).json


@pytest.mark.parametrize("how", ["put", "apply"])
@pytest.mark.parametrize(("days", "is_undone"), [(1, True), (3, False), (20, True)])
async def test_certificate_must_be_valid_when_the_window_begins(api, how, days, is_undone):
    await api.call("PUT", PATH, body(pair()))
    answer = await write(api, how, pair(age=-2, days=10), canary=True, not_before_ms=NOW_MS + days * DAY_MS)
    assert ("undone" in answer, "warnings" in answer) == (is_undone, is_undone)


async def test_leader_checks_a_canary_again_when_its_window_moves(api):
    checker = TrialChecker(api.node.keyring)
    await api.call("PUT", PATH, body(pair()))
    await write(api, "put", pair(age=-2), canary=True, not_before_ms=NOW_MS + 3 * DAY_MS)
    assert not await checker.defects(api.node.store.canaries())
    await api.call("PATCH", PATH, {"not_before_ms": None})
    assert "is not valid until" in (await checker.defects(api.node.store.canaries()))[NAME]


@pytest.mark.parametrize("level", [Level.CANARIES, Level.CHANGE_RULES])
@pytest.mark.parametrize("code", UNUSABLE)
@pytest.mark.usefixtures("older_writer")
async def test_leader_finds_an_unusable_pair_at_lower_levels(api, monkeypatch, code, level):
    monkeypatch.setattr(api.node.store._state, "level", level)
    await api.call("PUT", PATH, body(pair()))
    (warning,) = (await write(api, "put", UNUSABLE[code], canary=True))["warnings"]
    assert await TrialChecker(api.node.keyring).defects(api.node.store.canaries()) == {NAME: warning["message"]}


@pytest.mark.parametrize("how", ["put", "apply"])
async def test_defect_that_pods_have_already_undoes_nothing(api, how):
    await api.call("PUT", PATH, body(MIXED))
    answer = await write(api, how, MIXED | {"password": b"x"}, canary=True)
    assert answer["warnings"] == WARNINGS and "undone" not in answer


async def test_dry_run_confirms_a_dns_name_only_to_a_reader(api):
    await api.call("PUT", PATH, body(pair()))
    guess = UNUSABLE["dns_names_lost"] | {"more": b"x"}
    assert "undone" in await write(api, "dry run", guess, canary=True)
    api.node.authorizer.rights[ADMIN] = {(verb, "safesecrets", "shop", "*") for verb in ("create", "update")}
    assert not {"undone", "warnings"} & (await write(api, "dry run", guess, canary=True)).keys()
