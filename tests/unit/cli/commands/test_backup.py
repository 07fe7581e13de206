"""`safe backup` as a process: pipes in both directions, a node without a quorum, and signals."""

import json
import os
import shlex
import signal
import socket
import subprocess
import threading

import pytest

from raftsafe.cli.run import run

from ....fakes.safe_command import INSTALLED
from ....waiting import until


@pytest.fixture
def saved(safe, tmp_path):
    """The recovery key and a backup of one secret, both taken from standard output."""
    safe("put", "a/b", stdin=b"hunter2")
    key, data = safe("backup", "keygen", "-"), safe("backup", "save", "-")
    assert key.code == data.code == 0, key.error + data.error
    (tmp_path / "key").write_bytes(key.out)
    (tmp_path / "backup").write_bytes(data.out)
    return key.out, data.out


@pytest.mark.slow
def test_a_backup_and_its_key_are_read_from_pipes(safe, server, saved, tmp_path):
    key, data = saved
    for args, stdin in (
        (("-",), data),
        (("/dev/stdin", "--recovery-key", str(tmp_path / "key")), data),
        ((str(tmp_path / "backup"), "--recovery-key", "-"), key),
    ):
        result = safe("backup", "verify", *args, stdin=stdin)
        assert result.code == 0 and "a 1" in result.text, result.error
    safe("purge", "a/b", "--yes")
    result = safe("backup", "restore", "-", "--recovery-key", str(tmp_path / "key"), stdin=data)
    assert result.code == 0 and server.node.value("a/b") == {"value": b"hunter2"}, result.error
    assert safe("backup", "verify", "-", stdin=data[:-1]).code == 1
    assert "is empty" in safe("backup", "verify", "-").error
    twice = safe("backup", "verify", "/dev/stdin", "--recovery-key", "-", stdin=key)
    assert twice.code == 2 and "standard input is used twice: for the file and for --recovery-key" in twice.error


@pytest.mark.parametrize("name", ["json.py", "raftsafe/__init__.py"])
def test_offline_verification_imports_nothing_from_the_working_directory(saved, tmp_path, monkeypatch, name):
    (tmp_path / name).parent.mkdir(exist_ok=True)
    (tmp_path / name).write_text("raise SystemExit('a file of the working directory ran')")
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)
    monkeypatch.chdir(tmp_path)
    assert run(["backup", "verify", "backup", "--recovery-key", "key"]) == 0


def test_the_suggested_check_of_a_backup_can_be_pasted_into_a_shell(safe, saved, tmp_path):
    path = str(tmp_path / "it's $late")
    result = safe("backup", "save", path)
    assert shlex.split((result.text + result.error).split("`")[1]) == ["safe", "backup", "verify", path]


def test_keygen_writes_nothing_to_a_pipe_if_the_store_has_a_key(safe, saved):
    again = safe("backup", "keygen", "/dev/stdout")
    assert (again.code, again.out) == (1, b"") and "already has a recovery key" in again.error


def test_a_backup_is_written_to_a_fifo(safe, saved, tmp_path):
    os.mkfifo(fifo := tmp_path / "fifo")
    results = []
    saving = threading.Thread(target=lambda: results.append(safe("backup", "save", str(fifo))))
    saving.start()
    verified = safe("backup", "verify", str(fifo))
    saving.join()
    assert results[0].code == verified.code == 0, results[0].error + verified.error


def test_a_node_without_a_quorum_is_backed_up_with_local(safe, server, saved, tmp_path):
    folder = tmp_path / "backups"
    folder.mkdir()
    (older := folder / "raftsafe-20200101T000000Z.backup").touch()
    server.node.raft.quorum = False
    refused = safe("backup", "save", str(tmp_path / "last"))
    assert refused.code == 3 and "add --local" in refused.error
    result = safe("backup", "save", "--into", str(folder), "--local", "--verify", "--keep", "1", "--json")
    found = json.loads(result.text)
    assert (found["stale"], found["proved"], found["secrets"]) == (True, True, 2)
    assert "may be stale" in result.error and older.exists()
    assert "may be stale" in safe("backup", "save", "-", "--local").error


def test_local_backup_skips_an_empty_node_without_a_quorum(make_server, make_safe, server, saved):
    empty = make_server()
    empty.node.raft.quorum = server.node.raft.quorum = False
    assert make_safe(empty.url, server.url)("backup", "save", "-", "--local").code == 0


@pytest.mark.parametrize("args", [("rollback", "a/b"), ("apply", "-f", "-", "--dry-run"), ("patch", "a/b")])
def test_local_is_suggested_only_by_commands_that_have_it(safe, server, args):
    server.node.raft.quorum = False
    result = safe(*args, stdin=b"secrets: {a/b: {value: x}}")
    assert result.code == 3 and "hint: " in result.error and "--local" not in result.error


