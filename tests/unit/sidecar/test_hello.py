"""What a sidecar's HELLO says about canaries at startup."""

import pytest

from raftsafe.sidecar.files.inventory import SavedState
from raftsafe.sidecar.session import Session
from raftsafe.sidecar.settings import environment

from .session_steps import ROUTE

REQUIRED = {"SAFE_TARGET": "/secrets", "SAFE_NODES": "safe:7443", "SAFE_CA_FILE": "/ca", "SAFE_TOKEN_FILE": "/token"}


@pytest.mark.parametrize(
    ("mode", "settings", "expected"),
    [
        ("run", {"SAFE_NOTIFY": "restart"}, True),
        ("init", {"SAFE_NOTIFY": "restart", "SAFE_SIDECAR_FOLLOWS": "true"}, True),
        ("init", {"SAFE_NOTIFY": "restart"}, False),
        ("run", {"SAFE_ENV": "db"}, False),
    ],
)
def test_only_a_pod_that_would_be_replaced_tries_a_version_at_startup(mode, settings, expected):
    session = Session(environment.load(REQUIRED | settings, mode), "instance", SavedState())
    session.start(0.0, 0.0)
    send, *_ = session.on_connected(0.0, ROUTE, "token", None)
    assert send.message.tries_at_startup is expected
