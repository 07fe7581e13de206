"""An in-memory API server in front of a real store of one node."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ....fakes.apiserver import ApiServer
from ....fakes.installation import installation


@pytest.fixture
def api(tmp_path: Path, tls: Any, make_server: Any) -> Iterator[ApiServer]:
    """With one node."""
    store = make_server()
    store.node.raft.voters = ("safe-0",)
    port = int(store.url.rpartition(":")[2])
    with installation(tmp_path, {"safe-0": port}, tls.ca.cert_pem.bytes().decode()) as running:
        running.tokens["good-token"] = "ops/admin"
        running.store = store
        yield running
