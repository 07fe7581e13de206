"""The history says who wrote each version and which fields it changed, without confirming a guess."""

import asyncio
import base64

import pytest

from raftsafe.model.levels import Level

from .backups import filled, other, restored, stored
from .rig import ADMIN
from .users import CONTROL, log_in

__all__ = ["other"]  # fixtures

NAME = "payments/db"
PATH = f"/v1/secrets/{NAME}"
EDITOR = ("*", "safesecrets", "payments", "*")


def encoded(fields):
    return {name: value and base64.b64encode(value.encode()).decode() for name, value in fields.items()}


async def write(api, method, fields, path=PATH, **more):
    answer = await api.call(method, path, {"fields": encoded(fields), **more})
    assert answer.status == 200, answer.body


async def apply(api, value):
    answer = await api.call("POST", "/v1/apply", {"secrets": [{"name": NAME, "fields": encoded({"value": value})}]})
    assert answer.status == 200, answer.body


async def oldest_first(api, path=PATH):
    return (await api.call("GET", f"{path}/history")).json["versions"][::-1]


async def authors(api, path=PATH):
    found = [version.get("author") for version in await oldest_first(api, path)]
    return [author and (author["kind"], author["name"]) for author in found]


async def changes(api, path=PATH):
    """Return the changes of each version, without the empty parts."""
    found = [version.get("changes") for version in await oldest_first(api, path)]
    return [each and {key: value for key, value in each.items() if value} for each in found]


async def test_each_kind_of_write_has_its_author(api):
    await api.put(NAME)
    log_in(api, CONTROL)
    await apply(api, "from Git")
    log_in(api, "patcher")
    await write(api, "PATCH", {"value": "tried"}, canary=True)
    log_in(api, "undoer")
    await api.call("POST", f"{PATH}/undo")
    log_in(api, "reverter")
    await api.call("POST", f"{PATH}/rollback", {"to": 1})
    await write(api, "PUT", {"a": "1"}, generate={"key": "[a-z]{32}"})
    log_in(api, "rotator")
    await api.call("POST", f"{PATH}/rotate")
    log_in(api, "writer of no version")
    await api.call("POST", f"{PATH}/grants", {"add": ["payments/web"]})
    await api.call("DELETE", PATH)
    await api.call("POST", f"{PATH}/undelete")
    assert await authors(api) == [
        ("serviceaccount", ADMIN),
        ("safesecret", NAME),
        ("user", "patcher"),
        ("undo", "undoer"),
        ("user", "reverter"),
        ("user", "reverter"),
        ("user", "rotator"),
    ]


async def test_only_an_import_is_marked_as_imported(api):
    copy = {"name": "a/b", "fields": {"value": base64.b64encode(b"copied").decode()}, "imported": True}
    assert (await api.call("POST", "/v1/apply", {"secrets": [copy]})).status == 200
    await api.put("a/b", b"changed")
    versions = (await api.call("GET", "/v1/secrets/a/b/history")).json["versions"]
    assert [each.get("imported") for each in versions] == [None, True]


async def test_a_writer_cannot_pass_for_the_store_or_a_safesecret(api):
    for name in ("node safe-0", "safesecret:", "schedule:", "system:serviceaccount:payments:safe-control"):
        log_in(api, name)
        await apply(api, name)
    assert [kind for kind, _ in await authors(api)] == ["user", "user", "user", "serviceaccount"]
    assert (await api.put(NAME, author="schedule:")).code == "invalid"


async def test_a_team_does_not_learn_the_service_accounts_of_other_namespaces(api):
    await api.put(NAME, b"1")
    await api.put(NAME, b"2", canary=True)
    await api.call("POST", f"{PATH}/undo", {"why": "wrong"})
    own = "system:serviceaccount:payments:ci"
    log_in(api, own, EDITOR)
    await api.put(NAME, b"3")
    assert b":ops:" not in (await api.call("GET", f"{PATH}/history")).body
    assert (await authors(api))[-1] == ("serviceaccount", own)
    log_in(api, own, EDITOR, ("list", "safesecrets", "ops", ""))
    assert (await authors(api))[2] == ("undo", ADMIN)


async def test_a_revealer_sees_exactly_which_fields_changed(api):
    log_in(api, "revealer", EDITOR, ("*", "safesecrets/value", "payments", "db"))
    await write(api, "PUT", {"a": "1", "b": "1", "c": "1", "d": "1"})
    for _ in range(2):
        await write(api, "PUT", {"a": "1", "b": "2", "c": "22", "e": "1"})
    await api.call("POST", f"{PATH}/rollback", {"to": 1})
    assert await changes(api) == [
        {"added": ["a", "b", "c", "d"]},
        {"base": 1, "added": ["e"], "changed": ["b", "c"], "removed": ["d"]},
        {"base": 2},
        {"base": 3, "added": ["d"], "changed": ["b", "c"], "removed": ["e"]},
    ]


