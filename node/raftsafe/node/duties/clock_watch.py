"""Reads the API server's time for the node's clock, and logs problems with the host's clock.

The *correction* is what the node adds to its host's clock when the other clocks agree that it is wrong. A peer or the
API server is *disputed* if its clock disagrees with the host's.
"""

import contextlib
import email.utils
import logging
import math
from collections.abc import Callable
from typing import Final

from raftsafe.node.base.cluster_clock import AGREE_MS, ClusterClock
from raftsafe.node.base.ticks import next_tick
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi

log = logging.getLogger("node.clock")

CHECK_INTERVAL_SECONDS: Final = 1.0
READ_INTERVAL_SECONDS: Final = 60.0
RETRY_INTERVAL_SECONDS: Final = 5.0
"""The interval between requests while clocks disagree, or after a request has failed."""
MAX_ROUND_TRIP_SECONDS: Final = 2.0
"""The time in a slower response is too imprecise to use."""
PATH: Final = "/version"
"""A path that needs no permission. Only the response's Date header is read."""
REMEDY: Final = "fix time synchronization on the Kubernetes node, for example with `timedatectl set-ntp true`"


class ClockWatch:
    """Watches the host's clock, and calls `on_corrected` whenever the node's correction to it changes."""

    def __init__(self, clock: ClusterClock, api: KubeApi, on_corrected: Callable[[], None]) -> None:
        self._clock = clock
        self._api = api
        self._on_corrected = on_corrected
        self._next_read_at = -math.inf
        """When the API server's time is read next, in monotonic seconds."""
        self._disputed: frozenset[str] = frozenset()
        """The disputed clocks at the last reading. Any change causes a new reading at once."""
        # The correction that was last reported, and whether the clock had a problem at the last check.
        self._correction_ms = 0
        self._troubled = False

    async def run(self) -> None:
        while True:
            await self.check()
            await next_tick(CHECK_INTERVAL_SECONDS)

    async def check(self) -> None:
        """Read the API server's time if due, log changes in the clock's health, and report a new correction."""
        clock = self._clock
        # Read at once when the dispute changes, and more often while there is one or the API server does not respond.
        if clock.disputed != self._disputed or clock.now() >= self._next_read_at:
            answered = await self._read_api_time()
            self._disputed = clock.disputed
            self._next_read_at = clock.now() + (
                READ_INTERVAL_SECONDS if answered and not self._disputed else RETRY_INTERVAL_SECONDS
            )
        correction = clock.correction_ms
        trouble = clock.trouble
        correction_changed = abs(correction - self._correction_ms) > AGREE_MS
        if trouble and (correction_changed or not self._troubled):
            log.error("%s; %s", trouble, REMEDY)
        elif self._troubled and not trouble:
            log.warning("the clock of this node's host is correct again")
        self._troubled = bool(trouble)
        if correction_changed:
            self._correction_ms = correction
            self._on_corrected()

    async def _read_api_time(self) -> bool:
        """Pass the API server's time to the clock. Returns whether a usable time was received."""
        began = self._clock.now()
        with contextlib.suppress(ApiUnavailable, OverflowError, ValueError):
            _, headers, _ = await self._api.request("GET", PATH)
            took = self._clock.now() - began
            if took <= MAX_ROUND_TRIP_SECONDS and (date := email.utils.parsedate_tz(headers.get("Date", ""))):
                # The header is truncated to the second, and was written about half a round trip ago.
                self._clock.record_api_time(round((email.utils.mktime_tz(date) + 0.5 + took / 2) * 1000))
                return True
        return False
