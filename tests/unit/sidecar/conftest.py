"""Fixtures that run real sidecar processes against fake store nodes."""

import asyncio
import contextlib
import functools
import json
import os
import shutil
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path

import pytest
import trustme

from ... import waiting
from .fake_node import FakeNode, make_token


class Rig:
    """A pod: its mount in memory, its token, its CA file, and the processes started in it."""

    def __init__(self, folder: Path, authority: trustme.CA) -> None:
        self.folder = folder
        self.mount = folder / "mount"
        self.token_file = folder / "token"
        self.ca_file = folder / "ca.pem"
        self.authority = authority
        self.mount.mkdir()
        self.token_file.write_text(make_token())
        authority.cert_pem.write_to_path(str(self.ca_file))
        self.processes: list[asyncio.subprocess.Process] = []
        self.nodes: list[FakeNode] = []

    async def node(self, name: str) -> FakeNode:
        node = FakeNode(name, self.authority)
        await node.start()
        self.nodes.append(node)
        return node

    def environment(self, **changes: str) -> dict[str, str]:
        base = {
            "SAFE_NODES": ",".join(f"127.0.0.1:{node.port}" for node in self.nodes) or "127.0.0.1:1",
            "SAFE_CA_FILE": str(self.ca_file),
            "SAFE_TOKEN_FILE": str(self.token_file),
            "SAFE_TARGET": str(self.mount),
            "SAFE_POD": "web-0",
        }
        return {**base, **changes}

    async def start(self, *arguments: str, **changes: str) -> asyncio.subprocess.Process:
        process = await asyncio.create_subprocess_exec(
            str(Path(sys.executable).parent / "safe-sidecar"),
            *arguments,
            env=self.environment(**changes),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        self.processes.append(process)
        return process

    async def close(self) -> None:
        for process in self.processes:
            if process.returncode is None:
                process.kill()
                await process.wait()
        for node in self.nodes:
            await node.kill()

    def status(self) -> dict[str, object]:
        try:
            return dict(json.loads((self.mount / "..status.json").read_text()))
        except FileNotFoundError:
            return {}

    def holds(self, value: bytes) -> bool:
        """Return whether any file in the volume contains the value. Files that vanish during the search are skipped."""

        def unless_gone(error: OSError) -> None:
            if not isinstance(error, FileNotFoundError):
                raise error

        for folder, _, names in os.walk(self.mount, onerror=unless_gone):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    if value in (Path(folder) / name).read_bytes():
                        return True
        return False


eventually = functools.partial(waiting.eventually, seconds=30)


@pytest.fixture(scope="session")
def authority() -> trustme.CA:
    return trustme.CA(key_type=trustme.KeyType.ECDSA)


@pytest.fixture
def memory() -> Iterator[Path]:
    """A folder on tmpfs."""
    folder = Path(tempfile.mkdtemp(prefix="raftsafe-test-", dir="/dev/shm"))
    yield folder
    for path, folders, _ in os.walk(folder):
        for name in folders:
            with contextlib.suppress(OSError):
                (Path(path) / name).chmod(0o755)
    shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture
async def make_rig(memory: Path, authority: trustme.CA) -> AsyncIterator[Callable[[], Rig]]:
    """For tests of several pods; each has a folder of its own."""
    made: list[Rig] = []

    def make() -> Rig:
        folder = memory / f"pod-{len(made)}"
        folder.mkdir()
        made.append(Rig(folder, authority))
        return made[-1]

    yield make
    for rig in made:
        await rig.close()


@pytest.fixture
async def rig(memory: Path, authority: trustme.CA, real_time: None) -> AsyncIterator[Rig]:
    made = Rig(memory, authority)
    yield made
    await made.close()


@pytest.fixture
def wait_until(real_time: None) -> Callable[..., Awaitable[None]]:
    return eventually


@pytest.fixture
def token() -> Callable[..., str]:
    return make_token
