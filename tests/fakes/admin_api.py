"""Serves the admin API of one fake node over HTTPS in this process, using the rig of the API's own tests."""

import asyncio
import threading
from collections.abc import Coroutine
from typing import Any

from ..unit.node.api import rig


class Server:
    """The admin API of one fake node, with an event loop in its own thread."""

    def __init__(self, tls: Any, **settings: Any) -> None:
        self.node = rig.Node(**settings)
        self.url = ""
        self._tls = tls
        self._up = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()), daemon=True)

    async def _run(self) -> None:
        self._loop, self._end = asyncio.get_running_loop(), asyncio.Event()
        async with rig.serving(self.node, self._tls) as api:
            self.url = f"https://localhost:{api.port}"
            self._up.set()
            await self._end.wait()

    def start(self) -> Server:
        self._thread.start()
        assert self._up.wait(30)
        return self

    def call(self, work: Coroutine[Any, Any, None]) -> None:
        """Call a function on the node's event loop."""
        asyncio.run_coroutine_threadsafe(work, self._loop).result(30)

    def stop(self) -> None:
        if self._end.is_set():
            return
        self._loop.call_soon_threadsafe(self._end.set)
        self._thread.join(30)
