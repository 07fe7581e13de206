"""Fixtures for clusters of real processes, and for running `safe dev` as a user would."""

from __future__ import annotations

import contextlib
import functools
import os
import shutil
import signal
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from statefulset.dev import claims, programs
from statefulset.dev.harness import DevCluster, Options

from ... import waiting

PATIENCE = 90.0


@pytest.fixture(scope="module")
def cluster() -> Iterator[DevCluster]:
    """Three nodes and one workload, isolated from other clusters. Dead processes are not restarted."""
    with DevCluster(Options(port=0, private=True, restart=False)) as made:
        yield made
    assert not made.folders.path.exists()


@pytest.fixture
def memory() -> Iterator[Path]:
    """A tmpfs directory that no other `safe dev` of this user looks in."""
    base = claims.find_memory(claims.candidates(os.environ))
    path = Path(tempfile.mkdtemp(prefix="raftsafe-test-", dir=base))
    yield path
    shutil.rmtree(path, ignore_errors=True)


class Dev:
    """A running `safe dev`, with its output and its processes."""

    def __init__(self, memory: Path, *arguments: str) -> None:
        self.memory = memory
        self.folders = memory / f"raftsafe-dev-{os.getuid()}"
        env = programs.clean(os.environ) | {claims.MEMORY_VARIABLE: str(memory)}
        command = [*programs.command("safe"), "dev", *arguments]
        self.process = subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.lines: list[str] = []
        self._changed = threading.Condition()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            with self._changed:
                self.lines.append(line.rstrip("\n"))
                self._changed.notify_all()

    @property
    def text(self) -> str:
        return "\n".join(self.lines)

    def wait_for(self, words: str) -> None:
        with self._changed:
            assert self._changed.wait_for(lambda: words in self.text, PATIENCE), self.text

    def ready(self) -> Dev:
        self.wait_for("Ctrl-C stops it")
        return self

    def ended(self) -> int:
        code = self.process.wait(PATIENCE)
        self._reader.join(PATIENCE)
        return code

    def signal(self, number: int) -> int:
        self.process.send_signal(number)
        return self.ended()

    def safe(self, *arguments: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        """Run `safe` with the variables that `safe dev` printed."""
        exported = dict(line.split()[1].split("=", 1) for line in self.lines if line.startswith("  export "))
        return subprocess.run(
            [*programs.command("safe"), *arguments],
            input=stdin,
            env=programs.clean(os.environ) | exported,
            capture_output=True,
            timeout=PATIENCE,
            check=False,
        )

    def data_folder(self) -> Path:
        return Path((self.folders / "data-folder").read_text("utf-8").strip())

    def children(self) -> dict[int, str]:
        """Return the command lines of its running child processes, by PID."""
        out = {}
        for entry in Path("/proc").iterdir():
            if entry.name.isdigit() and parent_of(int(entry.name)) == self.process.pid:
                with contextlib.suppress(OSError):
                    out[int(entry.name)] = (entry / "cmdline").read_bytes().replace(b"\0", b" ").decode()
        return out


def _stat(pid: int) -> list[str]:
    """The fields of proc(5) stat from the third on; empty for a process that is gone or a zombie."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text("utf-8", "replace").rpartition(")")[2].split()
    except OSError:
        return []
    return [] if fields[0] in "ZX" else fields


def parent_of(pid: int) -> int:
    fields = _stat(pid)
    return int(fields[1]) if fields else 0


@pytest.fixture(scope="session")
def born() -> Callable[[int], str]:
    """Return the start time of a process, or "" if it does not exist. With the PID, that identifies it uniquely."""

    def look(pid: int) -> str:
        fields = _stat(pid)
        return fields[19] if fields else ""

    return look


@pytest.fixture
def dev(memory: Path) -> Iterator[Callable[..., Dev]]:
    """Starts `safe dev` with the given arguments."""
    started: list[Dev] = []

    def start(*arguments: str) -> Dev:
        started.append(Dev(memory, *arguments))
        return started[-1]

    yield start
    for one in started:
        if one.process.poll() is None:
            one.signal(signal.SIGTERM)


poll = functools.partial(waiting.poll, seconds=PATIENCE)
