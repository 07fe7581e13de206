"""A store below the lowest writable level serves reads, and refuses every change until it has risen."""

import json
from typing import Any

import pytest

from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.node.store.levels import NEWEST

from .backups import encoded, filled, transfer

NAME = "shop/n0"
PATH = f"/v1/secrets/{NAME}"
BATCH = {"secrets": [{"name": NAME, **encoded(b"new")}]}
CHANGES = [
    ("PUT", PATH, encoded(b"new")),
    ("PATCH", PATH, encoded(b"new")),
    ("DELETE", PATH, None),
    ("POST", f"{PATH}/purge", None),
    ("POST", f"{PATH}/grants", {"add": ["shop/web"]}),
    ("POST", "/v1/apply", BATCH),
    ("POST", "/v1/apply?dry_run=true", BATCH),
]


@pytest.fixture
async def backup(api: Any) -> bytes:
    """Fill the store, put it just below the lowest writable level, and return a backup of it."""
    data = await filled(api)
    api.node.store._state.level = LOWEST_WRITABLE - 1
    api.node.raft.proposed.clear()
    return data


@pytest.mark.parametrize("change", CHANGES, ids=lambda change: f"{change[0]} {change[1]}")
async def test_change_is_refused_until_the_level_has_risen(api: Any, backup: bytes, change: Any) -> None:
    refused = await api.call(*change)
    assert (refused.status, refused.json["subcode"], api.node.raft.proposed) == (503, "level_too_low", [])
    assert refused.json["hint"].startswith("safe-1 is not connected; finish the upgrade of all store nodes")
    api.node.store._state.level = LOWEST_WRITABLE
    assert (await api.call(*change)).status == 200


@pytest.mark.parametrize("query", ["", "?dry_run=true"])
async def test_restore_is_refused(api: Any, backup: bytes, query: str) -> None:
    status, answer = await transfer(api, "POST", f"/v1/backup/restore{query}", backup)
    assert (status, json.loads(answer)["subcode"], api.node.raft.proposed) == (503, "level_too_low", [])


async def test_reads_and_backups_continue(api: Any, backup: bytes) -> None:
    for path in (PATH, f"{PATH}/history", "/v1/secrets", "/v1/backup"):
        assert (await transfer(api, "GET", path))[0] == 200, path
    for path in ("/v1/backup/verify", "/v1/backup/restore?verify_only=true"):
        assert (await transfer(api, "POST", path, backup))[0] == 200, path
    assert api.node.raft.proposed == []


async def test_node_that_is_only_behind_does_not_blame_the_level(api: Any, backup: bytes) -> None:
    async def catch_up(index: int, timeout: float) -> bool:
        api.node.store._state.level = NEWEST
        return True

    api.node.raft.quorum = False
    assert (await api.put(NAME)).code == "no_quorum"
    api.node.raft.quorum = True
    api.node.raft.wait_applied = catch_up
    assert (await api.put(NAME)).status == 200
