"""How many handshakes may be under way at once: as many as keep the loop for WORK seconds, by what they cost lately.

The client chooses the curve. With P-384 and OpenSSL 3.0 a handshake takes this process ten times as long as with
X25519.
"""

from __future__ import annotations

import ssl
from typing import ClassVar, Final

from node.clock import SystemClock

WORK: Final = 0.02
"""Seconds: less than half a heartbeat of Raft."""
FEWEST: Final = 2
"""A client that takes its time does not keep the others waiting."""
MOST: Final = 32
"""More would gain nothing: the answers of so many are on their way while the next ones are worked at."""
MEMORY: Final = 64
"""One step of a handshake counts for so much less than those before it, unless it took longer."""


class TimedHandshake(ssl.SSLObject):
    """What a listener's context makes for a connection. The cost is one for the process, whichever listener pays."""

    cost: ClassVar[float] = 0.005
    """Seconds for the dearest step; at first a guess on the safe side."""

    def do_handshake(self) -> None:
        began = SystemClock.now()
        try:
            super().do_handshake()
        finally:
            took = SystemClock.now() - began
            cost = TimedHandshake.cost
            TimedHandshake.cost = took if took > cost else cost + (took - cost) / MEMORY


def places() -> int:
    """Handshakes that one listener may have under way now."""
    return max(FEWEST, min(MOST, int(WORK / TimedHandshake.cost)))
