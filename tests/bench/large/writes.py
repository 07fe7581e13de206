"""Writes to a store: single ones, and a steady trickle that shows whether the store stays available."""

import asyncio
import contextlib
import dataclasses
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import uvloop

from ..children import BenchError
from ..load.api import OK, Api
from ..load.wire import Broken, NotSent, Wire

VALUE_BYTES: Final = 64
PAUSE_SECONDS: Final = 0.2
"""The pause between two background writes at one member."""
TIMEOUT_SECONDS: Final = 10.0
"""A write that takes longer has failed. This is the default timeout of `safe`."""


def put(api: Api, member: str, key: str) -> float:
    """Write a random value, and return the monotonic time at which the request was sent. Raises BenchError."""

    async def send() -> float:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            wire = await Wire.dial(api.ports[member], api.context)
            sent_at = time.monotonic()
            status, _ = await wire.ask(api.put(key, VALUE_BYTES))
        wire.close()
        if status != OK:
            raise BenchError(f"a write failed with status {status}")
        return sent_at

    return uvloop.run(send())


@dataclasses.dataclass
class Writes:
    """The outcome of background writes. None is retried."""

    sent: int = 0
    failed: int = 0
    slowest_seconds: float = 0.0
    should_stop: bool = False


@contextlib.contextmanager
def in_background(api: Api, members: Iterable[str], pause_seconds: float = PAUSE_SECONDS) -> Iterator[Writes]:
    """Keep writing at each of these members. The result is complete after the block."""
    writes = Writes()

    async def write_at_all() -> None:
        await asyncio.gather(*(_keep_writing(api, member, pause_seconds, writes) for member in members))

    with ThreadPoolExecutor(1) as executor:
        writing = executor.submit(uvloop.run, write_at_all())
        try:
            yield writes
        finally:
            writes.should_stop = True
        writing.result()


async def _keep_writing(api: Api, member: str, pause_seconds: float, writes: Writes) -> None:
    wire: Wire | None = None
    while not writes.should_stop:
        began = time.monotonic()
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                if wire is None or wire.closed:
                    wire = await Wire.dial(api.ports[member], api.context)
                status, _ = await wire.ask(api.put(f"background-{member}", VALUE_BYTES))
        except Broken, NotSent, OSError:
            status = None
            if wire is not None:
                wire.close()
        writes.sent += 1
        if status != OK:
            writes.failed += 1
        writes.slowest_seconds = max(writes.slowest_seconds, time.monotonic() - began)
        await asyncio.sleep(pause_seconds)
    if wire is not None:
        wire.close()
