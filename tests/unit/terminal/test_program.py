"""The exit codes of `safe` and safe-control tell the truth, whatever happens as their processes end."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from ...fakes.safe_command import INSTALLED

CRASH_AT_TEARDOWN = """
import ctypes, resource
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
ctypes.pythonapi.Py_AtExit(ctypes.CDLL(None).abort)
"""
"""A real thread causes such a crash once in some hundred runs, and only with some versions of OpenSSL."""

SAFE = {"script": [INSTALLED], "module": [sys.executable, "-m", "raftsafe.cli"]}
CONTROL = {
    "script": [str(Path(sys.executable).with_name("safe-control"))],
    "module": [sys.executable, "-m", "raftsafe.control"],
}


@pytest.fixture
def run_with_crash(tmp_path):
    """Returns a function that runs a command, whose process crashes if Python frees the interpreter."""
    (tmp_path / "sitecustomize.py").write_text(CRASH_AT_TEARDOWN)

    def run(*command, stdin="", **env):
        env = {"PATH": os.environ["PATH"], **env, "PYTHONPATH": f"{tmp_path}{os.pathsep}{Path(__file__).parents[3]}"}
        return subprocess.run(command, input=stdin, env=env, capture_output=True, text=True, timeout=60, check=False)

    return run


def run_main(run_with_crash, body):
    script = f"import atexit, sys, threading\nfrom raftsafe.terminal import program\ndef main():\n    {body}\n"
    return run_with_crash(sys.executable, "-c", script + "program.run(main)")


def test_the_crash_ends_any_other_program(run_with_crash):
    assert run_with_crash(sys.executable, "-c", "pass").returncode == -signal.SIGABRT


@pytest.mark.parametrize("form", SAFE)
def test_safe_ends_with_the_code_of_its_command(run_with_crash, safe, form):
    written = run_with_crash(*SAFE[form], "put", "a/b", stdin="one", **safe.env)
    assert written.returncode == 0
    assert "a/b" in written.stdout
    refused = run_with_crash(*SAFE[form], "get", "a/none", **safe.env)
    assert refused.returncode == 1
    assert "(not_found)" in refused.stderr


@pytest.mark.parametrize("form", CONTROL)
def test_safe_control_ends_with_its_own_code(run_with_crash, form):
    done = run_with_crash(*CONTROL[form], "--version")
    assert done.returncode == 0
    assert done.stdout.startswith("safe-control ")


@pytest.mark.parametrize(
    ("body", "code", "error"),
    [("pass", 0, ""), ("sys.exit()", 0, ""), ("sys.exit(3)", 3, ""), ("sys.exit('no package')", 1, "no package\n")],
)
def test_exit_codes_are_those_of_python(run_with_crash, body, code, error):
    done = run_main(run_with_crash, body)
    assert (done.returncode, done.stderr) == (code, error)


def test_threads_and_exit_handlers_finish_and_their_output_arrives(run_with_crash):
    body = "atexit.register(print, 'handler', end=''); threading.Timer(0.1, print, ['thread']).start()"
    done = run_main(run_with_crash, body)
    assert (done.returncode, done.stdout) == (0, "thread\nhandler")


def test_output_that_is_lost_at_the_end_is_not_a_success():
    script = "from raftsafe.terminal import program; program.run(lambda: print('result', end=''))"
    with open("/dev/full", "w") as full:
        done = subprocess.run([sys.executable, "-c", script], stdout=full, timeout=60, check=False)
    assert done.returncode == 120  # Python's code for that


def test_an_uncaught_exception_is_not_a_success():
    script = "from raftsafe.terminal import program; program.run(lambda: 1 / 0)"
    assert subprocess.run([sys.executable, "-c", script], capture_output=True, timeout=60, check=False).returncode == 1
