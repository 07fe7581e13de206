"""Many sidecars in one process: the sidecar's own client, session, dialer and files, on one loop.

Started by load/pods.py, because a thousand real processes are 22 GiB. What is left out of a
real one: the status file, giving memory back after a swap (both are about a process of one's own), signals and the log.
`options`: `file`, which holds `env` of all and `pods` [{pod, token_file, target}]: too much for a command line.
"""

import asyncio
import gc
import json
import sys
import time
from typing import Any, Final

import uvloop

from raftsafe.sidecar import client, file_writer
from raftsafe.sidecar.settings import environment
from raftsafe.sidecar.wire.protocol import State

from . import control

PACE: Final = 128
"""Clients of this process that connect at once. With few, each waits for the review of its token."""
PATIENCE: Final = 120.0


class Lean(client.Client):
    """A sidecar that shares its process with others."""

    def begin(self) -> None:
        self._exit_code = asyncio.get_running_loop().create_future()
        self._start_session()

    @property
    def greeted(self) -> bool:
        return self._stream is not None and self._stream.protocol.state is State.GREETED

    @property
    def whole(self) -> bool:
        return bool(self._writer.files.manifest.complete)

    def _write_status(self) -> None:
        pass

    def _schedule_memory_release(self) -> None:
        pass


class Clients:
    def __init__(self, options: dict[str, Any]) -> None:
        client.log = file_writer.log = lambda _: None  # type: ignore[assignment]
        self.all = []
        for pod in options["pods"]:
            own = {"SAFE_POD": pod["pod"], "SAFE_TARGET": pod["target"], "SAFE_TOKEN_FILE": pod["token_file"]}
            self.all.append(Lean(environment.load({**options["env"], **own}, "run")))

    async def handle(self, asked: dict[str, Any]) -> dict[str, Any]:
        found: dict[str, Any] = await getattr(self, "do_" + asked.pop("do"))(**asked)
        return found

    async def do_connect(self) -> dict[str, Any]:
        """All of them, until each has its first set."""
        return await _connect(list(self.all))


async def _connect(waiting: list[Lean]) -> dict[str, Any]:
    began, under_way = time.monotonic(), list[Lean]()
    while waiting or under_way:
        under_way = [each for each in under_way if not (each.greeted and each.whole)]
        while waiting and len(under_way) < PACE:
            under_way.append(waiting.pop())
            under_way[-1].begin()
        if time.monotonic() - began > PATIENCE:
            raise TimeoutError(f"{len(waiting) + len(under_way)} sidecars got no set")
        await asyncio.sleep(0.01)
    return {"seconds": time.monotonic() - began}


async def main() -> None:
    gc.disable()  # a collection would stop thousands of sidecars at once, for longer the more there are
    with open(json.loads(sys.argv[1])["file"], encoding="utf-8") as file:
        clients = Clients(json.load(file))
    await control.serve(clients.handle)


if __name__ == "__main__":
    uvloop.run(main())
