"""Logger names stay the same when a module is renamed, because users search and alert on them."""

from __future__ import annotations

import importlib

import pytest


@pytest.mark.parametrize(
    ("module", "name"),
    [
        ("node.api.middleware", "node.admin"),
        ("node.delivery.greeter", "node.delivery.server"),
        ("node.delivery.heartbeat", "node.delivery.heartbeat"),
        ("node.delivery.hub_runner", "node.delivery.server"),
        ("node.delivery.server", "node.delivery.server"),
        ("node.listener.acceptor", "node.door.acceptor"),
    ],
)
def test_a_log_line_keeps_its_name(module, name):
    assert importlib.import_module(module).log.name == name
