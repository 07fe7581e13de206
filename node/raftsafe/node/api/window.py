"""Limits the changes that one namespace has in flight on this node. Further changes wait, at no cost.

Each namespace has a *window* of slots. Beyond one full batch of the log, more changes in flight add no throughput: they
only lengthen each iteration of the event loop, and the queue in front of another namespace's change.
"""

import asyncio
import dataclasses
from collections import deque
from typing import Final

WINDOW_SLOTS: Final = 32
SLOT_BYTES: Final = 32 << 10
"""A change takes one slot, plus one for each SLOT_BYTES of its body."""


def slots_for(size: int) -> int:
    """Return the slots for a body of `size` bytes.

    It is at most half a window, so that one large change can be decoded while another is committed.
    """
    return 1 if size < SLOT_BYTES else min(1 + size // SLOT_BYTES, WINDOW_SLOTS // 2)


@dataclasses.dataclass(slots=True)
class _Window:
    """The slots of one namespace."""

    used: int = 0
    """The number of slots that changes in flight hold."""
    waiting: deque[tuple[int, asyncio.Future[None]]] = dataclasses.field(default_factory=deque)
    """For each waiting change, oldest first: the slots that it needs, and the future that wakes it."""


class Windows:
    """Holds the windows of all namespaces. Each is first come, first served. Use it from one event loop."""

    def __init__(self) -> None:
        self._windows: dict[str, _Window] = {}

    def enter(self, namespace: str, slots: int) -> bool:
        """Take the slots if they are free and nobody is waiting. Returns whether they were taken.

        `slots` comes from `slots_for`, so it always fits into an empty window.
        """
        window = self._windows.get(namespace)
        if window is None:
            window = self._windows[namespace] = _Window()
        elif window.waiting or window.used + slots > WINDOW_SLOTS:
            return False
        window.used += slots
        return True

    async def wait(self, namespace: str, slots: int) -> None:
        """Wait until the slots are free, and take them. A cancelled call holds no slots."""
        if self.enter(namespace, slots):
            return
        turn = asyncio.get_running_loop().create_future()
        self._windows[namespace].waiting.append((slots, turn))
        try:
            await turn
        except asyncio.CancelledError:
            # If the turn was not cancelled, its slots were granted just before the cancellation, and must be freed.
            if namespace in self._windows:
                self.leave(namespace, 0 if turn.cancelled() else slots)
            raise

    def leave(self, namespace: str, slots: int) -> None:
        """Free the slots, and hand them to the waiting changes that now fit, in order."""
        window = self._windows[namespace]
        window.used -= slots
        while window.waiting:
            wanted, turn = window.waiting[0]
            if not turn.cancelled():
                if window.used + wanted > WINDOW_SLOTS:
                    break
                window.used += wanted
                turn.set_result(None)
            window.waiting.popleft()
        if not window.used:
            del self._windows[namespace]
