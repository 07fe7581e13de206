"""Remembers disk writes that took longer than SAFE_DISK_STALL, so that an outage can name them as its cause.

A node does not lead while such a write is pending (core.py). If every disk is slow, the members elect one leader after
the other, and each disk looks healthy between two writes.
"""

import logging
import math
from collections.abc import Mapping
from typing import Final

from raftsafe.model.errors import Retry
from raftsafe.node.raft.interfaces import Message

log = logging.getLogger("raft")

REMEMBER_SECONDS: Final = 30.0
"""How long a slow write counts. It is also the least time between two log lines."""
ANNOUNCED: Final = "slow_disk"
"""The part of a member's announcement that says whether its disk is slow."""
REMEDY: Final = "fix the volumes, or raise SAFE_DISK_STALL above the time of a write to let writes through slowly"


class SlowDisk:
    """The slow writes of one node. Times are monotonic seconds."""

    def __init__(self, name: str, stall_seconds: float) -> None:
        self._name = name
        self._stall_seconds = stall_seconds
        self._seconds = 0.0
        """How long the latest slow write took, or has taken so far."""
        self._seen_at = -math.inf
        self._logged_at = -math.inf
        self._troubled_at = -math.inf

    def note_trouble(self, now: float) -> None:
        """Note that the disk has a known fault. A write that waits for free space says nothing about its speed."""
        self._troubled_at = now

    def record(self, seconds: float, now: float) -> None:
        """Note how long a write took, or has been pending."""
        if seconds <= self._stall_seconds or now - seconds <= self._troubled_at:
            return
        self._seconds = seconds
        self._seen_at = now
        if now - self._logged_at >= REMEMBER_SECONDS:
            self._logged_at = now
            log.warning(
                "a write to the disk of %s takes longer than SAFE_DISK_STALL (%g s), so it cannot lead meanwhile; if "
                "most disks are that slow, %s",
                self._name,
                self._stall_seconds,
                REMEDY,
            )

    def recent_ms(self, now: float) -> int:
        """Return the milliseconds that the latest slow write took, or 0 if there was none recently."""
        if now - self._seen_at > REMEMBER_SECONDS:
            return 0
        return math.ceil(self._seconds * 1000)


def with_cause(error: Retry, announcements: Mapping[str, Message]) -> Retry:
    """Add the members with slow disks to the error of a request that a reachable majority could not serve."""
    slow = sorted(name for name, parts in announcements.items() if parts.get(ANNOUNCED))
    if slow:
        message = f"{error.message}; disk writes on {', '.join(slow)} take longer than SAFE_DISK_STALL"
        return Retry(message, code=error.code, hint=f"{error.hint}; {REMEDY}", after=error.after, subcode=error.subcode)
    return error
