"""A clock that stands still while the event loop does, for nodes that share one loop.

A busy host can stall the process several times between a heartbeat and its response. By the host's clock, the leader
has then lost its majority, and rightly steps down. A test that holds on to that leader would fail by chance.
"""

import asyncio
import time

from raftsafe.node.base.clock import SystemClock

TICK_SECONDS = 0.01
MAX_SECONDS_PER_TICK = 0.02
"""A heartbeat and its response take several turns of the loop, which together must fit into an election timeout."""


class LoopClock(SystemClock):
    def __init__(self) -> None:
        self._last_tick = (time.monotonic(), time.monotonic())
        """Its time by this clock and by the host's. They are one value, so that a thread reads a matching pair."""
        self._timer: asyncio.TimerHandle | None = None

    def tick(self) -> None:
        """Advance, and keep doing so for as long as the current loop runs."""
        if self._timer:
            self._timer.cancel()
        self._last_tick = (self.now(), time.monotonic())
        self._timer = asyncio.get_running_loop().call_later(TICK_SECONDS, self.tick)

    def now(self) -> float:
        own_time, host_time = self._last_tick
        return own_time + min(time.monotonic() - host_time, MAX_SECONDS_PER_TICK)

    def wall_ms(self) -> int:
        """Leave the stalls out here too, or the nodes would take each one for a jump of the host's clock."""
        stalled_seconds = time.monotonic() - self.now()
        return super().wall_ms() - round(stalled_seconds * 1000)
