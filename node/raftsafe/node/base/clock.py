"""The source of time and randomness for a node's decisions.

A clock is always passed in, never imported as a global, so that the simulator can replay it.
"""

import os
import random
import time
from typing import Protocol


class Clock(Protocol):
    """Provides monotonic seconds (`now`), Unix time (`wall_ms`), jitter (`uniform`) and secure bytes (`token`)."""

    def now(self) -> float: ...
    def wall_ms(self) -> int: ...
    def uniform(self, low: float, high: float) -> float: ...
    def token(self, size: int) -> bytes: ...


class SystemClock:
    """The host's clock. `uniform` is predictable and only spreads timers; `token` comes from the kernel's CSPRNG."""

    now = staticmethod(time.monotonic)  # called many times per request, so it has no wrapper

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def uniform(self, low: float, high: float) -> float:
        return random.uniform(low, high)  # noqa: S311 - jitter, not a secret

    def token(self, size: int) -> bytes:
        return os.urandom(size)
