"""A real Vault in memory with its transit engine, and plugins for it."""

import contextlib
import os
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from raftsafe.dev.processes import bound

from ...fakes.reserved_port import reserved_port
from .. import host
from . import plugin

PROGRAM = shutil.which("vault", path=f"{host.CACHE}/vault/bin:{host.PATH}")
MISSING = "Vault is not installed: run tests/lab/kms/install"
KEY = "raftsafe"
OFFLINE = {"SNOWFLAKE_DISABLE_PLATFORM_DETECTION": "true"}
"""Every `vault` process needs this: otherwise its Snowflake driver queries cloud metadata services at startup."""


@contextlib.contextmanager
def process(*argv: str | Path, log: Path, **env: str) -> Iterator[subprocess.Popen[bytes]]:
    with log.open("ab") as out:
        started = subprocess.Popen(bound(map(str, argv)), env=os.environ | env, stdout=out, stderr=out, cwd=log.parent)
    try:
        yield started
    finally:
        started.kill()
        started.wait()


class Vault:
    """`env`: what a plugin needs to reach it."""

    def __init__(self, address: str) -> None:
        self.env = {"VAULT_ADDR": f"http://{address}", "VAULT_TOKEN": secrets.token_hex(16)}

    def ask(self, method: str, path: str, **body):
        return plugin.ask(self.env["VAULT_ADDR"], self.env["VAULT_TOKEN"], method, path, **body)

    def prepare(self) -> None:
        def create_engine_and_key() -> bool:
            self.ask("POST", "sys/mounts/transit", type="transit")
            self.create()
            return True

        host.until(
            create_engine_and_key, "Vault has a transit key", seconds=120, pause=0.1, ignore=OSError, error=OSError
        )

    def create(self, key: str = KEY) -> None:
        self.ask("POST", f"transit/keys/{key}")

    def rotate(self) -> str:
        """The plugin's new key ID."""
        return f"{KEY}/v{self.ask('POST', f'transit/keys/{KEY}/rotate')['latest_version']}"

    def disable_old_versions(self) -> None:
        newest = self.ask("GET", f"transit/keys/{KEY}")["latest_version"]
        self.ask("POST", f"transit/keys/{KEY}/config", min_decryption_version=newest)

    def destroy(self) -> None:
        self.ask("POST", f"transit/keys/{KEY}/config", deletion_allowed=True)
        self.ask("DELETE", f"transit/keys/{KEY}")

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        """It accepts connections, and answers none."""
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def plugin(self, path: Path, key: str = KEY) -> Iterator[subprocess.Popen[bytes]]:
        """Until it listens on the socket `path`."""
        path.unlink(missing_ok=True)
        with process(sys.executable, plugin.__file__, path, key, log=path.with_suffix(".log"), **self.env) as started:
            host.until(path.exists, "the plugin listens", seconds=60, pause=0.02)
            yield started


@contextlib.contextmanager
def running(folder: Path, namespace: str = "", address: str = "127.0.0.1") -> Iterator[Vault]:
    """On loopback, or on all addresses of a network `namespace`, of which `address` is reachable from here."""
    port, entering = (8200, [shutil.which("nsenter"), f"--net={namespace}"]) if namespace else (reserved_port(), [])
    vault = Vault(f"{address}:{port}")
    options = ("-dev", "-dev-no-store-token", f"-dev-listen-address={'0.0.0.0' if namespace else address}:{port}")
    env = {"VAULT_DEV_ROOT_TOKEN_ID": vault.env["VAULT_TOKEN"], "HOME": str(folder), **OFFLINE}
    with process(*entering, PROGRAM, "server", *options, log=folder / "vault.log", **env) as vault.process:
        vault.prepare()
        yield vault
