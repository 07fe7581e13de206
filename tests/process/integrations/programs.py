"""Finds and runs other projects' programs, and the code blocks of the manual."""

import contextlib
import functools
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftsafe.dev.processes import bound

from ... import waiting

HOST = "127.0.0.1"
ROOT = Path(__file__).parents[3]
PATIENCE = float(os.environ.get("RAFTSAFE_PATIENCE", "120"))
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "raftsafe-lab"
PATH = os.pathsep.join(map(str, (Path(sys.executable).parent, *sorted(CACHE.glob("*/bin")), os.environ["PATH"])))


def missing(*names: str) -> list[str]:
    return [name for name in names if not shutil.which(name, path=PATH)]


def need(*names: str) -> None:
    if lacking := missing(*names):
        installer = "install-older-databases" if lacking[0].startswith(str(CACHE / "older")) else "install"
        pytest.skip(f"{', '.join(lacking)} not found: run tests/process/integrations/{installer}")


until = functools.partial(waiting.until, seconds=PATIENCE, pause=0.2)


@contextlib.contextmanager
def serving(folder: Path, command: list[str], ready: Callable[[], object]) -> Iterator[None]:
    """Runs a server in `folder`, which also gets its log."""
    log = folder / f"{Path(command[0]).name}.log"
    program = shutil.which(command[0], path=PATH)
    with log.open("wb") as out:
        process = subprocess.Popen(bound([program, *command[1:]]), cwd=folder, env={}, stdout=out, stderr=out)

    def started() -> object:
        assert process.poll() is None, log.read_text()[-3000:]
        return ready()

    try:
        until(started, lambda: log.read_text()[-3000:])
        yield
    finally:
        process.kill()
        process.wait()


def shell(script: str, folder: Path, *, check: bool = True, **env: object) -> subprocess.CompletedProcess[str]:
    """Runs a script that sees none of the user's configuration, nor a `safe dev` that may be running."""
    clean = {"PATH": PATH, "HOME": folder, "TMPDIR": folder, "SAFE_DEV_MEMORY": folder, **env}
    done = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", script],
        cwd=folder,
        env={name: str(value) for name, value in clean.items()},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        check=False,
    )
    assert not check or done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done


def blocks(page: str, heading: str) -> list[str]:
    """The code blocks of one section of the manual."""
    section = (ROOT / "docs" / page).read_text("utf-8").split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"^```\w+\n(.*?)^```", section, re.MULTILINE | re.DOTALL)
