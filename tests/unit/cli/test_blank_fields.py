"""A field that a file leaves empty does not replace a stored value, unless the user allows it."""

import click
import pytest

from raftsafe.cli import options
from raftsafe.client.errors import ClientError
from raftsafe.model.api import requests, routes
from raftsafe.model.errors import Rejected

pytestmark = pytest.mark.slow

STORED = "made"
"""As long as `null`, so that its size alone does not reveal the difference."""
BLANKS = {"": b"", "#x9kQ": b"", "null": b"null", "~": b"~", "{base64: null}": b"\x9e\xe9e", "{base64: }": b""}
WRITER = "system:serviceaccount:payments:api"


def apply(safe, written: str, *more: str):
    text = f"secrets:\n  a/other: {{value: x}}\n  a/b:\n    fields:\n      password: {written}\n"
    return safe("apply", "-f", "-", *more, stdin=text.encode())


def from_env(safe, command: str, line: str, *more: str):
    return safe(command, "a/b", "--from-env-file", "-", *more, stdin=line.encode())


def store(safe) -> None:
    assert from_env(safe, "put", f"password={STORED}").code == 0


def as_writer(server, make_safe):
    """Return `safe` for a user who may write, and may read neither values nor metadata."""
    server.node.authorizer.rights[WRITER] = {(verb, "safesecrets", "*", "*") for verb in ("create", "update")}
    return make_safe(server.url, token="workload-token")


@pytest.mark.parametrize("written", BLANKS)
def test_apply_refuses_a_blank_over_a_value_for_a_user_who_cannot_read(safe, server, make_safe, written):
    store(safe)
    result = apply(as_writer(server, make_safe), written)
    assert result.code == 1 and "password of a/b is blank or null" in result.error and STORED not in result.error
    assert server.node.value("a/b") == {"password": STORED.encode()} and server.node.store.get("a/other") is None


@pytest.mark.parametrize(("written", "value"), BLANKS.items())
def test_apply_accepts_a_blank_with_a_note_where_nothing_is_lost(server, make_safe, written, value):
    writer = as_writer(server, make_safe)
    for outcome in ("created", "unchanged"):
        result = apply(writer, written)
        assert outcome in result.text and "note: the field password of a/b" in result.error
        assert server.node.value("a/b") == {"password": value}


@pytest.mark.parametrize(("written", "value"), [('""', b""), ('"null"', b"null"), ('{base64: ""}', b"")])
def test_apply_stores_a_quoted_null_over_a_value_and_an_empty_string_on_request(safe, server, written, value):
    store(safe)
    assert apply(safe, written).code == (0 if value else 1)
    assert apply(safe, written, "--allow-suspicious").code == 0 and server.node.value("a/b") == {"password": value}


def test_a_dry_run_predicts_the_refusal(safe):
    store(safe)
    assert "would replace a stored value" in apply(safe, "null", "--dry-run").error


@pytest.mark.parametrize("command", ["put", "patch"])
@pytest.mark.parametrize(("option", "text"), [("--from-env-file", b"password="), ("--from-json", b'{"password": ""}')])
def test_an_empty_value_in_a_file_replaces_a_value_only_with_allow_empty(
    safe, server, make_safe, command, option, text
):
    store(safe)
    writer = as_writer(server, make_safe)
    for more in ((), ("--allow-suspicious",)):
        refused = writer(command, "a/b", option, "-", *more, stdin=text)
        assert refused.code == 1 and "--allow-empty" in refused.error
    assert server.node.value("a/b") == {"password": STORED.encode()}
    for more in (("--allow-empty",), ()):  # the second changes nothing
        assert writer(command, "a/b", option, "-", *more, stdin=text).code == 0
    assert server.node.value("a/b") == {"password": b""}


def test_a_new_field_may_be_empty(safe, server):
    store(safe)
    assert from_env(safe, "patch", "other=").code == 0 and server.node.value("a/b")["other"] == b""


@pytest.mark.parametrize("fields", [{"password": b"a guess"}, {"other": b""}])
def test_blank_fields_cannot_be_used_to_guess_a_value(fields):
    for request in (requests.Put, requests.Patch):
        with pytest.raises(Rejected, match="blank_fields"):
            request(fields=fields, blank_fields=("password",)).check()


@pytest.mark.parametrize(("route", "kind"), [(routes.PUT_SECRET, requests.Put), (routes.PATCH_SECRET, requests.Patch)])
def test_a_request_with_blank_fields_is_refused_over_a_value(safe, server, monkeypatch, route, kind):
    store(safe)
    for key, value in safe.env.items():
        monkeypatch.setenv(key, value)
    body = kind(fields={"password": b""}, blank_fields=("password",))
    with click.Context(click.Command("put")), options.client(10) as client, pytest.raises(ClientError, match="blank"):
        client.send(route, "a/b", body)
    assert server.node.value("a/b") == {"password": STORED.encode()}
