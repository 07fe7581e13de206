"""Detects that this process has just stalled: suspended with its host, frozen by a cgroup, or starved of CPU.

A change that waited unread in a socket during a stall may be one that its client abandoned long ago. Applied late, it
would overwrite newer data, such as a new password with the old one. Delays in the network are not detected; only a
deadline sent by the client could cover those.
"""

from typing import Final

from raftsafe.node.base.clock import Clock

HEARTBEAT_SECONDS: Final = 0.25
"""The time between heartbeats. It is long because each heartbeat wakes the process."""
STALL_SECONDS: Final = 1.0
"""A longer gap between heartbeats is a stall. It is far above any healthy pause, and below a client's timeout."""
CATCH_UP_SECONDS: Final = 0.5
"""The time within which a resumed process has certainly read every request that was waiting."""


class StallDetector:
    """Detects stalls from gaps between the calls to `beat`."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._last_beat_at = clock.now()
        self._resumed_at = self._last_beat_at - CATCH_UP_SECONDS
        """When the last stall ended. It starts far enough in the past that a new process does not count as stalled."""

    def beat(self) -> None:
        """Record that the process is running. Call it every HEARTBEAT_SECONDS."""
        now = self._clock.now()
        if now - self._last_beat_at > STALL_SECONDS:
            self._resumed_at = now
        self._last_beat_at = now

    def recently_stalled(self) -> bool:
        """Return whether a request that is read now may have waited through a stall."""
        now = self._clock.now()
        return now - self._last_beat_at > STALL_SECONDS or now - self._resumed_at < CATCH_UP_SECONDS
