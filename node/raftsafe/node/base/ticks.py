"""Lets periodic tasks share their wake-ups, which are the main cost of an idle node."""

import asyncio
from typing import Final

EARLY_SECONDS: Final = 0.002
"""How early a timer can fire, because the event loop counts in milliseconds."""


def until_tick(now: float, interval: float) -> float:
    """Return the seconds from `now` to the next multiple of `interval`, not counting one that is due already."""
    return interval - (now + EARLY_SECONDS) % interval + EARLY_SECONDS


async def next_tick(interval: float) -> None:
    """Sleep until the event loop's time is a multiple of `interval`, which takes at most that long.

    Tasks whose intervals are multiples of each other then run in the same iteration of the loop.
    """
    await asyncio.sleep(until_tick(asyncio.get_running_loop().time(), interval))