@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, -15), (signal.SIGHUP, -1), (signal.SIGINT, 130)])
def test_a_signal_leaves_no_unfinished_file(make_safe, tmp_path, number, code):
    folder = tmp_path / "backups"
    folder.mkdir()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        env = make_safe(f"https://127.0.0.1:{silent.getsockname()[1]}").env
        command = [INSTALLED, "backup", "save", str(folder / "x"), "--timeout", "200"]
        with subprocess.Popen(command, env=env, preexec_fn=lambda: signal.signal(number, signal.SIG_DFL)) as saving:
            until(lambda: any(folder.iterdir()) or saving.poll() is not None, "the file is created", pause=0.01)
            saving.send_signal(number)
    assert saving.returncode == code and not any(folder.iterdir())


def test_a_restore_says_what_stays_deleted_and_how_to_restore_it(safe, server, saved, tmp_path):
    restore = ("backup", "restore", str(tmp_path / "backup"))
    safe("delete", "a/b")
    assert safe(*restore).text.splitlines()[1:] == [
        "0 secrets are restored",
        "1 already exists",
        "1 was deleted since the backup and stays deleted: a/b",
        "to restore it, run this command again with --secret a/b",
    ]
    assert "1 secret is restored" in safe(*restore, "--secret", "a/b").text
    assert server.node.value("a/b") == {"value": b"hunter2"}
    safe("put", "a/b", stdin=b"other")
    assert "1 differs from the backup and is left unchanged: a/b\n--replace restores it too" in safe(*restore).text
    verified = safe("backup", "verify", "-", stdin=safe("backup", "save", "-").out).text
    assert "which are not restored" in verified and "such as raftsafe/recovery-key" in verified


def test_restore_does_not_offer_to_replace_a_secret_of_the_store(safe, saved, tmp_path):
    file = str(tmp_path / "verified")
    safe("put", "raftsafe/own", stdin=b"old")
    safe("backup", "save", file)
    safe("put", "raftsafe/own", stdin=b"new")
    report = safe("backup", "restore", file, "--dry-run").text
    assert "left unchanged: raftsafe/own\nsecrets in the namespace raftsafe are never replaced" in report
    assert "--replace" not in report
    safe("put", "a/b", stdin=b"other")
    assert "--replace restores the other one too" in safe("backup", "restore", file, "--dry-run").text


def test_restore_names_the_recovery_key_only_if_it_takes_it(safe, saved, tmp_path, monkeypatch):
    restore = ("backup", "restore", str(tmp_path / "backup"))
    (key_id,) = json.loads(saved[1].split(b"\n")[1])["key_for_recovery"]
    assert safe(*restore).error == ""
    monkeypatch.setattr("raftsafe.node.api.recovery_key.check_removal", lambda _: None)  # as in a node of 0.11.0
    safe("purge", "raftsafe/recovery-key", "--yes")
    assert "the store has no recovery key" in safe(*restore, "--secret", "a/b").error
    for options in (("--dry-run",), ("--json",)):
        warning = safe(*restore, *options).error
        assert f"the backup's recovery key {key_id}" in warning and "safe backup keygen FILE --replace" in warning


def test_restore_does_not_bring_a_replaced_recovery_key_back(safe, server, saved, tmp_path, monkeypatch):
    name = "raftsafe/recovery-key"
    safe("backup", "keygen", str(tmp_path / "newer.key"), "--replace")
    monkeypatch.setattr("raftsafe.node.api.recovery_key.check_removal", lambda _: None)  # as in a node of 0.11.0
    safe("delete", name)
    done = safe("backup", "restore", str(tmp_path / "backup"), "--secret", name)
    assert done.code == 1 and "may be older" in done.error
    assert server.node.store.get(name).deleted


@pytest.mark.slow
@pytest.mark.parametrize("in_canary", [False, True])
def test_restores_of_the_same_value_keep_the_last_different_one(safe, server, saved, tmp_path, in_canary):
    safe("put", "a/b", stdin=b"newer")
    if in_canary:
        safe("put", "a/b", "--canary", stdin=b"on trial")
    assert safe("backup", "save", str(tmp_path / "newer")).code == 0
    for _ in range(11):
        safe("put", "a/b", "--expires", "30d", stdin=b"newer")
        done = safe(
            "backup", "restore", str(tmp_path / "newer"), "--recovery-key", str(tmp_path / "key"), "--replace", "--yes"
        )
        assert done.code == 0, done.error
    assert safe("rollback", "a/b", "--to", "1").code == 0
    assert server.node.value("a/b") == {"value": b"hunter2"}
