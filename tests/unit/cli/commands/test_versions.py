"""patch, history, rollback, reveal and the sources of put, as a real process against a real HTTPS server."""

import base64
import json
import os
import pty
import re
import subprocess
import sys
import time

import pytest
from click.testing import CliRunner

from raftsafe.cli.commands import versions
from raftsafe.client.rollouts import rollouts
from raftsafe.sidecar.wire.messages import Report

pytestmark = pytest.mark.slow


def screen(safe, *args):
    """Exit code and everything shown, with a terminal as standard output and no standard input."""
    descriptor, terminal = pty.openpty()
    command = [sys.executable, "-m", "raftsafe.cli", *args]
    child = subprocess.Popen(command, env=safe.env, stdin=subprocess.DEVNULL, stdout=terminal, stderr=terminal)
    os.close(terminal)
    shown = b""
    try:
        while data := os.read(descriptor, 4096):
            shown += data
    except OSError:
        pass
    os.close(descriptor)
    return child.wait(), shown


def test_patch_changes_single_fields(safe, server, tmp_path):
    (tmp_path / "new").write_bytes(b"new\n")
    safe("put", "a/b", "--from-json", "-", stdin=b'{"user": "me", "pw": "old", "x": "y"}')
    result = safe("patch", "a/b", "--from-file", f"pw={tmp_path / 'new'}", "--remove", "x", stdin=b"unread")
    assert (result.code, result.text) == (0, "a/b is at version 2 (4 bytes; without x)\n"), result.error
    assert server.node.value("a/b") == {"user": b"me", "pw": b"new\n"}
    assert safe("patch", "a/b", "--field", "user", stdin=b"you").code == 0
    assert server.node.value("a/b") == {"user": b"you", "pw": b"new\n"}
    assert safe("patch", "a/b", "--remove", "user", "--if-version", "2").code == 1
    assert safe("patch", "a/b", "--remove", "none").code == 1
    assert safe("patch", "a/b", "--remove", "pw", "--field", "pw", stdin=b"x").code == 2
    assert safe("patch", "a/b", "--remove", "no field").code == 2
    assert server.node.store.get("a/b").version == 3


def test_put_refuses_to_revoke_existing_grants(safe, server):
    """--for with a new workload alone took the files of the others away."""

    def put(*grants: str):
        return safe("put", "a/b", *(word for grant in grants for word in ("--for", grant)), stdin=b"1")

    assert put("a/x", "b/y").code == 0
    refused = put("a/new")
    assert (
        refused.code == 2 and "a/b would be revoked from a/x, b/y" in refused.error and "safe revoke" in refused.error
    )
    assert server.node.store.get("a/b").version == 1
    assert put("a/x", "b/y", "a/new").code == put("a/*", "b/y").code == put().code == 0
    assert server.node.store.get("a/b").grants == ("a/*", "b/y")
    assert "revoked from a/*" in put("a/x", "b/y").error
    assert safe("delete", "a/b").code == put("a/new").code == 0  # nobody had it


def test_write_only_user_can_put_with_grants(safe, server, make_safe):
    server.node.authorizer.rights["system:serviceaccount:payments:api"] = {
        ("create", "safesecrets", "a", "*"),
        ("update", "safesecrets", "a", "*"),
        ("update", "safesecrets/grant", "a", "*"),
    }
    pipeline = make_safe(server.url, token="workload-token")
    assert pipeline("put", "a/b", "--for", "a/x", stdin=b"1").code == 0
    assert pipeline("patch", "a/b", stdin=b"2").code == 0
    assert pipeline("get", "a/b").code == 1 and server.node.value("a/b") == {"value": b"2"}


def test_patch_without_a_field_name_adds_no_field(safe, server):
    """The new password stood beside the old one, which was still used."""
    assert safe("put", "a/b", "--field", "password", stdin=b"old").code == 0
    result = safe("patch", "a/b", stdin=b"new")
    assert result.code == 2 and "a/b has the fields password" in result.error and "--field" in result.error
    assert server.node.value("a/b") == {"password": b"old"}
    assert safe("put", "a/plain", stdin=b"old").code == safe("patch", "a/plain", stdin=b"new").code == 0
    assert server.node.value("a/plain") == {"value": b"new"}
    assert safe("patch", "a/none", stdin=b"new").code == 1


