"""Starts a canary and admits its pods through the admin API."""

from typing import Any

from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode

PATH = "/v1/secrets/payments/db"


async def admit(api: Any, wave: int, **more: Any) -> None:
    raft, index = api.node.raft, api.node.store.get("payments/db").index
    origin = {"rid": index.to_bytes(16, "big"), "t": 7, "actor": "node safe-0"}
    level = api.node.store.level
    await raft.propose(encode(commands.Admit(**origin, name="payments/db", index=index, wave=wave, **more), level), 1.0)


async def canary(api: Any) -> Any:
    return (await api.call("GET", PATH)).json["canary"]
