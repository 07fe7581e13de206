"""Selects the storage level of the fixtures `node`, `api`, `server` and `log`, and of their `make_` factories."""

from __future__ import annotations

import pytest

from node.store.levels import NEWEST


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "level(level): the test's stores start at this storage level, not the newest")


@pytest.fixture
def store_level(request: pytest.FixtureRequest) -> int:
    """The newest level, as in a new installation, unless the test is marked with `level(Level.NAME)`."""
    marker = request.node.get_closest_marker("level")
    return marker.args[0] if marker else NEWEST
