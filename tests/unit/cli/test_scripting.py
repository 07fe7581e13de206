"""-o name, --no-headers, several secrets in one command, dates, and --generate without a pattern."""

import json
import re

import pytest

from raftsafe.cli.commands.exposure import exposure
from raftsafe.client import attributes
from raftsafe.model.errors import Retry
from raftsafe.terminal import output

START, END = 4_073_500_800_000, 4_073_587_199_999  # of 2099-01-31 in UTC


@pytest.fixture
def three(safe):
    for name in ("a/b", "a/secret", "c/d"):
        safe("put", name, "--for", "a/x", stdin=b"1")
    return safe


def deleted(server):
    return [name for name in ("a/b", "a/secret", "c/d") if server.node.store.get(name).deleted]


@pytest.mark.slow
def test_each_command_prints_only_names(three):
    for typed, printed in [
        ("list -o name", "a/b a/secret c/d"),
        ("list -oname -n c", "c/d"),
        ("list -o=name -n none", ""),
        ("get a/b --output=name", "a/b"),
        ("get a/none -o name --ignore-not-found", ""),
        ("put a/b --generate -o name", "a/b"),
        ("patch a/b --expires 1d -o name", "a/b"),
        ("rollback a/b -o name", "a/b"),
        ("grant a/b a/y -o name", "a/b"),
        ("revoke a/b a/x -o name", "a/b"),
        ("explain a/x -o name", "a/secret c/d"),
        ("explain a/x a/b -o name", ""),
        ("apply -f - --dry-run -o name", "e/f"),
        ("apply -f - -o name", "e/f"),
        ("delete a/b c/d a/b -o name", "a/b c/d"),
        ("undelete a/b c/d -o name", "a/b c/d"),
        ("purge a/b c/d --yes -o name", "a/b c/d"),
    ]:
        done = three(*typed.split(), stdin=b"secrets: {e/f: {value: x}}" if "apply" in typed else b"")
        assert (done.code, done.text.splitlines()) == (0, printed.split()), (typed, done.error)


def test_no_headers_leaves_only_rows(three):
    for typed in ("list", "history a/b", "explain a/x"):
        assert three(*typed.split(), "--no-headers").text == three(*typed.split()).text.partition("\n")[2] != ""
    assert three("get", "c/d", "--no-headers").text == three("list", "-n", "c", "--no-headers").text


def test_conflicting_options_change_nothing(three, server):
    for typed in (
        "delete a/b -o name --json",
        "delete a/b c/d --if-version 1",
        "delete a/b Hunter2",
        "delete a b",
        "purge a/b c/d",
        "get a/b --reveal -o name",
        "get a/none --reveal --ignore-not-found",
        "put a/b --generate --show-generated -o name",
        "put a/b --generate --file -",
        "put a/b --generate Hunter2",
        "history a/b -o name",
    ):
        done = three(*typed.split(), stdin=b"2")
        assert (done.code, done.text) == (2, "") and "Hunter2" not in done.error, typed
    assert three("put", "a/b", "--generate", "").code == 2
    assert not deleted(server) and server.node.store.get("a/b").version == 1


def test_a_refusal_does_not_hide_the_other_secrets(three, server):
    done = three("delete", "a/none", "a/b", "a/gone", "c/d", "-o", "json")
    assert done.code == 1 and deleted(server) == ["a/b", "c/d"]
    assert re.findall(r'"name": "(.*)"', done.text) == ["a/b", "c/d"]
    errors = [json.loads(line) for line in done.error.splitlines()]
    assert [(one["name"], one["error"]["code"]) for one in errors] == [("a/none", "not_found"), ("a/gone", "not_found")]
    assert set(json.loads(three("delete", "a/none", "--json").error)) == {"error"}
    again = three("delete", "a/none", "a/b", "--ignore-not-found")
    assert (again.code, again.text, again.error) == (0, "", "")
    assert three("delete", "a/secret", "--ignore-not-found", "--if-version", "9").code == 1
    assert three("purge", "a/none", "a/b", "--ignore-not-found", "--yes").text == "a/b is gone\n"


def test_an_outage_ends_the_command_and_names_the_rest(three, server, monkeypatch):
    async def no_quorum(*_):
        raise Retry("no majority", code="no_quorum")

    monkeypatch.setattr(server.node.raft, "propose", no_quorum)
    done = three("delete", "a/b", "a/secret", "c/d")
    assert done.code == 3 and "safe: a/b: no majority; not attempted: a/secret, c/d (no_quorum)" in done.error


def test_a_closed_output_does_not_end_the_deletions(three, server, monkeypatch):
    def lost(_):
        raise output.OutputLostError

    monkeypatch.setattr(output, "say", lost)
    assert three("delete", "a/b", "c/d").code == 0 and deleted(server) == ["a/b", "c/d"]


@pytest.mark.parametrize("typed", ["delete secret b -n a", "delete -n a -- secrets b", "delete secret a/b"])
def test_the_kind_before_names_is_not_a_name(three, server, typed):
    assert three(*typed.split()).code == 0 and deleted(server) == ["a/b"]


def test_a_range_includes_both_of_its_dates(safe, server):
    safe("put", "a/b", "--not-before", "2099-01-31", "--expires", "2099-01-31", stdin=b"1")
    safe("apply", "-f", "-", stdin=b"secrets: {c/d: {value: x, not-before: 2099-01-31, expires: 2099-01-31}}")
    assert [server.node.store.get(name).attributes.window for name in ("a/b", "c/d")] == [(START, END)] * 2
    assert attributes.from_spec({"notBefore": "2099-01-31", "expires": "2099-01-31"}).window == (START, END)
    safe("patch", "a/b", "--expires", "9999-12-31")
    assert "until 9999-12-31T23:59:59Z" in safe("get", "a/b").text


def test_an_audit_range_includes_both_of_its_dates():
    given = exposure.make_context("exposure", ["--since", "2099-01-31", "--until", "2099-01-31", "-"]).params
    assert (given["since"], given["until"]) == (START, END)


@pytest.mark.parametrize(
    ("typed", "lengths"),
    [
        ("a/b --generate", {"value": 32}),
        ("--generate a/b", {"value": 32}),
        ("--generate b -n a", {"value": 32}),
        ("a/b --generate --for=a/x", {"value": 32}),
        ("a/b --field x --generate --field y", {"x": 32, "y": 32}),
        ("--generate pw=[a-z]{20} a/b", {"pw": 20}),
        ("--generate x=[a-z]{20} --generate a/b", {"x": 20, "value": 32}),
    ],
)
def test_generate_needs_no_pattern(safe, server, typed, lengths):
    assert safe("put", *typed.split()).code == 0
    value = server.node.value("a/b")
    assert {field: len(data) for field, data in value.items()} == lengths
    assert all(data.isalnum() for data in value.values()) and len(set(value.values())) == len(value)


def test_a_generated_patch_must_name_one_of_several_fields(safe, server):
    safe("put", "a/b", "--field", "x", "--field", "y", "--generate")
    before = server.node.value("a/b")
    assert "--field" in safe("patch", "a/b", "--generate").error and server.node.value("a/b") == before
    assert safe("patch", "a/b", "--field", "x", "--generate").code == 0
    assert [server.node.value("a/b")[field] == before[field] for field in "xy"] == [False, True]
