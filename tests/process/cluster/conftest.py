"""Fixtures for clusters of real processes, and for running `safe dev` as a user would."""

import os
import shutil
import signal
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftsafe.dev import claims
from raftsafe.dev.harness import DevCluster, Options

from .dev_process import Dev, process_stat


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


@pytest.fixture(scope="session")
def born() -> Callable[[int], str]:
    """Return the start time of a process, or "" if it does not exist. With the PID, that identifies it uniquely."""

    def look(pid: int) -> str:
        fields = process_stat(pid)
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
