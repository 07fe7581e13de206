"""Fixtures for the programs around the store: an in-memory API server as a store pod sees it, and a store on HTTPS for running `safe` as a
process.
"""

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ..fakes.admin_api import Server
from ..fakes.node_rights import Api
from ..fakes.reserved_port import reserved_port
from ..fakes.safe_command import Safe
from .node.api.rig import Tls


@pytest.fixture
def api(tmp_path: Path, real_time: None) -> Iterator[Api]:
    running = Api(tmp_path)
    yield running
    running.stop()


@pytest.fixture
def memory() -> Iterator[Path]:
    """A folder on a real tmpfs."""
    with tempfile.TemporaryDirectory(dir="/dev/shm", prefix="raftsafe-test-") as path:
        yield Path(path)


@pytest.fixture(scope="session")
def tls() -> Any:
    return Tls()


@pytest.fixture
def server(tls: Any, store_level: int, real_time: None) -> Iterator[Server]:
    server = Server(tls, level=store_level).start()
    yield server
    server.stop()


@pytest.fixture
def make_server(tls: Any, store_level: int, real_time: None) -> Iterator[Any]:
    """Starts another server; all are stopped at the end."""
    with contextlib.ExitStack() as stack:

        def make(level: int = store_level, **settings: Any) -> Server:
            server = Server(tls, level=level, **settings).start()
            stack.callback(server.stop)
            return server

        yield make


@pytest.fixture
def make_safe(tmp_path: Path, tls: Any, real_time: None) -> Any:
    """`safe` for a list of URLs."""
    return lambda *servers, **more: Safe(tmp_path, list(servers), tls, **more)


@pytest.fixture
def safe(server: Server, make_safe: Any) -> Any:
    return make_safe(server.url)


@pytest.fixture
def nowhere() -> str:
    """A URL on which nothing listens."""
    return f"https://127.0.0.1:{reserved_port()}"
