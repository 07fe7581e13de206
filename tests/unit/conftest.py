"""Fixtures that capture log lines, and the storage level of `node`, `api`, `server`, `log` and their `make_` factories."""

import json
import logging
from typing import Any

import pytest

from raftsafe.node.store.levels import NEWEST

from .store_fixtures import api, make_safe, make_server, memory, nowhere, safe, server, tls

__all__ = ["api", "make_safe", "make_server", "memory", "nowhere", "safe", "server", "tls"]


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "level(level): the test's stores start at this storage level, not the newest")


@pytest.fixture
def store_level(request: pytest.FixtureRequest) -> int:
    """The newest level, as in a new installation, unless the test is marked with `level(Level.NAME)`."""
    marker = request.node.get_closest_marker("level")
    return marker.args[0] if marker else NEWEST


class Lines(logging.Handler):
    """Captures all log output as text, including exceptions."""

    def __init__(self) -> None:
        super().__init__(logging.DEBUG)
        self.lines: list[str] = []
        self.setFormatter(logging.Formatter("%(name)s %(levelname)s %(message)s"))

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(f"{self.format(record)} {record.args!r}")


@pytest.fixture
def logged():
    """All log lines of the process from DEBUG on."""
    handler, root = Lines(), logging.getLogger()
    level = root.level
    root.addHandler(handler)
    root.setLevel(logging.DEBUG)
    yield handler
    root.removeHandler(handler)
    root.setLevel(level)


@pytest.fixture
def audited():
    """The audit lines, parsed."""
    lines: list[dict[str, Any]] = []

    class Handler(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            lines.append(json.loads(record.getMessage()))

    handler, log = Handler(), logging.getLogger("audit")
    level = log.level
    log.addHandler(handler)
    log.setLevel(logging.INFO)
    yield lines
    log.removeHandler(handler)
    log.setLevel(level)
