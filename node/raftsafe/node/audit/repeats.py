"""Keeps a client that reconnects in a loop from flooding the audit log. Pure.

Such a client, if it claims to hold nothing, is sent all its secrets each time. Its lines would push everybody else's
out of a rotated log within seconds. So once it has opened MAX_LOGGED_STREAMS streams in a window, it counts as looping:
each fact about it, such as the delivery of one version, is logged once more and then only counted. A new fact is never
omitted, and other clients cost one entry each.

In `delivery.repeated`, `streams` is the number of connections in a period of `seconds`, and `counted` is the number of
deliveries without a line.
"""

import dataclasses
from collections import OrderedDict
from collections.abc import Hashable, Iterator
from typing import Final

WINDOW_SECONDS: Final = 600.0
"""The length of a window, which starts at a client's first stream."""
MAX_LOGGED_STREAMS: Final = 4
MAX_CLIENTS: Final = 40_000
"""The most windows at once: twice the streams of a node. Beyond that, the oldest ends early."""
MAX_FACTS: Final = 200_000
"""The most facts remembered in total, about 25 MB. A fact that is not remembered is logged again."""


@dataclasses.dataclass(slots=True)
class ClientWindow[Client: Hashable]:
    since: float
    """When the window began, on the monotonic clock."""
    streams: int = 0
    counted: int = 0
    """How many repeated facts got no line."""
    facts: set[Hashable] | None = None
    """The facts logged since the client began to loop, or None if it has not."""
    client: Client | None = None
    """Kept only once it loops. Most clients open one stream, and are gone long before their window ends."""


class Repeats[Client: Hashable]:
    """Detects looping clients, and the audit lines about them that only repeat earlier ones."""

    def __init__(self) -> None:
        self._windows: OrderedDict[int, ClientWindow[Client]] = OrderedDict()
        """By the client's 64-bit hash, oldest first."""
        self._looping: dict[Client, ClientWindow[Client]] = {}
        """The windows of the clients that are looping."""
        self._facts = 0
        """How many facts all windows remember together."""

    def count_stream(self, now: float, client: Client) -> bool:
        """Count a new stream of a client, and return whether it gets an audit line."""
        window = self._windows.setdefault(hash(client), ClientWindow(now))
        window.streams += 1
        if window.streams == MAX_LOGGED_STREAMS:
            window.facts = set()
            window.client = client
            self._looping[client] = window
        return window.streams <= MAX_LOGGED_STREAMS

    def is_looping(self, client: Client) -> bool:
        return client in self._looping

    def is_repeat(self, client: Client, fact: Hashable) -> bool:
        """Return whether a fact about a looping client was already logged. Count it if so, and otherwise remember
        it.
        """
        if not self._looping or (window := self._looping.get(client)) is None or window.facts is None:
            return False
        if fact in window.facts:
            window.counted += 1
            return True
        if self._facts < MAX_FACTS:
            window.facts.add(fact)
            self._facts += 1
        return False

    def pop_ended(self, now: float) -> Iterator[tuple[Client, ClientWindow[Client]]]:
        """Remove the windows that have ended, and yield those in which something got no line."""
        while self._windows:
            key, window = next(iter(self._windows.items()))
            if now - window.since < WINDOW_SECONDS and len(self._windows) <= MAX_CLIENTS:
                return
            del self._windows[key]
            if window.client is None:
                continue
            del self._looping[window.client]
            self._facts -= len(window.facts or ())
            if window.counted or window.streams > MAX_LOGGED_STREAMS:
                yield window.client, window
