"""The command: what each mode needs, prints and returns."""

import os
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from raftsafe.sidecar.__main__ import run
from raftsafe.sidecar.files import manifest as mf
from raftsafe.sidecar.files.generations import Generations
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.files.manifest import Manifest

SHELL = Path(__file__).parents[3] / "statefulset/raftsafe/install/images/safe-sidecar"


def test_help_and_invalid_arguments_print_the_usage(capsys):
    assert run(["--help"], {}) == 0
    assert "safe-sidecar [run|init|check]" in capsys.readouterr().out
    assert run(["serve"], {}) == 2
    assert run(["run", "init"], {}) == 2


def test_invalid_setting_prints_one_line_and_exits_with_2(capsys):
    assert run(["run"], {}) == 2
    assert (
        capsys.readouterr().err == "safe-sidecar: SAFE_TARGET must be the absolute path of the directory to write to\n"
    )


@pytest.mark.parametrize(("complete", "code"), [(True, 0), (False, 1)])
def test_check_reads_the_current_files(tmp_path, complete, code, capsys):
    (tmp_path / "..g1").mkdir()
    (tmp_path / "..g1" / mf.FILE).write_bytes(mf.encode(Manifest(1, complete)))
    (tmp_path / "..data").symlink_to("..g1")
    assert run(["check"], {"SAFE_TARGET": str(tmp_path)}) == code


def test_check_fails_before_any_files_exist(tmp_path, capsys):
    assert run(["check"], {"SAFE_TARGET": str(tmp_path)}) == 1
    assert "not in place yet" in capsys.readouterr().err


@pytest.fixture(params=[[str(SHELL)], [sys.executable, "-m", "raftsafe.sidecar"]], ids=["shell", "python"])
def check(request, memory):
    """`safe-sidecar check` as the image has it, and as the package does: (exit code, what it says)."""

    def ask(**env):
        command, env = [*request.param, "check"], os.environ | {"SAFE_TARGET": str(memory), **env}
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=60, check=False)
        return done.returncode, done.stderr

    return ask


def test_check_succeeds_from_the_first_complete_set_on(check, memory):
    files = Generations(str(memory))
    files.recover()
    closed = check()
    assert closed[0] == 1 and "not in place yet" in closed[1]
    files.apply(FilesUpdate({}, 1, False, {}), "shop")
    assert check() == closed
    files.apply(FilesUpdate({}, 2, True, {}), "shop")
    assert check() == (0, "")
    Generations(str(memory)).recover()
    assert check() == (0, ""), "a sidecar that is started again goes on with what is in place"


def test_check_waits_for_the_configured_time(check, memory):
    files = Generations(str(memory))
    files.recover()
    began = time.monotonic()
    assert check(SAFE_CHECK_WAIT="1")[0] == 1 and time.monotonic() - began >= 1
    timer = threading.Timer(0.3, files.apply, (FilesUpdate({}, 1, True, {}), "shop"))
    timer.start()
    assert check(SAFE_CHECK_WAIT="50") == (0, "")
    timer.join()


def test_check_imports_neither_tls_nor_an_event_loop():
    code = (
        "import sys\nfrom raftsafe.sidecar.__main__ import run\nrun(['check'], {'SAFE_TARGET': '/nowhere'})\n"
        "print({'ssl', 'asyncio', 'uvloop', 'ctypes', 'raftsafe.sidecar.client'} & set(sys.modules))"
    )
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True, text=True)
    assert result.stdout == "set()\n"


@pytest.mark.parametrize("number", ["SIGTERM", "SIGINT"])
@pytest.mark.parametrize(("mode", "exit_code"), [("run", 0), ("init", 1)])
def test_stop_signal_during_startup_ends_the_process(number, mode, exit_code):
    """As process 1 of a container it would be lost otherwise; the others would end by it, and not with 0."""
    code = (
        "import os, signal, sys, time\nfrom raftsafe.sidecar import memory, __main__ as program\n"
        f"memory.block_inspection = lambda: (os.kill(os.getpid(), signal.{number}), time.sleep(30))\n"
        "sys.exit(program.run(sys.argv[1:], {'SAFE_NODES': 'localhost:1', 'SAFE_CA_FILE': '/x', 'SAFE_TOKEN_FILE': '/x',"
        " 'SAFE_TARGET': '/proc/self'}))"
    )
    done = subprocess.run([sys.executable, "-c", code, mode], capture_output=True, timeout=20)
    assert (done.returncode, done.stderr.count(b"Traceback")) == (exit_code, 0)
