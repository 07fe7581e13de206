"""A node that does only part of the work of a PUT, to show where the row `put` spends its time.

Each part adds to the previous one: `raft` replicates the raw body, `sealed` parses the JSON, encrypts the value and
proposes a command, and `store` applies it on three nodes. None has tokens, permissions, limits, deadlines, idempotency,
auditing or sidecars.
"""

import asyncio
import base64
import gc
import json
import os
import sys
from pathlib import Path
from typing import Any

import msgpack
import uvloop
from aiohttp import web

from raftsafe.node.base.clock import SystemClock
from raftsafe.node.crypto.primitives import KEY_BYTES, NONCE_BYTES, Aead
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.commands import RID_SIZE
from raftsafe.node.store.store import Store

from . import control, floor, ours

ACTOR = "nobody"


class Door:
    """Each of its methods is the handler of one part."""

    def __init__(self, node: RaftNode) -> None:
        self._node, self._clock = node, SystemClock()
        self._key = Aead(os.urandom(KEY_BYTES))

    async def raft(self, request: web.Request) -> web.Response:
        return await self._counted(await request.read())

    async def sealed(self, request: web.Request) -> web.Response:
        return await self._counted(await self._command(request))

    async def store(self, request: web.Request) -> web.Response:
        """Answers as the admin API does."""
        answer = msgpack.unpackb(await self._node.propose(await self._command(request), ours.TIMEOUT))
        return web.Response(body=json.dumps(answer).encode(), content_type="application/json")

    async def _counted(self, data: bytes) -> web.Response:
        await self._node.propose(self._clock.token(ours.RID) + data, ours.TIMEOUT)
        return web.Response(body=floor.ANSWER, content_type="application/json")

    async def _command(self, request: web.Request) -> bytes:
        name = f"{request.match_info['namespace']}/{request.match_info['name']}"
        body = json.loads(await request.read())
        fields = {field: base64.b64decode(text) for field, text in body["fields"].items()}
        nonce = self._clock.token(NONCE_BYTES)
        command = commands.Put(
            rid=self._clock.token(RID_SIZE),
            t=self._clock.wall_ms(),
            actor=ACTOR,
            name=name,
            fields=tuple((field, len(value)) for field, value in fields.items()),
            generation=1,
            write_id=nonce,
            sealed=nonce + self._key.seal(nonce, msgpack.packb(fields), name.encode()),
            grants=tuple(body["grants"]),
        )
        return encode(command)


async def main() -> None:
    options: dict[str, Any] = json.loads(sys.argv[1])
    part = options["part"]
    node = ours.make(options, Store() if part == "store" else ours.Machine())
    await node.start()
    runner = await floor.serve(getattr(Door(node), part), Path(options["identity"]), options["port"])
    gc.collect()
    gc.freeze()  # as raftsafe.node.app does

    async def handle(asked: dict[str, Any]) -> dict[str, Any]:
        await asyncio.sleep(0)
        return {"leader": asked["do"] == "state" and node.leading and node.status().ready}

    await control.serve(handle)
    await runner.cleanup()
    await node.stop()


if __name__ == "__main__":
    uvloop.run(main())
