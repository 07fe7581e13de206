"""How `safe history` words authors and changes."""

import json

import pytest
from msgspec import UNSET

from raftsafe.cli.history_columns import describe_author, describe_changes, describe_verdict
from raftsafe.model.api.answers import Author, FieldChanges, Version
from raftsafe.node.kube.reviews import User

from ...fakes.answers import made
from .node_view import NAME, kubernetes

__all__ = ["kubernetes"]  # fixtures


@pytest.mark.parametrize(
    ("author", "text"),
    [
        (UNSET, "-"),
        (Author(kind="user", name="schedule"), "user schedule"),
        (Author(kind="schedule", name=""), "schedule"),
        (Author(kind="safesecret", name="a/b"), "SafeSecret a/b"),
        (Author(kind="undo", name=""), "undo"),
        (Author(kind="undo", name="system:serviceaccount:a:ci"), "undo by service account a/ci"),
        (
            Author(kind="serviceaccount", name="system:serviceaccount:(other):1f"),
            "service account of another namespace",
        ),
    ],
)
def test_author(author, text):
    assert describe_author(Version(version=3, created_ms=0, fields=(), author=author)) == text


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        (UNSET, "-"),
        (FieldChanges(base=2), "none"),
        (FieldChanges(base=2, removed=("a", "b"), perhaps_changed=("c",)), "removed a, b; perhaps changed c"),
        (FieldChanges(base=1, changed=("a",)), "changed a (since version 1)"),
    ],
)
def test_changes(changes, text):
    assert describe_changes(Version(version=3, created_ms=0, fields=(), changes=changes)) == text


@pytest.mark.parametrize(
    ("verdict", "text"),
    [
        ({"outcome": "passed", "proofs": [{"workload": "a/Deployment/b", "evidence": "check"}]}, "passed"),
        ({"outcome": "passed", "proofs": [{"workload": "a/Deployment/b", "evidence": "start"}]}, "untried (no check)"),
        ({"outcome": "undone", "cause": "check_failed", "detail": "any\nwords"}, "undone (check failed)"),
        ({"outcome": "undone", "cause": "unknown", "detail": "any words"}, "undone"),
        ({"outcome": "untried", "waiver": "promoted"}, "untried (promoted)"),
    ],
)
def test_verdict(verdict, text):
    assert describe_verdict(made(Version, verdict=verdict)) == text


def test_a_user_name_cannot_control_the_terminal(safe, server, monkeypatch):
    name = "a\x9b2J\N{RIGHT-TO-LEFT OVERRIDE}\N{LINE SEPARATOR}b"

    async def authenticate(token):
        return User(name)

    monkeypatch.setattr(server.node.authorizer, "authenticate", authenticate)
    server.node.authorizer.rights[name] = {("*", "*", "*", "*")}
    safe("put", "a/b", stdin=b"1")
    assert "user a?2J??b" in safe("history", "a/b").text
    assert safe("history", "a/b", "--json").text.isascii()


@pytest.mark.parametrize(
    ("base", "row"),
    [(2, ("restored from a backup", "added password")), (0, ("user editor", "restored from a backup"))],
)
def test_the_changes_of_a_restore_do_not_stand_beside_the_author_in_the_backup(base, row):
    changes = FieldChanges(base=base, added=("password",))
    author = Author(kind="user", name="editor")
    version = Version(version=3, created_ms=0, fields=(), author=author, changes=changes, restored=True)
    assert (describe_author(version), describe_changes(version)) == row


def test_many_fields_are_counted_and_json_names_them(safe):
    fields = {f"SETTING_{number}": "ab" for number in range(30)}
    for key in ("1", "22"):
        safe("put", "a/b", "--from-json", "-", stdin=json.dumps(fields | {"KEY": key}).encode())
    newest, first = safe("history", "a/b", "--no-headers").text.splitlines()
    assert "changed KEY" in newest
    assert "31 fields (62 bytes)" in newest
    assert "added 31 fields" in first
    assert "SETTING_" not in newest + first
    assert "SETTING_29" in safe("history", "a/b", "--json").text


def test_a_version_that_no_pod_can_get_is_not_current(safe):
    safe("put", "a/b", stdin=b"1")
    assert safe("history", "a/b").text.endswith("current\n")
    safe("put", "a/b", "--not-before", "2d", stdin=b"2")
    assert safe("history", "a/b", "--no-headers").text.splitlines()[0].endswith("not valid yet")
    safe("put", "a/login", "--generate", "--applier", "a/applier", "--allow-suspicious")
    assert safe("history", "a/login").text.endswith("waits for the applier\n")


def test_an_undone_value_is_not_needed_but_its_pod_delays_the_verdict(safe, kubernetes):
    assert safe("put", NAME, "--canary", stdin=b"wrong").code == 0
    assert safe("rollout", "undo", NAME).code == 0
    kubernetes.add(version=2)
    text = safe("history", NAME, "--pods").text
    assert "an undone value is still loaded: payments/web-0 has version 2" in text
    assert "still needed" not in text
    assert "you can revoke" not in text
    older = json.loads(safe("history", NAME, "--pods", "--json").text)["older"]
    assert not older["may_go"]
    assert older["needed"] == []
    assert text.splitlines()[-1].startswith("revoke nothing yet")


def test_pods_fit_100_columns(safe, kubernetes):
    for _ in range(5):
        kubernetes.add("web-55546bffb9-qkw", "signal", verify=True)
    head, row, *verdict = safe("history", NAME, "--pods").text.splitlines()
    assert head.split() == ["VERSION", "SINCE", "STATE", "PODS"]
    assert row.endswith("5: payments/web-55546bffb9-qkw-0 and 4 more")
    assert max(map(len, [row, *verdict])) <= 100
