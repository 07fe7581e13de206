"""`safe put` against a real store: the sources of values, and the messages about them."""

import json
import os

import pytest

from ....fakes.safe_command import shell


def test_secret_can_be_put_read_listed_deleted_and_undeleted(safe, server):
    result = safe("put", "payments/db", "--for", "payments/api", stdin=b"s3cret")
    assert (result.code, result.text) == (0, "payments/db is at version 1 (6 bytes)\n")
    assert server.node.value("payments/db") == {"value": b"s3cret"}
    result = safe("get", "payments/db")
    assert result.code == 0 and "value (6 bytes)" in result.text and "payments/api" in result.text
    result = safe("list")
    assert result.code == 0 and result.text.splitlines()[1].split()[:2] == ["payments/db", "1"]
    assert safe("delete", "payments/db").code == 0
    assert "safe undelete payments/db" in safe("get", "payments/db").text
    assert safe("undelete", "payments/db").code == 0
    assert server.node.value("payments/db") == {"value": b"s3cret"}


@pytest.mark.parametrize("value", [b"no newline", b"newline\n", b"\r\n\0\xff\xfe", os.urandom(1 << 20)])
def test_standard_input_arrives_byte_for_byte(safe, server, value):
    result = safe("put", "a/b", stdin=value)
    assert result.code == 0, result.error
    assert server.node.value("a/b") == {"value": value}


def test_files_arrive_byte_for_byte(safe, server, tmp_path):
    one, two = os.urandom(70_000), b"-----BEGIN-----\r\n\n"
    (tmp_path / "one").write_bytes(one)
    (tmp_path / "two").write_bytes(two)
    assert safe("put", "a/b", "--file", str(tmp_path / "one"), stdin=b"unread").code == 0
    assert server.node.value("a/b") == {"value": one}
    files = ("--from-file", f"tls.crt={tmp_path / 'one'}", "--from-file", f"tls.key={tmp_path / 'two'}")
    assert safe("put", "a/c", *files, stdin=b"unread").code == 0
    assert server.node.value("a/c") == {"tls.crt": one, "tls.key": two}
    assert safe("put", "a/c", "--field", "user", *files, stdin=b"me").code == 0
    assert server.node.value("a/c") == {"user": b"me", "tls.crt": one, "tls.key": two}


def test_oversized_value_is_refused(safe, server):
    result = safe("put", "a/b", stdin=bytes((1 << 20) + 1))
    assert result.code == 1 and "(too_large)" in result.error and "hint: " in result.error
    assert len(server.node.store) == 0


@pytest.mark.parametrize(
    "args",
    [
        ["put", "a/b", "hunter2"],
        ["put", "a/b", "--hunter2"],
        ["put", "a/b", "-hunter2"],
        ["put", "a/b", "--fil", "hunter2"],
        ["put", "hunter2"],
        ["put", "a/b", "--if-version", "hunter2"],
        ["put", "a/b", "--file", "hunter2"],
        ["put", "a/b", "--from-file", "hunter2"],
        ["put", "a/b", "--from-file", "p=hunter2"],
        ["put", "a/b", "--field", "hunter2/"],
        ["put", "a/b", "--for", "hunter2"],
    ],
)
@pytest.mark.parametrize("json_flag", [[], ["--json"]])
def test_a_value_as_an_argument_is_refused_and_not_repeated(safe, server, args, json_flag):
    result = safe(*args, *json_flag, stdin=b"x")
    assert result.code == 2 and result.text == ""
    assert "hunter2" not in result.error and result.error
    if json_flag:
        assert json.loads(result.error)["error"]["exit_code"] == 2
    assert len(server.node.store) == 0


def test_expiry_in_the_past_is_reported(safe, server):
    safe("put", "a/b", stdin=b"1")
    past = ("--expires", "2020-01-01T00:00:00Z")
    result = safe("put", "a/b", *past, stdin=b"2")
    assert result.code == 1 and "(--expires) is in the past" in result.error
    assert "_ms" not in result.error and "with `safe`" not in result.error
    assert server.node.store.get("a/b").version == 1
    result = safe("patch", "a/b", *past)
    assert result.code == 0 and "warning: a/b: it is now expired" in result.error
    assert "warning" not in safe("patch", "a/b", "--expires", "1d").error


def test_empty_value_is_refused_without_allow_empty(safe, server, tmp_path):
    """A command before the pipe that failed gives an empty standard input, and an empty file as often."""
    safe("put", "a/b", stdin=b"good")
    (tmp_path / "empty").write_bytes(b"")
    one, folder = str(tmp_path / "empty"), tmp_path / "folder"
    folder.mkdir()
    (folder / "value").write_bytes(b"")
    for args in ([], ["--file", one], ["--from-file", f"value={one}"], ["--from-dir", str(folder)]):
        for verb in ("put", "patch"):
            result = safe(verb, "a/b", *args, stdin=b"")
            assert (result.code, result.text) == (2, ""), (verb, args)
            assert "safe: the value is empty (usage)" in result.error and "--allow-empty" in result.error
    assert "the field user is empty" in safe("put", "a/c", "--field", "user").error
    assert server.node.value("a/b") == {"value": b"good"} and server.node.store.get("a/b").version == 1
    result = safe("put", "a/b", "--for", "a/x", "--allow-empty", stdin=b"")
    assert result.code == 0 and "(0 bytes)" in result.text
    assert "(3 bytes)" in safe("put", "a/b", stdin=b"abc").text


