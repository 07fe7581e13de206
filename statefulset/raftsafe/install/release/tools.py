"""Run the programs that a release needs."""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path


class ReleaseError(Exception):
    """A step cannot be completed. The message says why."""


def report(message: str) -> None:
    """Write a line to standard error."""
    sys.stderr.write(f"{message}\n")


def require(*programs: str) -> None:
    """Raise ReleaseError unless all programs are on PATH."""
    if missing := [program for program in programs if not shutil.which(program)]:
        raise ReleaseError(f"install {', '.join(missing)} first")


def run(*command: str | Path, cwd: Path | None = None, env: Mapping[str, str] | None = None) -> str:
    """Run a command with additional environment variables, and return its output. Raise ReleaseError if it fails.

    The caller's time zone, umask and SAFE_* settings do not reach the command, because they would change the release.
    """
    words = [str(word) for word in command]
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("SAFE_")}
    environment = {**inherited, "TZ": "UTC", **(env or {})}
    result = subprocess.run(words, cwd=cwd, env=environment, umask=0o022, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise ReleaseError(f"`{shlex.join(words)}` exited with code {result.returncode}:\n{result.stderr.strip()}")
    return result.stdout


def install_locked(lock: Path, directory: Path) -> Path:
    """Install the packages of a lock file in a new virtual environment, and return the directory of its programs."""
    run(sys.executable, "-P", "-m", "venv", directory)
    run(directory / "bin/pip", "install", "--quiet", "--disable-pip-version-check", "--require-hashes", "-r", lock)
    return directory / "bin"
