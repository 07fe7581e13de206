"""Runs `safe dev` as a user would."""

import contextlib
import os
import shlex
import subprocess
import threading
from pathlib import Path

from raftsafe.dev import claims, programs

from .patience import PATIENCE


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
        words = (word for line in self.lines if line.startswith("  export ") for word in shlex.split(line)[1:])
        exported = dict(word.split("=", 1) for word in words if not word.startswith("PATH="))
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


def process_stat(pid: int) -> list[str]:
    """The fields of proc(5) stat from the third on; empty for a process that is gone or a zombie."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text("utf-8", "replace").rpartition(")")[2].split()
    except OSError:
        return []
    return [] if fields[0] in "ZX" else fields


def parent_of(pid: int) -> int:
    fields = process_stat(pid)
    return int(fields[1]) if fields else 0
