"""A put, a patch and an apply with an unusable value get the same refusal, and change nothing."""

import pytest

from raftsafe.cli.sealing import seal
from raftsafe.model.levels import Level

from ....fakes.certificates import DAY_MS, NOW_MS, issue
from .rig import ADMIN
from .writes import body

NAME, PATH = "shop/tls", "/v1/secrets/shop/tls"
WRITERS = ["put", "patch", "apply", "sealed"]


def pair(**options):
    issued = issue("web", **{"hosts": ("hunter.test",)} | options)
    return {"tls.crt": issued.crt, "tls.key": issued.key}


GOOD = pair() | {"password": b"hunter2", "settings": b'{"user": "hunter"}'}
MIXED = GOOD | {"tls.crt": pair(days=80)["tls.crt"]}
NEVER_MEANT = {
    "does not match": MIXED,
    "truncated": GOOD | {"tls.crt": GOOD["tls.crt"] + issue("issuer").crt[:200]},
    "no private key": GOOD | {"tls.key": b"null"},
    "expired at": GOOD | pair(age=91),
    "only white space": GOOD | {"password": b"\n"},
    "placeholder": GOOD | {"password": b"${hunter}"},
    "SOPS": GOOD | {"password": b"ENC[AES256_GCM,data:hunter,iv:ZGVm,tag:Z2hp,type:str]"},
}
HARMFUL = NEVER_MEANT | {
    "lose its private key": {field: value for field, value in GOOD.items() if field != "tls.key"},
    "not valid until": GOOD | pair(age=-2),
    "none of the DNS names": GOOD | pair(hosts=("other.test",)),
    "not valid JSON": GOOD | {"settings": b'{"user": "hunter'},
    "is empty": GOOD | {"password": b""},
}


async def write(api, how, fields, **options):
    if how == "put":
        return await api.call("PUT", PATH, body(fields, **options))
    if how == "patch":
        return await api.call("PATCH", PATH, {"fields": dict.fromkeys(GOOD) | body(fields)["fields"], **options})
    values = {"sealed": seal(api.node.sealing.public, NAME, fields)} if how == "sealed" else body(fields)
    path = "/v1/apply?dry_run=true" if how == "dry run" else "/v1/apply"
    return await api.call("POST", path, {"secrets": [{"name": NAME, **values, **options}]})


@pytest.mark.parametrize("how", [*WRITERS, "dry run"])
async def test_harmful_write_is_refused_with_or_without_a_canary(api, audited, how):
    await write(api, "put", GOOD)
    record = api.node.store.get(NAME)
    for cause, fields in HARMFUL.items():
        for canary in (False, True):
            answer = await write(api, how, fields, canary=canary)
            assert (answer.status, answer.code) == (400, "invalid"), cause
            assert cause in answer.json["detail"] and "allow_suspicious" in answer.json["hint"]
            assert "hunter" not in f"{answer.json} {audited}"
    assert api.node.store.get(NAME) is record


@pytest.mark.parametrize("how", WRITERS)
async def test_allowed_value_is_stored_and_is_not_judged_again(api, how):
    for cause, fields in HARMFUL.items():
        await write(api, "put", GOOD, allow_suspicious=True)
        assert (await write(api, how, fields, allow_suspicious=True)).status == 200, cause
        assert api.node.value(NAME) == fields
        for again in (fields, fields | {"other": b"x"}):
            assert (await write(api, how.replace("patch", "put"), again)).status == 200, cause
        assert (await api.call("PATCH", PATH, body({"other": b"y"}))).status == 200, cause


@pytest.mark.parametrize("how", ["put", "sealed"])
async def test_first_version_is_refused_only_for_what_is_never_meant(api, how):
    for cause, fields in NEVER_MEANT.items():
        assert cause in (await write(api, how, fields)).json["detail"]
    assert api.node.store.get(NAME) is None
    assert (await write(api, how, {"tls.crt": GOOD["tls.crt"], "optional": b""})).status == 200


@pytest.mark.level(Level.ALWAYS_CANARY)
async def test_refusal_and_its_way_in_need_no_new_level(api):
    await write(api, "put", GOOD)
    assert (await write(api, "put", MIXED)).code == "invalid"
    assert (await write(api, "put", MIXED, allow_suspicious=True)).status == 200


async def test_rollback_and_undo_bring_back_a_value_that_a_write_could_not(api):
    await write(api, "put", MIXED, allow_suspicious=True)
    await write(api, "put", GOOD, canary=True)
    await api.call("POST", f"{PATH}/undo")
    assert api.node.value(NAME) == MIXED
    await write(api, "put", GOOD)
    await api.call("POST", f"{PATH}/rollback", {"to": 1})
    assert api.node.value(NAME) == MIXED


async def test_allowed_canary_runs_and_can_be_repeated(api):
    await write(api, "put", GOOD)
    await write(api, "put", MIXED, canary=True, allow_suspicious=True)
    assert (await write(api, "put", MIXED, canary=True)).json["version"] == 2
    assert api.node.store.get(NAME).trying is not None


async def test_halves_from_both_versions_of_a_canary_are_no_pair(api):
    await write(api, "put", GOOD)
    await write(api, "put", GOOD | pair(days=80), canary=True)
    assert "does not match" in (await write(api, "put", MIXED)).json["detail"]


async def test_canary_is_not_compared_with_the_canary_that_it_cancels(api):
    await write(api, "put", pair(hosts=("a.test", "b.test")))
    for host in ("a.test", "b.test"):
        assert (await write(api, "put", pair(hosts=(host,)), canary=True)).status == 200


async def test_outdated_condition_is_a_conflict_whatever_the_value(api):
    await write(api, "put", GOOD)
    assert (await write(api, "put", HARMFUL["is empty"], if_version=0)).code == "conflict"


async def test_retry_gets_its_first_result_although_the_value_would_now_be_refused(api):
    request = ("PUT", PATH, body({"password": b""}))
    await api.call(*request, Idempotency_Key="k" * 20)
    await write(api, "put", GOOD)
    assert (await api.call(*request, Idempotency_Key="k" * 20)).json["version"] == 1


@pytest.mark.parametrize("how", ["put", "apply"])
@pytest.mark.parametrize(("days", "status"), [(1, 400), (3, 200), (20, 400)])
async def test_certificate_must_be_valid_when_the_window_begins(api, how, days, status):
    await write(api, "put", pair())
    answer = await write(api, how, pair(age=-2, days=10), canary=True, not_before_ms=NOW_MS + days * DAY_MS)
    assert answer.status == status


async def test_dry_run_confirms_a_guess_only_to_a_reader(api):
    await write(api, "put", GOOD | {"password": b"${AAA}"}, allow_suspicious=True)
    guesses = [GOOD | {"password": b"${BBB}"}, HARMFUL["none of the DNS names"]]
    assert [(await write(api, "dry run", guess)).status for guess in guesses] == [400, 400]
    api.node.authorizer.rights[ADMIN] = {(verb, "safesecrets", "shop", "*") for verb in ("create", "update")}
    assert [(await write(api, "dry run", guess)).status for guess in guesses] == [200, 200]
