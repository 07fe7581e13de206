"""Runs `safe` as a process against a test's servers."""

import dataclasses
import os
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

from .forked import forking

IN_SHELL = shlex.join([sys.executable, "-m", "raftsafe.cli"])
"""The command for `safe`, quoted for a shell."""


@dataclasses.dataclass
class Result:
    code: int
    out: bytes
    err: bytes

    @property
    def text(self) -> str:
        return self.out.decode()

    @property
    def error(self) -> str:
        return self.err.decode()


class Safe:
    """`safe` as a process (forked.py), with an environment of its own."""

    def __init__(self, folder: Path, servers: list[str], tls: Any, token: str = "good-token") -> None:
        self.folder = folder
        self.alone = {"SAFE_DEV_MEMORY": str(folder)}
        """Without this, `safe` would find a `safe dev` that runs on this host, and write to it."""
        tls.ca.cert_pem.write_to_path(str(folder / "ca.pem"))
        (folder / "token").write_text(token + "\n")
        self.env = {
            "PATH": os.environ["PATH"],
            "SAFE_SERVER": ",".join(servers),
            "SAFE_CA_FILE": str(folder / "ca.pem"),
            "SAFE_TOKEN_FILE": str(folder / "token"),
            **self.alone,
        }

    def __call__(self, *args: str, stdin: bytes = b"", **env: str) -> Result:
        return Result(*forking().run(args, stdin, {**self.env, **env}))


def shell(safe: Safe, line: str) -> subprocess.CompletedProcess[bytes]:
    """Run a shell command line, in which `safe` runs this program."""
    return subprocess.run(
        ["/bin/sh", "-c", line.replace("safe", IN_SHELL)], env=safe.env, capture_output=True, timeout=60, check=False
    )


INSTALLED = str(Path(sys.executable).with_name("safe"))
"""The command as users start it, for tests that interrupt it. With `python -m`, a handled Ctrl-C still ends the process
by SIGINT if it arrived during an `exec`, such as that of a dataclass in an import."""