def test_validity_window_can_be_set_and_changed(safe, server):
    result = safe("put", "a/b", "--not-before", "2027-01-31T12:00:00Z", "--expires", "2098-01-31T12:00:00Z", stdin=b"1")
    assert result.code == 0, result.error
    record = server.node.store.get("a/b")
    assert (record.attributes.not_before_ms, record.attributes.expires_ms) == (1_801_396_800_000, 4_042_008_000_000)
    assert safe("put", "a/b", "--keep-window", stdin=b"2").code == 0
    assert server.node.store.get("a/b").attributes.expires_ms == 4_042_008_000_000
    before = time.time()
    assert safe("patch", "a/b", "--expires", "90d", "--not-before", "never").text.endswith(
        "(not-before cleared; expires set)\n"
    )
    record = server.node.store.get("a/b")
    assert record.version == 2 and record.attributes.not_before_ms is None
    assert 0 <= record.attributes.expires_ms / 1000 - before - 90 * 86_400 < 120
    assert safe("put", "a/b", "--expires", "never", stdin=b"3").code == 0
    assert server.node.store.get("a/b").attributes.expires_ms is None
    for wrong in ("tomorrow", "2027-02-30", "hunter2"):
        result = safe("put", "a/b", "--expires", wrong, stdin=b"3")
        assert result.code == 2 and "30d" in result.error and wrong not in result.error


def test_a_generated_value_is_shown_only_if_asked_for(safe, server):
    result = safe("put", "a/b", "--generate", "pw=[A-Z]{40}", "--generate", "pin=[0-9]{4}")
    value = server.node.value("a/b")
    assert result.code == 0 and value["pw"].isalpha() and len(value["pw"]) == 40
    assert value["pw"] not in result.out + result.err and "pin has less than 64 bits" in result.error
    result = safe("patch", "a/b", "--generate", "pw=[A-Z]{40}", "--show-generated")
    assert result.text.splitlines()[1] == f"pw={server.node.value('a/b')['pw'].decode()}"
    assert server.node.value("a/b")["pin"] == value["pin"] and server.node.value("a/b")["pw"] != value["pw"]
    result = safe("patch", "a/b", "--generate", "pw=[A-Z]{40}", "--show-generated", "--json")
    assert json.loads(result.text)["generated"] == {"pw": server.node.value("a/b")["pw"].decode()}
    for wrong in ("pw=secret", "pw", "pw=[A-Z", "pw="):
        assert safe("put", "a/b", "--generate", wrong).code == 2


def test_value_sources_can_be_combined(safe, server, tmp_path):
    folder = tmp_path / "folder"
    folder.mkdir()
    (folder / "tls.crt").write_bytes(b"c")
    (tmp_path / "env").write_text("A=1\n")
    args = ("--from-dir", str(folder), "--from-env-file", str(tmp_path / "env"), "--from-json", "-")
    assert safe("put", "a/b", *args, "--generate", "k=[ab]{70}", stdin=b'{"j": "2"}').code == 0
    value = server.node.value("a/b")
    assert {key: value[key] for key in ("tls.crt", "A", "j")} == {"tls.crt": b"c", "A": b"1", "j": b"2"}
    for more, stdin in (
        (("--generate", "A=[ab]{70}"), b'{"j": "2"}'),
        (("--field", "x"), b'{"j": "2"}'),
        ((), b'{"A": "hunter2"}'),
        ((), b"hunter2"),
    ):
        result = safe("put", "a/b", *args, *more, stdin=stdin)
        assert result.code == 2 and "hunter2" not in result.error
    assert server.node.store.get("a/b").version == 1


def test_reveal_is_byte_for_byte(safe, server):
    value = bytes(range(256)) + b"\n\r\n"
    safe("put", "a/b", stdin=b"older")
    safe("put", "a/b", stdin=value)
    result = safe("get", "a/b", "--reveal")
    assert (result.code, result.out, result.err) == (0, value, b"")
    assert safe("get", "a/b", "--reveal", "--version", "1").out == b"older"
    assert json.loads(safe("get", "a/b", "--reveal", "--json").text)["fields"] == {
        "value": base64.b64encode(value).decode()
    }
    safe("put", "a/c", "--from-json", "-", stdin=b'{"user": "me", "pw": "s3"}')
    result = safe("get", "a/c", "--reveal")
    assert result.code == 2 and "pw, user" in result.error and result.out == b"" and "s3" not in result.error
    assert safe("get", "a/c", "--reveal", "--field", "pw").out == b"s3"
    assert safe("get", "a/c", "--reveal", "--field", "x").code == 1
    assert safe("get", "a/c", "--field", "pw").code == 2


def test_reveal_to_a_terminal_requires_to_terminal(safe, server):
    safe("put", "a/b", stdin=b"s3cret\x1b[31m")
    code, shown = screen(safe, "get", "a/b", "--reveal")
    assert code == 2 and b"s3cret" not in shown and b"--to-terminal" in shown
    assert screen(safe, "get", "a/b", "--reveal", "-o", "secret") == (code, shown)
    code, shown = screen(safe, "get", "a/b", "--reveal", "--to-terminal")
    assert code == 0 and shown == b"s3cret?[31m\r\n"


def test_reveal_fails_if_its_output_is_lost(safe):
    safe("put", "a/b", stdin=b"s3cret")
    with open("/dev/full", "wb") as full:
        command = [sys.executable, "-m", "raftsafe.cli", "get", "a/b", "--reveal"]
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, env=safe.env, timeout=60, check=False)
    assert done.returncode == 1 and b"s3cret" not in done.stderr