def test_explicit_empty_string_is_accepted(safe, server):
    assert safe("put", "a/b", "--from-env-file", "-", stdin=b"USER=me\nNOTE=\n").code == 0
    assert safe("put", "a/c", "--from-json", "-", stdin=b'{"note": ""}').code == 0
    assert server.node.value("a/b")["NOTE"] == server.node.value("a/c")["note"] == b""


def test_refusal_names_options_instead_of_json_keys(safe, server, tmp_path):
    window = ("--not-before", "2030-01-01T00:00:00Z", "--expires", "2029-01-01T00:00:00Z")
    safe("put", "a/b", stdin=b"1")
    for verb in ("put", "patch"):
        result = safe(verb, "a/b", *window, stdin=b"1")
        assert result.code == 1 and "--expires is not after --not-before" in result.error, result.error
        assert "_ms" not in result.error
    (tmp_path / "many.yaml").write_text(
        "secrets: {a/c: {value: x, not-before: '2030-01-01T00:00:00Z', expires: '2029-01-01T00:00:00Z'}}"
    )
    result = safe("apply", "-f", str(tmp_path / "many.yaml"))
    assert result.code == 1 and ": expires is not after not-before" in result.error, result.error
    server.node.raft.quorum = False
    assert "hint: add --local to read" in safe("list").error


def test_empty_fields_and_sizes_are_reported_per_field(safe, tmp_path):
    (tmp_path / "crt").write_bytes(b"abc")
    args = ("--field", "note", "--from-file", f"crt={tmp_path / 'crt'}")
    result = safe("put", "a/b", *args, "--allow-empty", stdin=b"")
    assert result.text == "a/b is at version 1 (note: 0 bytes, crt: 3 bytes)\n"


def test_every_named_file_is_read(safe, server, tmp_path):
    for name in "abcdef":
        (tmp_path / name).write_text(f"{name.upper()}=1\n" if name in "ab" else f'{{"{name}": "2"}}')
    folders = [tmp_path / "one", tmp_path / "two"]
    for number, folder in enumerate(folders):
        folder.mkdir()
        (folder / f"file{number}").write_text("3")
    (folders[0] / ".pgpass").write_text("4")
    envs = ("--from-env-file", str(tmp_path / "a"), "--from-env-file", str(tmp_path / "b"))
    jsons = ("--from-json", str(tmp_path / "c"), "--from-json", str(tmp_path / "d"))
    result = safe("put", "a/b", *envs, *jsons, "--from-dir", str(folders[0]), "--from-dir", str(folders[1]))
    assert result.code == 0 and "files skipped in the directory: 1" in result.error, result.error
    assert server.node.value("a/b").keys() == {"A", "B", "c", "d", "file0", "file1"}


def test_empty_path_argument_is_refused(safe, server, tmp_path):
    for option in ("--file", "--from-env-file", "--from-json"):
        result = safe("put", "a/b", option, "", stdin=b"x")
        assert result.code == 2 and "Is a variable not set?" in result.error
    assert safe("apply", "-f", "").code == 2 and len(server.node.store) == 0


def test_empty_context_or_directory_uses_the_default_with_a_note(safe, server, tmp_path):
    (folder := tmp_path / "fields").mkdir()
    (folder / "user").write_text("app")
    result = shell(safe, f"cd {folder} && safe --context '' put a/b --from-dir ''")
    assert result.stderr.count(b"Is a variable not set?") == 2 and server.node.value("a/b") == {"user": b"app"}


def test_later_file_wins_for_a_repeated_field(safe, server, tmp_path):
    (tmp_path / "base").write_text("A=1\nB=1")
    envs = ("--from-env-file", str(tmp_path / "base"), "--from-env-file", "-")
    result = safe("put", "a/b", *envs, stdin=b"B=2")
    assert result.code == 0 and server.node.value("a/b") == {"A": b"1", "B": b"2"}


def test_value_is_stored_byte_for_byte_with_one_line_of_output(safe, server):
    assert safe("put", "a/b", stdin=b"first").code == 0
    for value, options in ((b"pass word\n", ()), (b"\xff\n", ()), (b"\xef\xbb\xbfx", ("--allow-suspicious",))):
        result = safe("put", "a/b", *options, stdin=value)
        assert (result.text.count("\n"), result.error) == (1, "")
        assert server.node.value("a/b") == {"value": value}
