"""Runs `safe-applier` as a process, and calls it as the sidecar does."""

import contextlib
import http.client
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from raftsafe.dev.processes import bound

from ... import waiting
from ...fakes.reserved_port import reserved_port
from .programs import HOST, PATIENCE

OWN_PASSWORD = "the applier's own"
Login = tuple[str, str]


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


class Applier:
    def __init__(self, secrets: Path, port: int, log: Path) -> None:
        self.secrets, self.port, self._log = secrets, port, log
        self.verify = f"http POST http://{HOST}:{port}/ timeout=20"
        """The setting for a sidecar."""
        self.said = ""
        """What the last call has logged."""
        self.recheck: str | None = None

    @property
    def log(self) -> str:
        return self._log.read_text("utf-8")

    def call(self) -> int:
        before = self.log
        with contextlib.closing(http.client.HTTPConnection(HOST, self.port, timeout=PATIENCE)) as connection:
            connection.request("POST", "/")
            response = connection.getresponse()
        self.said, self.recheck = self.log.removeprefix(before), response.getheader("Raftsafe-Recheck")
        return response.status

    def write(self, *logins: Login, keys: tuple[str, str] = ("user", "password"), **fixed: str) -> None:
        """Write the previous, the current and the next login, or one for all three. An empty key is left out."""
        version = Path(tempfile.mkdtemp(dir=self.secrets))
        for suffix, login in zip((".previous", "", ".next"), logins * (3 // len(logins)), strict=True):
            fixed |= {key + suffix: value for key, value in zip(keys, login, strict=True) if key}
        for name, value in fixed.items():
            (version / name).write_text(value, "utf-8")
        (self.secrets / "db").unlink(missing_ok=True)
        (self.secrets / "db").symlink_to(version)

    def passes(self) -> None:
        assert self.call() == 204, self.said

    def refuses(self, words: str, status: int = 503) -> None:
        assert (self.call(), words in self.said) == (status, True), self.said


@contextlib.contextmanager
def running(secrets: Path, *, program: tuple[str, ...] = ("-m", "raftsafe.applier"), **env: object):
    """Yield an Applier for the files in `secrets`, which need not exist yet."""
    port = reserved_port()
    with tempfile.TemporaryDirectory() as home:
        log = Path(home) / "log"
        env = {"HOME": home, "SECRETS_DIR": secrets, "LISTEN_PORT": port, **env}
        with log.open("wb") as out:
            variables = {name: str(value) for name, value in env.items()}
            process = subprocess.Popen(bound([sys.executable, *program]), env=variables, stdout=out, stderr=out)
        try:
            waiting.until(lambda: process.poll() is not None or listens(port), log.read_text, seconds=PATIENCE)
            assert process.poll() is None, log.read_text()
            yield Applier(secrets, port, log)
        finally:
            process.terminate()
            process.wait(PATIENCE)


@contextlib.contextmanager
def without_sidecar(own_password: str = OWN_PASSWORD, **env: object) -> Iterator[Applier]:
    """Yield an Applier whose files the test writes."""
    with tempfile.TemporaryDirectory() as secrets, running(Path(secrets), **env) as applier:
        (applier.secrets / "applier").write_text(own_password)
        yield applier
