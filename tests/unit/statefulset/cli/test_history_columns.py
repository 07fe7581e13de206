"""How `safe history` words authors and changes."""

import pytest
from msgspec import UNSET

from node.model.answers import Author, FieldChanges, Version
from node.tokens.reviews import User
from statefulset.cli._history_columns import describe_author, describe_changes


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


def test_a_user_name_cannot_control_the_terminal(safe, server, monkeypatch):
    name = "a\x9b2J\N{RIGHT-TO-LEFT OVERRIDE}\N{LINE SEPARATOR}b"

    async def authenticate(token):
        return User(name)

    monkeypatch.setattr(server.node.authorizer, "authenticate", authenticate)
    server.node.authorizer.rights[name] = {("*", "*", "*", "*")}
    safe("put", "a/b", stdin=b"1")
    assert "user a?2J??b" in safe("history", "a/b").text
    assert safe("history", "a/b", "--json").text.isascii()
