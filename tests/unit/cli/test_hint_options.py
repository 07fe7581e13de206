"""A suggested command acts on the same store as the command that suggests it."""

import json

import pytest

from raftsafe.cli.run import run
from raftsafe.client import discovery
from raftsafe.terminal import hints

TYPED = ("--context", "prod eu", "--store-namespace", "other")
SAFE = "safe --context 'prod eu' --store-namespace other"


@pytest.fixture
def printed(safe, server, monkeypatch, capfd):
    """Runs a command and returns all its output. The test's store stands in for any cluster that is selected."""
    find = discovery.find
    monkeypatch.setattr(discovery, "find", lambda env, uid, cluster: find(safe.env, uid))

    def command(*words):
        run(words)
        return "".join(capfd.readouterr())

    return command


def test_notes_answers_and_errors_repeat_the_typed_options(printed):
    printed("put", "payments/db", "--generate")
    assert f"`{SAFE} undelete payments/db`" in printed(*TYPED, "delete", "payments/db")
    assert f"{SAFE} undelete payments/db" in printed(*TYPED, "get", "payments/db")
    assert f"`{SAFE} purge payments/db`" in printed(*TYPED, "delete", "payments/db")
    error = json.loads(printed(*TYPED, "delete", "payments/db", "--json"))["error"]
    assert f"`{SAFE} purge payments/db`" in error["hint"]
    assert "`safe purge payments/db`" in printed("delete", "payments/db")


@pytest.mark.parametrize("command", ["put", "seal"])
def test_generated_value_that_looks_like_a_command_is_shown_unchanged(printed, command):
    shown = printed(*TYPED, command, "payments/db", "--generate", "key=safe get [a-z]{20}", "--show-generated")
    assert "key=safe get " in shown


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("run `safe doctor`, then safe get a/b", "run `safe -n x doctor`, then safe -n x get a/b"),
        ("`kubectl -n x delete pod safe-0`", "`kubectl --context 'a\\1' -n x delete pod safe-0`"),
        ("`safe install | kubectl apply -f -`", "`safe -n x install | kubectl --context 'a\\1' apply -f -`"),
        ("`helm -n x upgrade`", "`helm --kube-context 'a\\1' -n x upgrade`"),
        ("`safe install --namespace x`", None),
        ("see `safe get --help`", None),
        ("it is safe to run, and raftsafe doctor, or demo/safe get it as kubectl does", None),
    ],
)
def test_only_commands_get_the_options_and_only_once(text, expected):
    hints.select(dict.fromkeys(("doctor", "get", "install"), ("-n", "x")), "a\\1")
    try:
        once = hints.for_selected_store(text)
        assert once == (expected or text) == hints.for_selected_store(once)
    finally:
        hints.select()
