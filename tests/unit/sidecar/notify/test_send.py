"""Which processes get a signal."""

import errno
import os
import signal
import subprocess
import sys
import time

import pytest

from raftsafe.sidecar.notify import send
from raftsafe.sidecar.settings.notify_rule import NotifyRule
from raftsafe.sidecar.wire.reasons import is_absence, is_rejection

from ....waiting import until

NAMES = [
    # pid, comm, state, parent, cmdline
    (10, "nginx", "S", 1, b"nginx: master process nginx\0"),
    (11, "nginx", "S", 10, b"nginx: worker process\0"),
    (20, "python3", "S", 1, b"/usr/bin/gunicorn\0app\0"),
    (21, "odd) name (", "R", 1, b"/opt/odd\0"),
    (30, "nginx", "Z", 1, b""),
    (40, "a-very-long-nam", "S", 1, b"/bin/a-very-long-name-indeed\0"),
    (60, "docker-entrypoi", "S", 1, b"/bin/sh\0/usr/local/bin/docker-entrypoint.sh\0app\0"),
    (61, "docker-entrypoi", "S", 60, b"/bin/sh\0/usr/local/bin/docker-entrypoint.sh\0app\0"),
    (62, "vi", "S", 1, b"vi\0docker-entrypoint.sh\0"),
    (63, "docker-entrypoi", "S", 1, b"/bin/sh\0/usr/local/bin/docker-entrypoint.py\0"),
    (70, "node", "S", 1, b"node\0--inspect\0/srv/order-service.js\0"),
    (71, "tail", "S", 1, b"tail\0-f\0/srv/order-service.js\0"),
    (72, "sh", "S", 1, b"sh\0/srv/nginx\0"),
]


@pytest.fixture
def proc(tmp_path):
    for pid, comm, state, parent, cmdline in NAMES:
        (tmp_path / str(pid)).mkdir()
        (tmp_path / str(pid) / "stat").write_text(f"{pid} ({comm}) {state} {parent} 0 0")
        (tmp_path / str(pid) / "cmdline").write_bytes(cmdline)
    (tmp_path / "50").mkdir()  # ended between the listing and the look
    (tmp_path / "self").mkdir()
    return str(tmp_path)


@pytest.mark.parametrize(
    ("name", "found"),
    [
        ("nginx", [10]), ("gunicorn", [20]), ("python3", [20]), ("odd", [21]), ("a-very-long-name-indeed", [40]),
        ("a-very-long-nam", [40]), ("nobody", []), ("worker", []), ("docker-entrypoint.sh", [60]),
        ("order-service.js", [70]),
    ],
)  # fmt: skip
def test_parent_process_is_found_and_its_workers_are_not(proc, name, found):
    assert send.find_root_processes(name, proc) == found


def test_sidecar_never_finds_its_own_process(tmp_path):
    (tmp_path / str(os.getpid())).mkdir()
    (tmp_path / str(os.getpid()) / "stat").write_text(f"{os.getpid()} (me) S 1")
    assert send.find_root_processes("me", str(tmp_path)) == []


def test_unknown_process_name_returns_an_error():
    said = send.send_signal("HUP", "no-such-program")
    assert "is running in the pod" in said and is_absence(said)


def test_error_names_the_process_namespace_if_no_other_process_is_visible(tmp_path):
    (tmp_path / str(os.getpid())).mkdir()
    assert "add `shareProcessNamespace: true`" in send.send_signal("HUP", "nginx", str(tmp_path))


@pytest.mark.parametrize("first", ["#!/bin/sh", "#!/usr/bin/env bash", "#!/bin/sh -e"])
def test_script_with_a_long_name_is_signalled(tmp_path, first):
    path, told, ready = tmp_path / "order-service-run.sh", tmp_path / "told", tmp_path / "ready"
    path.write_text(f"{first}\ntrap 'echo x > {told}; exit 0' USR1\n: > {ready}\nwhile :; do sleep 0.05; done\n")
    path.chmod(0o700)
    child = subprocess.Popen([path])
    try:
        until(ready.exists, "the script has set its trap", pause=0.01)
        assert send.send_signal("USR1", "order-service-run.sh") == ""
        assert child.wait(30) == 0 and told.exists()
    finally:
        child.kill()


OWN = pytest.param(str(os.getpid()).encode(), id="own")


@pytest.mark.parametrize("content", [None, b"", b"x", b"0", b"1", b"-5", b"99999999999", OWN])
def test_pid_file_without_another_process_returns_an_error(tmp_path, content):
    path = tmp_path / "pid"
    if content is not None:
        path.write_bytes(content)
    assert "does not contain a process ID" in send.send_signal("HUP", str(path))


def test_process_in_a_pid_file_is_signalled(tmp_path):
    child = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(60)"])
    path = tmp_path / "pid"
    path.write_text(f"{child.pid}\n")
    assert send.send_signal("TERM", str(path)) == ""
    assert child.wait() == -signal.SIGTERM
    said = send.send_signal("TERM", str(path))
    assert "No such process" in said, said


def test_process_that_exits_before_the_signal_is_no_error_while_another_gets_it(tmp_path):
    """An exec probe such as `nginx -t` has the application's name, and runs for milliseconds."""
    probe, server = subprocess.Popen(["true"]), subprocess.Popen(["sleep", "60"])
    probe.wait()
    for pid in (probe.pid, server.pid):
        (tmp_path / str(pid)).mkdir()
        (tmp_path / str(pid) / "stat").write_text(f"{pid} (nginx) S 0 0 0")
        (tmp_path / str(pid) / "cmdline").write_bytes(b"nginx\0")
    try:
        assert send.check_signal("TERM", "nginx", str(tmp_path)) == send.Check(True)
        assert send.send_signal("TERM", "nginx", str(tmp_path)) == ""
        assert server.wait(30) == -signal.SIGTERM
    finally:
        server.kill()
    assert "No such process" in send.send_signal("TERM", "nginx", str(tmp_path))


async def test_refused_request_returns_an_error():
    begin = time.monotonic()
    said = await send.send(NotifyRule("http", "GET", "http://127.0.0.1:9/", timeout=1.0))
    assert said == "GET http://127.0.0.1:9/: connection refused", said
    assert is_absence(said) and not is_rejection(said)
    print(f"{time.monotonic() - begin:.3f} s")


@pytest.mark.timeout(20)
def test_fifo_as_pid_file_does_not_block(tmp_path):
    path = tmp_path / "pid"
    os.mkfifo(path)
    assert send.read_pid(str(path)) == 0
    writer = os.open(path, os.O_RDWR | os.O_NONBLOCK)  # somebody has it open and writes nothing
    assert send.read_pid(str(path)) == 0
    os.close(writer)


@pytest.mark.parametrize(("number", "is_named"), [(errno.EACCES, True), (errno.EPERM, False)])
def test_denial_by_a_security_module_names_the_remedy(tmp_path, monkeypatch, number, is_named):
    def deny(*_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "kill", deny)
    (tmp_path / "pid").write_text(str(send.MAX_PID))
    error = send.send_signal("HUP", str(tmp_path / "pid"), str(tmp_path))
    assert os.strerror(number) in error
    assert ("`appArmorProfile`" in error) is is_named
