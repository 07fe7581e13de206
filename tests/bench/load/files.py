"""Measures the delay between an acknowledgement and the update of each of many files."""

import asyncio
import dataclasses
import os
import time
from collections.abc import Sequence
from typing import Final

from ...waiting import eventually
from ..children import BenchError
from .api import OK, Api
from .renames import Renames
from .wire import Wire

PATIENCE: Final = 60.0
LOOK: Final = 0.02
NUMBERED: Final = 64
"""Bytes of a value that begins with its number."""


def value(number: int) -> bytes:
    return b"%012d" % number + os.urandom(NUMBERED - 12).hex().encode()[: NUMBERED - 12]


class Place:
    """A file, and what is renamed to put it in place: `..data` for a sidecar, the file itself for others."""

    def __init__(self, file: str, renamed: str = "") -> None:
        self.file, self.renamed = file, renamed or file

    def number(self) -> int:
        """Of the write in it; 0 if there is none."""
        try:
            with open(self.file, "rb") as file:
                return int(file.read(12) or 0)
        except FileNotFoundError:
            return 0


@dataclasses.dataclass(frozen=True)
class Rotation:
    """One write: when it was sent and acknowledged, and when each place had it; wall clock in seconds."""

    sent: float
    acknowledged: float
    placed: list[float]

    @property
    def whole(self) -> list[float]:
        """Seconds from the sending of the request."""
        return [max(0.0, at - self.sent) for at in self.placed]


async def put(wire: Wire, api: Api, key: str, number: int) -> float:
    """Put write `number`; the wall time of its acknowledgement."""
    status, body = await wire.ask(api.put_value(key, value(number)))
    if status != OK:
        raise BenchError(f"a PUT to {api.kind} was answered with {status} {body[:200]!r}")
    return time.time()


async def rotate(
    api: Api, port: int, key: str, places: Sequence[Place], numbers: range, pause: float
) -> list[Rotation]:
    """One write after the other, each when the one before is everywhere. Raises BenchError."""
    wire = await Wire.dial(port, api.context)
    out = []
    with Renames(place.renamed for place in places) as renames:
        for number in numbers:
            sent = time.time()
            acknowledged = await put(wire, api, key, number)
            await _everywhere(places, number)
            await asyncio.sleep(pause)
            out.append(Rotation(sent, acknowledged, [renames.at[place.renamed] for place in places]))
    wire.close()
    return out


async def _everywhere(places: Sequence[Place], number: int) -> None:
    left = list(places)

    def none_is_left() -> bool:
        left[:] = [place for place in left if place.number() < number]
        return not left

    await asyncio.sleep(LOOK)  # looking at once would take the CPU from the delivery that is measured
    await eventually(
        none_is_left, lambda: f"{len(left)} files get write {number}", seconds=PATIENCE, pause=LOOK, error=BenchError
    )
