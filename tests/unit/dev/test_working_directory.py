"""No Python that raftsafe starts imports from the working directory, where anyone may have left a file."""

import subprocess
import sys

import pytest

from raftsafe.control.identity import folder
from raftsafe.dev import programs
from raftsafe.version import VERSION


@pytest.fixture(autouse=True)
def among_foreign_modules(tmp_path, monkeypatch):
    (tmp_path / "raftsafe").mkdir()
    for name in ("raftsafe/__init__.py", "json.py"):
        (tmp_path / name).write_text("raise SystemExit('a file of the working directory ran')")
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)
    monkeypatch.chdir(tmp_path)


def test_safe_control_runs_the_real_safe_node():
    assert "init-identity" in folder.run_node("--help")


def test_safe_dev_runs_the_real_programs_without_their_scripts(tmp_path, monkeypatch):
    python = sys.executable
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    _, *arguments = programs.command("safe")
    assert VERSION in subprocess.check_output([python, *arguments, "--version"], text=True)
