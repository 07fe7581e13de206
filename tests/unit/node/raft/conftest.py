"""Fixtures for three real nodes, and for one manually driven core."""

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from .rig import Rig
from .trio import Trio


@pytest.fixture
async def trio(tmp_path: Path, real_time: None) -> AsyncIterator[Trio]:
    made = Trio(tmp_path)
    yield made
    for name in list(made.nodes):
        with contextlib.suppress(Exception):
            await made.nodes.pop(name).stop(0.2)


@pytest.fixture
def rig() -> Any:
    return Rig()
