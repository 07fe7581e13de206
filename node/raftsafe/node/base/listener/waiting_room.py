"""Decides which accepted connection gets the next TLS handshake, and which must be closed. Pure.

A connection is silent until it sends its first byte, and then ready. The two kinds wait separately, because a silent
connection costs only a file descriptor, and a handshake half a millisecond of the event loop. If both were paced alike,
a few hundred silent connections a second from one unprivileged pod would keep every sidecar out. Ready connections are
served round-robin by address, because in a cluster an address is one pod.
"""

from collections import OrderedDict, deque
from collections.abc import Mapping
from typing import Final

FIRST_BYTE_TIMEOUT_SECONDS: Final = 5.0
"""A sidecar sends its first byte as soon as it has connected."""
MAX_SILENT_PER_ADDRESS: Final = 4096
"""Beyond this, the address's oldest silent connection is closed. With 512, the 3000 connections of one busy process
evicted each other before they could send anything.
"""
MAX_SILENT: Final = 8192
"""Beyond this total, the address with the most silent connections loses its oldest."""
MAX_READY_PER_ADDRESS: Final = 4096
"""As many as the kernel's queue holds. Behind NAT, thousands of sidecars may share one address."""
MAX_HANDSHAKES_PER_ADDRESS: Final = 64
"""Handshakes that never finish cost memory until their timeout, and those of a busy client may all finish in one loop
iteration. While 5000 sidecars reconnected from one address, the slowest PUT took 264 to 550 ms with a limit of 256 and
214 to 351 ms with 64 (six alternating runs), and the sidecars were back just as soon.
"""


class WaitingRoom[Connection]:
    """The connections that wait for a handshake. A connection can be any hashable object."""

    def __init__(self) -> None:
        self._silent: dict[str, dict[Connection, float]] = {}
        """When each silent connection arrived, by address and oldest first."""
        self._ready: OrderedDict[str, deque[Connection]] = OrderedDict()
        """The ready connections of each address. The address whose turn is next comes first."""
        self._silent_count = 0
        self._ready_count = 0

    @property
    def count(self) -> int:
        return self._silent_count + self._ready_count

    def add_silent(self, connection: Connection, address: str, now: float) -> Connection | None:
        """Add a silent connection. If that exceeds a limit, remove and return one that the caller must close."""
        of_address = self._silent.setdefault(address, {})
        of_address[connection] = now
        self._silent_count += 1
        if len(of_address) > MAX_SILENT_PER_ADDRESS:
            return self._pop_oldest_silent(address)
        if self._silent_count > MAX_SILENT:
            return self._pop_oldest_silent(max(self._silent, key=lambda candidate: len(self._silent[candidate])))
        return None

    def add_ready(self, connection: Connection, address: str) -> bool:
        """Queue a new or previously silent connection that has sent its first byte.

        Return False if its address has too many queued. The caller must then close it.
        """
        self._remove_silent(connection, address)
        queue = self._ready.setdefault(address, deque())
        if len(queue) >= MAX_READY_PER_ADDRESS:
            return False
        queue.append(connection)
        self._ready_count += 1
        return True

    def pop_next(self, running: Mapping[str, int]) -> tuple[Connection, str] | None:
        """Remove and return the next ready connection and its address, or None if none may start its handshake.

        `running` has the number of running handshakes of each address. Addresses at their limit are skipped.
        """
        address = next(
            (candidate for candidate in self._ready if running.get(candidate, 0) < MAX_HANDSHAKES_PER_ADDRESS), None
        )
        if address is None:
            return None
        queue = self._ready[address]
        connection = queue.popleft()
        self._ready_count -= 1
        if queue:
            self._ready.move_to_end(address)
        else:
            del self._ready[address]
        return connection, address

    def pop_overdue(self, now: float) -> list[Connection]:
        """Remove and return the connections that have been silent for too long."""
        late = [
            (connection, address)
            for address, of_address in self._silent.items()
            for connection, since in of_address.items()
            if now - since >= FIRST_BYTE_TIMEOUT_SECONDS
        ]
        for connection, address in late:
            self._remove_silent(connection, address)
        return [connection for connection, _ in late]

    def clear(self) -> tuple[list[Connection], list[Connection]]:
        """Remove all connections, and return the silent and the ready ones."""
        silent = [connection for of_address in self._silent.values() for connection in of_address]
        ready = [connection for queue in self._ready.values() for connection in queue]
        self._silent.clear()
        self._ready.clear()
        self._silent_count = self._ready_count = 0
        return silent, ready

    def _pop_oldest_silent(self, address: str) -> Connection:
        connection = next(iter(self._silent[address]))
        self._remove_silent(connection, address)
        return connection

    def _remove_silent(self, connection: Connection, address: str) -> None:
        of_address = self._silent.get(address, {})
        if of_address.pop(connection, None) is not None:
            self._silent_count -= 1
            if not of_address:
                del self._silent[address]