@pytest.mark.parametrize("method", ["PUT", "PATCH"])
async def test_a_right_and_a_wrong_guess_of_a_field_look_the_same(api, method):
    log_in(api, "editor", EDITOR)
    seen = []
    for guess in ("1234", "0000"):
        path = f"{PATH}-{guess}"
        await write(api, "PUT", {"pin": "1234", "note": "a"}, path)
        await write(api, method, {"pin": guess, "note": "bb"}, path)
        await api.call("POST", f"{path}/rollback", {"to": 1})
        seen.append([version | {"created_ms": 0} for version in await oldest_first(api, path)])
    right, wrong = seen
    assert right == wrong
    assert right[1]["changes"]["perhaps_changed"] == ["pin"]


async def test_an_editor_sees_which_of_many_fields_a_patch_wrote(api):
    log_in(api, "editor", EDITOR)
    await write(api, "PUT", {f"f{number:02}": "1" for number in range(64)})
    await write(api, "PATCH", {"f07": "2", "f01": None, "a": "1"})
    store = api.node.store
    store.adopt(store.load(store.capture()))
    assert (await changes(api))[1] == {"base": 1, "added": ["a"], "removed": ["f01"], "perhaps_changed": ["f07"]}


async def test_an_edit_during_a_canary_is_not_blamed_for_the_change_on_trial(api):
    await write(api, "PUT", {"url": "1"}, generate={"key": "[a-z]{32}"})
    await write(api, "PATCH", {"url": "2"}, canary=True)
    await api.call("POST", f"{PATH}/rotate", {"now": True})
    assert (await changes(api))[1:] == [
        {"base": 1, "changed": ["url"]},
        {"base": 1, "changed": ["key"]},
        {"base": 2, "changed": ["key"]},
    ]


async def test_changes_are_unknown_without_the_replaced_version(api):
    for number in range(12):
        await api.put(NAME, b"%d" % number)
    assert (await changes(api))[:2] == [None, {"base": 2, "changed": ["value"]}]
    await api.call("POST", f"{PATH}/purge")
    await api.put(NAME)
    assert await changes(api) == [{"added": ["value"]}]


async def test_history_of_an_undecryptable_value_is_served(api):
    await api.put(NAME, b"1")
    await api.put(NAME, b"2")
    stored(api, NAME, sealed=bytes(40))
    assert (await changes(api))[1] == {"base": 1, "perhaps_changed": ["value"]}


async def test_a_restore_keeps_authors(api, other):
    log_in(api, CONTROL)
    await apply(api, "settled")
    log_in(api, "tester")
    await api.put(NAME, b"on trial", canary=True)
    for small in ("a", "b"):  # one command restores both
        await api.put(f"{NAME}-{small}")
    backup = await filled(api)
    await restored(other, backup)
    assert await authors(other) == [("user", "tester"), ("safesecret", NAME)]
    assert await authors(other, f"{PATH}-a") == [("user", "tester")]


async def restored_versions(api, path=PATH):
    return [version["version"] for version in await oldest_first(api, path) if version.get("restored")]


@pytest.mark.parametrize("has_saved_trial", [False, True])
@pytest.mark.parametrize("meanwhile", ["put", "canary", "canary canary", "put canary", "put canary undo", "delete"])
async def test_only_the_versions_that_restores_wrote_are_called_restored(api, has_saved_trial, meanwhile):
    async def change(step):
        await asyncio.sleep(0.002)  # no two writes have the same time
        if step == "delete":
            await api.call("DELETE", PATH)
        elif step == "undo":
            await api.call("POST", f"{PATH}/undo")
        else:
            await api.put(NAME, b"value %d" % api.node.store.get(NAME).version, canary=step == "canary")

    await api.put(NAME, b"saved")
    if has_saved_trial:
        await change("canary")
    backup = await filled(api)
    expected = []
    for _ in range(2):
        for step in meanwhile.split():
            await change(step)
        before = api.node.store.get(NAME).version
        await restored(api, backup, replace="true", only=NAME)
        expected += range(before + 1, api.node.store.get(NAME).version + 1)
    await change("put")
    assert len(expected) >= 2
    assert await restored_versions(api) == expected


async def test_the_first_versions_in_another_store_are_called_restored(api, other):
    await api.put(NAME, b"settled")
    await api.put(NAME, b"on trial", canary=True)
    await restored(other, await filled(api))
    await asyncio.sleep(0.002)
    await write(other, "PATCH", {"more": "1"})
    assert await restored_versions(api) == []
    assert await restored_versions(other) == [1, 2]
    assert await restored_versions(other, "/v1/secrets/shop/n1") == [1]


@pytest.mark.level(Level.PAUSES)
@pytest.mark.usefixtures("older_writer")
async def test_old_versions_have_changes_but_no_author_even_after_a_restore(api, make_api):
    log_in(api, CONTROL)
    await apply(api, "1")
    await write(api, "PATCH", {"more": "2"}, canary=True)
    await api.call("POST", f"{PATH}/undo")
    await api.call("POST", f"{PATH}/rollback", {"to": 2})
    assert await authors(api) == [None] * 4
    assert (await changes(api))[1] == {"base": 1, "added": ["more"]}
    store = api.node.store
    assert store.load(store.capture()).records[NAME] == store.get(NAME)
    async with make_api(level=Level.AUTHORS) as newer:
        await restored(newer, await filled(api))
        assert await authors(newer) == [None]
