"""A campaign sets Raft's limits for its whole process, which later tests share."""

import pytest

from raftsafe.node.raft import replication, snapshot_transfer


@pytest.fixture(autouse=True)
def restored_limits(monkeypatch):
    limits = {replication: ("BATCH_ENTRIES", "WINDOW_ENTRIES"), snapshot_transfer: ("PIECE_BYTES", "WINDOW_BYTES")}
    for module, names in limits.items():
        for name in names:
            monkeypatch.setattr(module, name, getattr(module, name))
