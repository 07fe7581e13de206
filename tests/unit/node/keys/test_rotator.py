"""When `safe keys retire` is rejected, and what is audited. tests/process/cluster/test_keys.py uses real nodes."""

import asyncio
import json
import logging
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftsafe.model.errors import Rejected, Retry
from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.crypto.identity import create_identity, load
from raftsafe.node.crypto.keyring import Keyring
from raftsafe.node.crypto.rings import PEER_CA
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.keys.rotator import KeyRotator
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.levels import NEWEST, RELEASES
from raftsafe.node.store.store import Store
from raftsafe.node.writes.committer import Committer


def rotated(folder: Path, clock: Any) -> KeyRotator:
    """Of a store whose peer CA came into use at the time 0."""
    create_identity(folder / "identity", "test")
    rings = load(folder / "identity").with_next_key(PEER_CA, 0).with_next_key_current(PEER_CA, 0)
    raft, store = SimpleNamespace(announcements=dict), SimpleNamespace(level=NEWEST)
    keeper: Any = SimpleNamespace(load_newer=lambda: asyncio.sleep(0))
    keys: Any = SimpleNamespace(rings=rings)
    others: Any = raft, store, None, SimpleNamespace(live=dict), clock
    return KeyRotator(keys, keeper, *others, "safe-0", 3600.0)


@pytest.mark.parametrize(("left_ms", "said"), [(200, "1 s"), (90_000, "90 s"), (90_001, "2 min")])
def test_remaining_retention_time_is_rounded_up(tmp_path: Path, left_ms: int, said: str) -> None:
    rotator = rotated(tmp_path, SimpleNamespace(wall_ms=lambda: 3_600_000 - left_ms, now=lambda: 0.0))
    with pytest.raises(Rejected, match=f"the old key is kept for another {said}"):
        asyncio.run(rotator.retire(PEER_CA, 1.0))


def test_key_date_from_a_fast_clock_does_not_extend_retention(tmp_path: Path) -> None:
    clock = SimpleNamespace(wall_ms=lambda: -365 * 86_400_000, now=lambda: 0.0)
    rotator = rotated(tmp_path, clock)
    with pytest.raises(Rejected, match="kept for another 60 min"):
        asyncio.run(rotator.retire(PEER_CA, 1.0))
    clock.now = lambda: 3599.0
    with pytest.raises(Rejected, match="kept for another 1 s"):
        asyncio.run(rotator.retire(PEER_CA, 1.0))


async def test_reencryption_whose_last_answer_is_lost_is_audited_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, logger="audit")
    clock, store, keyring = SystemClock(), Store(), Keyring(RootKey(bytes(32)), "test")

    def apply(kind: Any, **fields: Any) -> None:
        store.apply(store.index + 1, encode(kind(**commands.node_origin(clock, "safe-0"), **fields), store.level))
        keyring.absorb(store.keys)

    async def apply_without_answer(command: bytes, timeout: float) -> bytes:
        store.apply(store.index + 1, command)
        raise Retry("the leader has changed").unsure()

    apply(commands.RaiseLevel, level=NEWEST, release=RELEASES[NEWEST])
    apply(commands.AddKey, generation=1, wrapped=keyring.new_key(1))
    _, sealed = keyring.seal_value("shop/db", b"id", {"value": b"v"})
    apply(commands.Put, name="shop/db", fields=(("value", 1),), generation=1, write_id=b"id", sealed=sealed)
    apply(commands.AddKey, generation=2, wrapped=keyring.new_key(2))
    raft: Any = SimpleNamespace(leading=True, propose=apply_without_answer)
    committer = Committer(raft, store, NodeAudit("safe-0", clock))
    rotator = KeyRotator(None, None, raft, store, committer, keyring, clock, "safe-0", 3600.0)

    await rotator._reseal()
    await rotator._count_remaining()
    await rotator._count_remaining()
    lines = [json.loads(record.message) for record in caplog.records if record.name == "audit"]
    assert [(line["event"], line["key_id"], line["old_key_ids"]) for line in lines] == [("keys.resealed", "2", ["1"])]


async def test_keys_do_not_change_below_the_lowest_writable_level(tmp_path: Path) -> None:
    rotator = rotated(tmp_path, SimpleNamespace(wall_ms=lambda: 7_200_000, now=lambda: 0.0))
    rotator._store.level = LOWEST_WRITABLE - 1
    with pytest.raises(Retry, match="accepts no changes"):
        await rotator.begin(PEER_CA)
    with pytest.raises(Retry, match="accepts no changes"):
        await rotator.retire(PEER_CA, 1.0)
