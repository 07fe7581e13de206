"""Checks whether an application runs and could be signalled, and retries that do not harm it."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import uuid

import pytest

from raftsafe.sidecar.notify import send
from raftsafe.sidecar.notify.check import check
from raftsafe.sidecar.settings.notify_rule import NotifyRule
from raftsafe.sidecar.wire.reasons import NotifyWords

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="it starts processes as other users")


@pytest.fixture
def name():
    return f"app-{uuid.uuid4().hex[:8]}"


def start(name, user=None):
    """Start a program without signal handlers under this name. It exits with 0 when its input is closed."""
    pipe = subprocess.PIPE
    process = subprocess.Popen([name], executable=shutil.which("cat"), stdin=pipe, stdout=pipe, bufsize=0, user=user)
    process.stdin.write(b"x")
    assert process.stdout.read(1) == b"x"
    return process


def test_a_check_finds_a_process_without_signalling_it(name):
    rule = NotifyRule("signal", "TERM", name)
    is_running, problem = check(rule)
    assert not is_running and NotifyWords.NOT_RUNNING in problem and "`raftsafe.io/notify`" in problem
    with start(name) as application:
        assert check(rule) == (True, "")
    assert application.returncode == 0


def test_a_stale_pid_file_is_not_a_running_application(name, tmp_path):
    with start(name) as application:
        (tmp_path / "pid").write_text(str(application.pid))
    is_running, problem = check(NotifyRule("signal", "HUP", str(tmp_path / "pid")))
    assert not is_running and NotifyWords.NOT_RUNNING in problem


def test_a_sidecar_that_sees_only_itself_names_the_missing_line(tmp_path):
    (tmp_path / str(os.getpid())).mkdir()
    is_running, problem = check(NotifyRule("signal", "HUP", "nginx"), str(tmp_path))
    assert not is_running and "add `shareProcessNamespace: true`" in problem and NotifyWords.NOT_RUNNING not in problem


@pytest.fixture
def as_user():
    """Return a function that calls another with the user ID 65532, keeping root as the saved ID."""

    def call(function, *arguments):
        os.setresuid(65532, 65532, 0)
        try:
            return function(*arguments)
        finally:
            os.setresuid(0, 0, 0)

    return call


@needs_root
def test_a_process_of_another_user_is_reported_with_its_user_id(name, as_user):
    with start(name, user=33):
        is_running, problem = as_user(check, NotifyRule("signal", "HUP", name))
        assert as_user(send.send_signal, "HUP", name) == problem
    assert is_running and problem.endswith('add the annotation `raftsafe.io/user: "33"`')


@needs_root
def test_a_retry_signals_no_process_while_another_cannot_be_signalled(name, as_user):
    with start(name, user=33), start(name, user=65532) as reachable:
        assert "user 33" in as_user(send.retry_signal, "TERM", name, "Operation not permitted")
    assert reachable.returncode == 0


async def test_a_retry_does_not_terminate_a_process_that_has_just_started(name):
    rule = NotifyRule("signal", "HUP", name)
    error = await send.send(rule)
    assert error and await send.send(rule, error) == error
    with start(name) as application:
        assert await send.send(rule, error) == ""
    assert application.returncode == 0


async def test_a_retry_signals_a_new_process_that_has_a_handler(name):
    rule = NotifyRule("signal", "HUP", name)
    error = await send.send(rule)
    code = f"import signal, sys; signal.signal({signal.SIGHUP}, lambda *_: sys.exit(7)); print(flush=True); input()"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([name, "-c", code], executable=sys.executable, **pipes) as application:
        application.stdout.readline()
        assert await send.send(rule, error) == ""
    assert application.returncode == 7


def test_an_http_application_runs_once_it_listens_and_sees_no_connection():
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        rule = NotifyRule("http", "POST", f"http://localhost:{server.getsockname()[1]}/reload")
        assert check(rule) == (False, "")
        server.listen()
        assert check(rule) == (True, "")
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


def test_an_http_application_counts_as_running_if_the_kernel_hides_its_sockets(tmp_path):
    assert check(NotifyRule("http", "POST", "http://localhost/reload"), str(tmp_path)).is_running
