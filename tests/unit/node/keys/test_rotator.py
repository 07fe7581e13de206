"""What `safe keys retire` is refused for. tests/cluster/test_keys.py rotates the keys of real nodes."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from node.crypto.identity import create_identity, load
from node.crypto.rings import PEER_CA
from node.errors import Rejected
from node.keys.rotator import LEVEL, KeyRotator


@pytest.mark.parametrize(("left_ms", "said"), [(200, "1 s"), (90_000, "90 s"), (90_001, "2 min")])
def test_the_time_that_an_old_key_is_kept_for_is_never_nothing(tmp_path: Path, left_ms: int, said: str) -> None:
    create_identity(tmp_path / "identity", "test")
    rings = load(tmp_path / "identity").begun(PEER_CA, 0).turned(PEER_CA, 0)
    clock = SimpleNamespace(wall_ms=lambda: 3_600_000 - left_ms)
    raft, store = SimpleNamespace(announcements=dict), SimpleNamespace(level=LEVEL)
    nobody: Any = None
    keys: Any = SimpleNamespace(rings=rings)
    others: Any = raft, store, SimpleNamespace(live=dict), clock
    rotator = KeyRotator(keys, nobody, *others, "safe-0", 3600.0)
    with pytest.raises(Rejected, match=f"the old key is kept for {said} more"):
        asyncio.run(rotator.retire(PEER_CA))
