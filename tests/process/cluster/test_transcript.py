"""Runs the commands of docs/tutorial.md verbatim against the README's `safe dev`, and checks their output.

In each block after the marker, a line that begins with `$ ` runs in bash. The lines that follow it must match its
combined standard output and error, apart from ports, times and pod numbers. `...` stands for any lines but warnings.
"""

import os
import re
import shlex
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

from raftsafe.dev import programs

from .dev_process import Dev
from .pages import steps
from .patience import PATIENCE, poll

ROOT = Path(__file__).parents[3]
VARYING = re.compile(r"(?<=\bweb-)\d|(?<=127\.0\.0\.1:)\d+|[\d-]{10}T[\d:]{8}Z")
PODS = {"web-1", "web-2", "web-3"}


def matches(shown: str, expected: list[str]) -> bool:
    lines = (
        r"(?:(?!warning).*\n)*" if line == "..." else re.escape(VARYING.sub("N", line) + "\n") for line in expected
    )
    return re.fullmatch("".join(lines), VARYING.sub("N", shown)) is not None


class Terminal:
    """The other terminal, into which the user has pasted the `export` line."""

    def __init__(self, running: Dev, folder: Path) -> None:
        (self._export,) = (line for line in running.lines if line.startswith("  export "))
        self._folder = folder
        (folder / "safe").write_text(f'#!/bin/sh\nexec {shlex.join(programs.command("safe"))} "$@"\n')
        (folder / "safe").chmod(0o755)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        env = programs.clean(os.environ) | {"PATH": f"{os.environ['PATH']}:{self._folder}"}
        return subprocess.run(
            ["bash", "-c", f"{self._export}\n{command}"], env=env, cwd=self._folder, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=PATIENCE, check=False,
        )  # fmt: skip

    def type(self, command: str, expected: list[str]) -> subprocess.CompletedProcess[str]:
        """Run a command, and check its output. One that looks at a pod's files is repeated until they have changed."""
        looks = "$DEMO/mounts" in command or "$DEMO/logs" in command
        if looks:
            done = poll(lambda: self.run(command), accept=lambda done: matches(done.stdout, expected), seconds=20.0)
        else:
            done = self.run(command)
        print(f"$ {command}\n{done.stdout}", end="")
        assert matches(done.stdout, expected), f"after `{command}`"
        return done


def test_an_ellipsis_hides_no_warning() -> None:
    assert matches("web-1 got it\nnote\nend\n", ["web-3 got it", "...", "end"])
    assert not matches("web-1 got it\nwarning: no\nend\n", ["web-3 got it", "...", "end"])


def test_the_first_ten_minutes(dev: Callable[..., Dev], tmp_path: Path) -> None:
    (options,) = re.findall(r"^python3 .* && \.venv/bin/safe dev(.*)$", (ROOT / "README.md").read_text("utf-8"), re.M)
    running = dev(*options.split(), "--port", "0").ready()
    found = steps((ROOT / "docs" / "tutorial.md").read_text("utf-8"))
    suggested = [line.strip() for line in running.lines if line.startswith("  ") and "export" not in line]
    assert suggested == [command for command, _ in found[:3]]
    keys = [(running.folders / file).read_text() for file in ("mounts/web-1/payments", "new.key")]

    terminal = Terminal(running, tmp_path)
    results = [terminal.type(command, expected) for command, expected in found]

    undo = results[0]
    assert undo.returncode == 1
    assert all(done.returncode == 0 for done in results if done is not undo and "explain" not in done.args[-1])
    log = (running.folders / "logs" / "web.log").read_text()
    assert re.findall(r"(\S+) read .* REFUSED", log) == re.findall(r"was undone: demo/(web-\d)", undo.stdout)[:1]
    assert set(re.findall(r"(\S+) read a key \(32 bytes\): accepted", log)) == PODS
    printed = "".join([running.text, log, *(done.stdout for done in results)])
    assert not any(key[:10] in printed for key in keys)

    unused = poll(lambda: terminal.run("safe list --unused -o name 2> /dev/null").stdout, seconds=20.0)
    assert unused == "demo/db\n"

    # The last paragraph.
    os.kill(next(pid for pid, line in running.children().items() if "safe-node" in line), signal.SIGKILL)
    terminal.type("safe grant demo/db demo/web", ["demo/db is granted to demo/web"])
    terminal.type('ls "$DEMO/mounts/web-1"', ["db", "payments"])
    assert running.signal(signal.SIGINT) == 0, running.text
    assert list(running.memory.iterdir()) == []
