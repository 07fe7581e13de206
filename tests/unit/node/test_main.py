"""The messages and exit codes of a node that cannot start. tests/process/cluster covers successful starts."""

import argparse
import asyncio
import fcntl
import gc
import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

from raftsafe.model.errors import Fatal
from raftsafe.node import __main__ as program

from ...fakes.namespaces import unshare
from ...fakes.reserved_port import reserved_port

pytestmark = pytest.mark.slow


def run(*arguments: str, within: tuple[str, ...] = (), **env: str) -> subprocess.CompletedProcess[str]:
    """`within`: the command that starts it, as `setpriv` does."""
    clean = {key: value for key, value in os.environ.items() if not key.startswith("SAFE_")}
    return subprocess.run(
        [*within, sys.executable, "-m", "raftsafe.node", *arguments],
        env={**clean, **env},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def port() -> str:
    return f"127.0.0.1:{reserved_port()}"


@pytest.fixture
def env(tmp_path: Path) -> dict[str, str]:
    assert run("init-identity", str(tmp_path / "identity")).returncode == 0
    peer = port()
    return {
        "SAFE_NAME": "safe-0",
        "SAFE_PEERS": f"safe-0={peer}",
        "SAFE_DATA_DIR": str(tmp_path / "data"),
        "SAFE_IDENTITY_DIR": str(tmp_path / "identity"),
        "SAFE_PEER_LISTEN": peer,
        "SAFE_DELIVERY_LISTEN": port(),
        "SAFE_ADMIN_LISTEN": port(),
        "SAFE_ISSUER": "https://127.0.0.1:1",
        "SAFE_API_SERVER": "https://127.0.0.1:1",
    }


def test_missing_settings_are_one_clear_line() -> None:
    done = run()
    assert done.returncode == 70
    assert done.stderr == "safe-node: SAFE_NAME is not set\nhint: see docs/reference/settings.md\n"


def test_the_cause_is_also_the_termination_message_where_the_kubelet_has_mounted_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def damaged(_: object) -> None:
        raise Fatal("the log is damaged", hint="replace it")

    monkeypatch.setattr(program, "TERMINATION_LOG", path := tmp_path / "termination-log")
    assert program.run_command(argparse.Namespace(run=damaged)) == 70 and not path.exists()
    path.touch()
    program.run_command(argparse.Namespace(run=damaged))
    assert path.read_text() == "safe-node: the log is damaged\nhint: replace it\n"


def test_an_identity_is_made_once(tmp_path: Path) -> None:
    first, second = (run("init-identity", str(tmp_path / "identity")) for _ in range(2))
    assert (first.returncode, second.returncode) == (0, 0)
    assert first.stderr.startswith("made") and second.stderr.startswith("kept")


def test_a_lost_root_key_says_what_to_restore(env: dict[str, str]) -> None:
    Path(env["SAFE_IDENTITY_DIR"], "root.key").unlink()
    done = run(**env)
    assert done.returncode == 70 and "root.key cannot be read" in done.stderr and "restore the " in done.stderr


def test_a_port_in_use_is_one_line(env: dict[str, str]) -> None:
    host, number = env["SAFE_PEER_LISTEN"].split(":")
    with socket.create_server((host, int(number))):
        done = run(**env)
    assert done.returncode == 1 and "Traceback" not in done.stderr and number in done.stderr.splitlines()[-1]
    assert "internal error" not in done.stderr


def test_a_volume_that_cannot_be_written_says_what_to_do(env: dict[str, str], tmp_path: Path) -> None:
    """As a hostPath volume that was made by hand and belongs to root."""
    volume = tmp_path / "volume"
    volume.mkdir(mode=0o500)
    plain = (
        ("setpriv", "--bounding-set=-all") if os.getuid() == 0 else ()
    )  # root without its capability to write anywhere
    done = run(within=plain, **env | {"SAFE_DATA_DIR": str(volume / "node")})
    assert done.returncode == 1 and "Traceback" not in done.stderr
    assert "internal error" not in done.stderr
    why, hint = done.stderr.splitlines()[-2:]
    assert str(volume / "node") in why and f"chown {os.getuid()}:{os.getgid()}" in hint


def test_stop_signal_while_waiting_for_the_volume_exits(env: dict[str, str], tmp_path: Path) -> None:
    """Not 30 s later, and as one that was told: the volume is still held when it goes."""
    (tmp_path / "data").mkdir()
    clean = {key: value for key, value in os.environ.items() if not key.startswith("SAFE_")}
    with (tmp_path / "data" / "lock").open("wb") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        command = [sys.executable, "-m", "raftsafe.node"]
        node = subprocess.Popen(command, env={**clean, **env}, stderr=subprocess.PIPE, text=True)
        try:
            assert node.stderr is not None
            said = next(line for line in node.stderr if "still in use" in line or "safe-node:" in line)
            assert "waiting for it" in said
            node.send_signal(signal.SIGTERM)
            rest = node.communicate(timeout=60)[1]
        finally:
            node.kill()
            node.wait()
    assert node.returncode == 0 and "before serving anything" in rest and "Traceback" not in rest
    assert "internal error" not in rest


def test_node_raises_its_open_file_limit() -> None:
    """1024: a thousand idle connections of a stranger took a node its disk, its peers and its probes."""
    script = """
import resource
most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
resource.setrlimit(resource.RLIMIT_NOFILE, (64, most))
from raftsafe.node.__main__ import open_files
assert open_files() == most
assert resource.getrlimit(resource.RLIMIT_NOFILE) == (most, most)
"""
    assert subprocess.run([sys.executable, "-c", script], timeout=60, check=False).returncode == 0


def test_a_missing_package_is_one_line(tmp_path: Path) -> None:
    for package, arguments in (("aiohttp", []), ("cryptography", ["init-identity", str(tmp_path / "identity")])):
        script = f"import sys; sys.modules[{package!r}] = None; sys.argv[1:] = {arguments}; from raftsafe.node.__main__ import main; main()"
        done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 1
        assert done.stderr.endswith(f"safe-node: the {package} package is missing; install raftsafe[node]\n")
        assert len(done.stderr.splitlines()) == 1


def test_usage_is_printed() -> None:
    assert run("no-such-thing").returncode == 2
    assert "SAFE_" in run("--help").stdout


def test_audit_key_is_stable_and_decrypts_nothing(tmp_path: Path) -> None:
    assert run("init-identity", str(tmp_path / "identity")).returncode == 0
    shown = [run("audit-key", str(tmp_path / "identity")) for _ in range(2)]
    key = bytes.fromhex(shown[0].stdout.strip())
    assert len(key) == 32 and shown[0].stdout == shown[1].stdout
    assert key != (tmp_path / "identity" / "root.key").read_bytes()


def test_unwritable_audit_file_is_reported_in_one_line(env: dict[str, str], tmp_path: Path) -> None:
    done = run(**env, SAFE_AUDIT_FILE=str(tmp_path / "no" / "audit.log"))
    assert done.returncode == 70
    assert "SAFE_AUDIT_FILE" in done.stderr and "Traceback" not in done.stderr
    assert "internal error" not in done.stderr


def test_sigterm_is_handled_from_the_start_as_pid_1() -> None:
    """The kernel keeps signals from such a process for which it has no handler (pid_namespaces(7))."""
    space = unshare("--pid", "--fork", "--kill-child")
    command = [*space, sys.executable, "-m", "raftsafe.node", "serving-certificate"]  # it waits for its standard input
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as outer:
        deadline = time.monotonic() + 30
        while outer.poll() is None and time.monotonic() < deadline:
            for pid in Path(f"/proc/{outer.pid}/task/{outer.pid}/children").read_text().split():
                os.kill(int(pid), signal.SIGTERM)
            time.sleep(0.1)
        ended = outer.poll()
        outer.kill()
    assert ended == 128 + signal.SIGTERM


def test_memory_freed_by_one_thread_is_reused_by_another() -> None:
    """As when a state that one thread has loaded is replaced, value by value, by another."""
    program = """
import resource, threading
from raftsafe.node.__main__ import share_heap
share_heap()
state = []
loader = threading.Thread(target=lambda: state.extend(b"x" * (10_000 + n % 2) for n in range(10_000)))
loader.start()
loader.join()
before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
for n in range(len(state)):
    state[n] = b"y" * (10_000 + n % 2)
print(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before)
"""
    grown = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout
    assert int(grown) < 20_000, "KiB, of a state of 100 MB"


@pytest.mark.parametrize("source", ["callback", "forgotten task", "main task"])
def test_unexpected_exception_is_reported_without_its_message(
    source: str,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
    capsys: pytest.CaptureFixture[str],
) -> None:
    def parse(value: str) -> None:
        int(value)

    async def parse_in_task() -> None:
        parse("hunter2")

    async def serve() -> bool:
        if source == "callback":
            asyncio.get_running_loop().call_soon(parse, "hunter2")
        elif source == "forgotten task":
            await asyncio.wait([asyncio.create_task(parse_in_task())])
        else:
            await parse_in_task()
        await asyncio.sleep(0)
        gc.collect()  # asyncio reports a task's exception when the task is freed
        return False

    monkeypatch.setattr(program, "serve", serve)
    monkeypatch.setattr(program, "TERMINATION_LOG", tmp_path / "termination-log")
    monkeypatch.setattr(sys, "argv", ["safe-node"])
    assert program.run_command(program.parse_arguments()) == (1 if source == "main task" else 0)
    logged = caplog.text + capsys.readouterr().err
    assert "hunter2" not in logged
    assert "ValueError at test_main.py:" in logged


def test_node_is_imported_before_it_sets_anything_up(env: dict[str, str]) -> None:
    """A stop signal would otherwise have to wait for the import, which blocks the event loop."""
    done = run(**env | {"PYTHONPROFILEIMPORTTIME": "1", "SAFE_LEVEL_AFTER": "-1"})
    assert "SAFE_LEVEL_AFTER must be" in done.stderr
    assert "raftsafe.node.app" in done.stderr.split()
