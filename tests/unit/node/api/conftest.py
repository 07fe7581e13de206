"""Fixtures that serve the admin API of rig.py."""

from collections.abc import AsyncIterator

import pytest

from raftsafe.node.api import admin_api, stall_detector

from .rig import Api, Node, Tls, serving


@pytest.fixture(autouse=True)
def never_stalled(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy host can pause this process for a second, which a node would mistake for a suspension."""
    monkeypatch.setattr(stall_detector, "STALL_SECONDS", 3600.0)


@pytest.fixture(scope="session")
def tls() -> Tls:
    return Tls()


@pytest.fixture
def node(store_level: int) -> Node:
    return Node(level=store_level)


@pytest.fixture
async def api(node: Node, tls: Tls, real_time: None) -> AsyncIterator[Api]:
    async with serving(node, tls) as api:
        yield api


@pytest.fixture
def make_api(tls: Tls, store_level: int, real_time: None):
    """serving(Node(...)) for tests that need a node of another kind."""
    return lambda level=store_level, **settings: serving(Node(level=level, **settings), tls)


@pytest.fixture
def older_writer(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the API write below LOWEST_WRITABLE as older releases did, to set up what the rules of such a level store."""
    monkeypatch.setattr(admin_api, "require_writable", lambda level: None)
