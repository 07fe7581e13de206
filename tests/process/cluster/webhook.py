"""Serves the real webhook in this process."""

import asyncio
import contextlib
import socket
import threading

from aiohttp import web


@contextlib.contextmanager
def serving(app, context):
    loop, runner, sock = asyncio.new_event_loop(), web.AppRunner(app), socket.create_server(("127.0.0.1", 0))
    loop.run_until_complete(runner.setup())
    loop.run_until_complete(web.SockSite(runner, sock, ssl_context=context).start())
    (thread := threading.Thread(target=loop.run_forever)).start()
    try:
        yield f"https://127.0.0.1:{sock.getsockname()[1]}"
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.run_until_complete(runner.cleanup())
        loop.close()
