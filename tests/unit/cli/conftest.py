"""Isolates each test from any store that runs on this host, and from the working directory."""

import tempfile
from collections.abc import Iterator

import pytest

from raftsafe.client.discovery import MEMORY_VARIABLE


@pytest.fixture(autouse=True)
def nobody_there(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with tempfile.TemporaryDirectory(dir="/dev/shm", prefix="raftsafe-test-") as home:
        monkeypatch.setenv("HOME", home)
        monkeypatch.setenv(MEMORY_VARIABLE, home)
        monkeypatch.delenv("KUBECONFIG", raising=False)
        monkeypatch.chdir(home)
        yield
        monkeypatch.undo()