def test_rollback_restores_a_version_from_the_history(safe, server):
    assert safe("history", "a/b").code == 1
    for number in (1, 2, 3):
        safe("put", "a/b", stdin=b"v" * number)
    lines = [re.split(" {2,}", line) for line in safe("history", "a/b").text.splitlines()]
    assert [(line[0], line[2:]) for line in lines[1:]] == [
        ("3", ["service account ops/admin", "changed value", "value (3 bytes)", "current"]),
        ("2", ["service account ops/admin", "changed value", "value (2 bytes)", "kept"]),
        ("1", ["service account ops/admin", "added value", "value (1 byte)", "kept"]),
    ]
    assert safe("rollback", "a/b").text == "a/b is at version 4, with the fields of version 3\n".replace("3", "2", 1)
    assert server.node.value("a/b") == {"value": b"vv"}
    assert safe("rollback", "a/b", "--to", "1", "--if-version", "3").code == 1
    assert safe("rollback", "a/b", "--to", "1").code == 0
    assert server.node.value("a/b") == {"value": b"v"}
    safe("put", "a/c", stdin=b"1")
    result = safe("rollback", "a/c")
    assert result.code == 1 and "no older version" in result.error


def test_history_names_pods_with_an_older_version(safe, server):
    for value in (b"1", b"2"):
        safe("put", "a/b", "--for", "payments/api", stdin=value)
    plain, sidecars = safe("history", "a/b").text, server.node.sidecars
    told = Report(told=9)
    sidecars.add("api-0", {"a/b": 2}, index=9, at_ms=1_700_000_000_000, report=told)
    sidecars.add("api-1", {"a/b": 1}, index=9, report=told)
    assert safe("history", "a/b").text == plain, "nobody is asked unless told to"
    lines = safe("history", "a/b", "--pods").text.splitlines()
    assert [line.split()[-3:] for line in lines[:3]] == [
        ["SINCE", "STATE", "PODS"],
        ["current", "1:", "payments/api-0"],
        ["kept", "1:", "payments/api-1"],
    ]
    assert lines[3] == "an older value is still needed: payments/api-1 has version 1"
    sidecars.all.pop()
    lines = safe("history", "a/b", "--pods").text.splitlines()
    assert lines[2].endswith("kept     0") and "all pods have version 2 since 2023-11-14T22:13:20Z" in lines[3]
    data = json.loads(safe("history", "a/b", "--pods", "--json").text)
    assert [one["pods"] for one in data["versions"]] == [["payments/api-0"], []]
    assert data["older"].pop("unproved") == ["not proved: Pod payments/api-0 (nothing checks it after its reload)"]
    assert data["older"] == {"may_go": True, "since_ms": 1_700_000_000_000, "needed": [], "unknown": []}


def test_history_lists_the_pods_of_a_version_that_is_written_meanwhile(safe, server, monkeypatch):
    safe("put", "a/b", "--for", "payments/api", stdin=b"1")
    ask = rollouts.ask

    def ask_after_a_write(client, name):
        monkeypatch.setattr(rollouts, "ask", ask)
        safe("put", "a/b", stdin=b"2")
        server.node.sidecars.add("api-0", {"a/b": 2}, index=9, report=Report(told=9))
        return ask(client, name)

    monkeypatch.setattr(rollouts, "ask", ask_after_a_write)
    done = CliRunner().invoke(versions.history, ["a/b", "--pods"], env=safe.env, catch_exceptions=False)
    newest = done.output.splitlines()[1]
    assert newest.startswith("2 ") and newest.endswith("1: payments/api-0"), done.output


def test_list_filters_by_workload(safe):
    safe("put", "a/one", "--for", "a/x", stdin=b"1")
    safe("put", "a/two", "--for", "a/*", stdin=b"1")
    safe("put", "b/one", "--for", "a/y", stdin=b"1")
    found = [record["name"] for record in json.loads(safe("list", "--for", "a/x", "--json").text)["secrets"]]
    assert found == ["a/one", "a/two"]


@pytest.mark.parametrize(("typed", "names"), [("a/", ["a/one", "a/two"]), ("a/t", ["a/two"]), ("", None), ("B", [])])
def test_names_of_secrets_are_completed(safe, typed, names):
    for name in ("a/one", "a/two", "b/one"):
        safe("put", name, stdin=b"1")
    words = {"_SAFE_COMPLETE": "bash_complete", "COMP_WORDS": f"safe get {typed}", "COMP_CWORD": "2"}
    result = safe(**words)
    found = [line.partition(",")[2] for line in result.text.splitlines() if line]
    assert found == (["a/one", "a/two", "b/one"] if names is None else names) and result.err == b""


def test_completion_without_a_store_is_quiet(make_safe, nowhere):
    words = {"_SAFE_COMPLETE": "bash_complete", "COMP_WORDS": "safe get a", "COMP_CWORD": "2"}
    result = make_safe(nowhere)(**words)
    assert (result.out.strip(), result.err) == (b"", b"")
