"""A YAML key without a value never replaces a stored value, and `NAME=` in a .env file does so with a warning."""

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
def test_apply_stores_a_quoted_empty_or_null_over_a_value(safe, server, written, value):
    store(safe)
    assert apply(safe, written).code == 0 and server.node.value("a/b") == {"password": value}


@pytest.mark.parametrize("option", ["--dry-run", "--dry-run=client"])
def test_a_dry_run_predicts_the_refusal(safe, option):
    store(safe)
    assert "would replace a stored value" in apply(safe, "null", option).error


@pytest.mark.parametrize("command", ["put", "patch"])
@pytest.mark.parametrize("may_read", [True, False])
def test_a_blank_env_line_replaces_a_value_and_names_the_way_back(safe, server, make_safe, command, may_read):
    store(safe)
    user = safe if may_read else as_writer(server, make_safe)
    result = from_env(user, command, "password=", "--json")
    assert result.code == 0 and server.node.value("a/b") == {"password": b""}
    [warning] = [line for line in result.error.splitlines() if "stored value of password" in line]
    assert ("the stored value" if may_read else "any stored value") in warning
    assert user(*warning.partition("to go back: safe ")[2].split()).code == 0
    assert server.node.value("a/b") == {"password": STORED.encode()}


@pytest.mark.parametrize(("line", "more"), [("password=", ("--allow-empty",)), ("other=", ())])
def test_an_empty_value_gets_no_warning_if_it_is_allowed_or_replaces_nothing(safe, line, more):
    store(safe)
    result = from_env(safe, "patch", line, *more)
    assert result.code == 0 and "warning" not in result.error


def test_a_blank_env_line_warns_about_the_value_outside_a_canary(safe, server):
    server.call(server.node.raft.raise_level())
    store(safe)
    for more in (("--canary",), ()):
        assert "safe rollback a/b --to 1" in from_env(safe, "put", "password=", *more).error
    assert "warning" not in from_env(safe, "put", "password=").error


def test_seal_warns_about_a_blank_over_a_value_and_offline(safe, tmp_path):
    assert "warning" not in from_env(safe, "seal", "password=").error
    store(safe)
    online = from_env(safe, "seal", "password=")
    assert online.code == 0 and online.out and "replaces the stored value" in online.error
    (tmp_path / "key").write_bytes(safe("seal", "--print-key").out)
    offline = from_env(safe, "seal", "password=", "--sealing-key", str(tmp_path / "key"))
    assert offline.code == 0 and "replaces any stored value" in offline.error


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
