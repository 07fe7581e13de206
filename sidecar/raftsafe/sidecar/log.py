"""Writes the sidecar's log to standard error, one line per event.

The process of an HTTP notification imports this module too, and `logging` would cost it 1.7 MiB.
"""

import sys
from collections.abc import Sequence
from typing import Final

REPEAT_INTERVAL_SECONDS: Final = 60.0
"""Interval at which a persistent failure is logged again."""
MAX_REMEMBERED_FAILURES: Final = 64
"""Distinct failures that are remembered: one for each possible entry of SAFE_NODES."""


class FailureLog:
    """Limits logging, so that each distinct failure is logged at most once a minute."""

    def __init__(self) -> None:
        self.last = ""
        """The most recent failure, whether or not it was logged."""
        self._logged_at: dict[str, float] = {}

    def should_log(self, now: float, reason: str) -> bool:
        """Record a failure, and return whether it should be logged now."""
        self.last = reason
        if reason in self._logged_at and now - self._logged_at[reason] < REPEAT_INTERVAL_SECONDS:
            return False
        if len(self._logged_at) >= MAX_REMEMBERED_FAILURES:
            self._logged_at.clear()
        self._logged_at[reason] = now
        return True


def one_line(text: str) -> str:
    """Replace unprintable characters and truncate, so that text from a peer or the system stays one log line."""
    return "".join(char if char.isprintable() else " " for char in text)[:2000]


def counted(count: int, noun: str) -> str:
    """Return the number with the singular or the regular plural of the noun."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def first_few(items: Sequence[str]) -> str:
    """Join the first eight items, and add how many more there are."""
    return ", ".join(items[:8]) + (f" and {len(items) - 8} more" if len(items) > 8 else "")


def log(text: str) -> None:
    """Write one line to standard error, ignoring write errors."""
    try:
        sys.stderr.write(f"safe-sidecar: {one_line(text)}\n")
        sys.stderr.flush()
    except OSError:
        pass  # a closed log must not stop delivery
