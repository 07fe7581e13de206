"""Logger names stay the same when a module is renamed, because users search and alert on them."""

import importlib

import pytest


@pytest.mark.parametrize(
    ("module", "name"),
    [
        ("raftsafe.node.api.middleware", "node.admin"),
        ("raftsafe.node.delivery.greeter", "node.delivery.server"),
        ("raftsafe.node.delivery.heartbeat", "node.delivery.heartbeat"),
        ("raftsafe.node.delivery.hub_runner", "node.delivery.server"),
        ("raftsafe.node.delivery.server", "node.delivery.server"),
        ("raftsafe.node.base.listener.acceptor", "node.door.acceptor"),
    ],
)
def test_a_log_line_keeps_its_name(module, name):
    assert importlib.import_module(module).log.name == name
