"""Saves and restores backups over HTTP."""

import base64
import json
from typing import Any
from urllib.parse import urlencode

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from msgspec.structs import replace

from raftsafe.node.backup.header import RECOVERY_KEY

PRIVATE = X25519PrivateKey.from_private_bytes(bytes(range(32)))


def encoded(value: bytes) -> dict[str, Any]:
    return {"fields": {"value": base64.b64encode(value).decode()}}


async def transfer(api: Any, method: str, path: str, data: bytes | None = None) -> tuple[int, bytes]:
    headers = {"Authorization": "Bearer good-token", "Content-Type": "application/vnd.raftsafe.backup"}
    async with api.session.request(method, f"https://localhost:{api.port}{path}", data=data, headers=headers) as answer:
        return answer.status, await answer.read()


async def filled(api: Any) -> bytes:
    """A backup of a few secrets."""
    public = base64.b64encode(PRIVATE.public_key().public_bytes_raw())
    await api.call("PUT", f"/v1/secrets/{RECOVERY_KEY}", encoded(public))
    for number in range(20):
        await api.call("PUT", f"/v1/secrets/shop/n{number}", encoded(b"canary %d" % number * 9000))
    status, data = await transfer(api, "GET", "/v1/backup")
    assert status == 200
    return data


async def noted(api: Any, data: bytes) -> bool:
    status, answer = await transfer(api, "POST", "/v1/backup/verify", data)
    assert status == 200
    return bool(json.loads(answer)["noted"])


async def restored(api: Any, data: bytes, **query: str) -> dict[str, Any]:
    status, answer = await transfer(api, "POST", f"/v1/backup/restore?{urlencode(query)}", data)
    assert status == 200, answer
    api.node.keyring.absorb(api.node.store.keys)  # as a node does with each change
    found = json.loads(answer)
    assert isinstance(found, dict)
    return found


@pytest.fixture
async def other(make_api):
    async with make_api() as other:
        yield other


def stored(api, name, **changes):
    """What no command of this release can write."""
    api.node.store._state.put(replace(api.node.store.get(name), **changes))
