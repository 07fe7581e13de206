"""An HTTPS server with the admin API's library and an empty handler: the lower bound for the row `put`."""

import asyncio
import gc
import json
import sys
from pathlib import Path
from typing import Any

import uvloop
from aiohttp import web
from aiohttp.typedefs import Handler

from raftsafe.node.crypto import certs

from . import control

ANSWER = b'{"name": "bench/floor", "version": 1, "index": 1}'


async def put(request: web.Request) -> web.Response:
    await request.read()
    return web.Response(body=ANSWER, content_type="application/json")


async def serve(handler: Handler, identity: Path, port: int) -> web.AppRunner:
    """PUTs over HTTPS to one handler, with a certificate as a node has it."""
    authority = certs.Authority.load(identity, "server")
    app = web.Application()
    app.router.add_route("PUT", "/v1/secrets/{namespace}/{name}", handler)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    context = certs.server_context(authority.issue(("localhost", "127.0.0.1")))
    await web.TCPSite(runner, "127.0.0.1", port, ssl_context=context).start()
    return runner


async def main() -> None:
    options: dict[str, Any] = json.loads(sys.argv[1])
    runner = await serve(put, Path(options["identity"]), options["port"])
    gc.collect()
    gc.freeze()  # as raftsafe.node.app does

    async def handle(asked: dict[str, Any]) -> dict[str, Any]:
        await asyncio.sleep(0)
        return {"leader": asked["do"] == "state"}

    await control.serve(handle)
    await runner.cleanup()


if __name__ == "__main__":
    uvloop.run(main())
