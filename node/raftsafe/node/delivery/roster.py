"""Tracks every delivery connection of this node, and the counts to which limits apply.

A connection is "greeting" from its TLS handshake until its HELLO is answered, and subscribed once it is welcomed.

A node accepts 20,000 connections. A store must leave room for those of a failed node.
"""

from collections import Counter, defaultdict
from typing import Final

from raftsafe.node.delivery.connection import Connection

BUCKETS: Final = 30
"""The timer visits one bucket of connections per beat, and all of them once per heartbeat. That way 10 000 connections
never take more than about 10 ms of one loop iteration.
"""


class Roster:
    """All connections, from the end of their TLS handshake until they are lost."""

    def __init__(self) -> None:
        self.count = 0
        """The number of open connections, in any state."""
        self.subscribed: dict[int, Connection] = {}
        """The subscribed connections, by the hub's subscriber ID."""
        self.slow_streams = 0
        """How many of those have the long interval between PINGs of a large store."""
        self.greeting: set[Connection] = set()
        """The connections that have been neither welcomed nor refused yet."""
        self.greeting_bytes = 0
        """How much those have sent in total."""
        self._buckets: tuple[set[Connection], ...] = tuple(set() for _ in range(BUCKETS))
        """The connections that are visited at every heartbeat, spread evenly by their number."""
        self._resting: defaultdict[int, set[Connection]] = defaultdict(set)
        """All others, by the beat at which they return to their bucket."""
        self._numbers = 0
        """The number that was assigned to the latest connection."""
        self._pods: dict[tuple[str, str, str], int] = {}
        """How many subscribed connections each pod has, by namespace, service account and pod name."""
        self._namespaces: Counter[str] = Counter()
        """How many subscribed connections each namespace has."""

    def add(self, connection: Connection) -> None:
        """Add a new, unauthenticated connection, and assign its number."""
        self._numbers += 1
        self.count += 1
        connection.number = self._numbers
        self._buckets[connection.number % BUCKETS].add(connection)
        self.greeting.add(connection)

    def remove(self, connection: Connection) -> None:
        """Remove a lost connection. The caller must also unsubscribe it, because the hub has to be told."""
        self.count -= 1
        self.wake(connection)
        self._buckets[connection.number % BUCKETS].discard(connection)
        self.leave_greeting(connection)

    def connections(self) -> list[Connection]:
        return [connection for group in (*self._buckets, *self._resting.values()) for connection in group]

    # -- the timer's visits --------------------------------------------------------------------------------------------

    def due_at_beat(self, beat: int) -> list[Connection]:
        """Return the connections to visit at this beat. Each is due once in BUCKETS beats, unless it rests."""
        bucket = self._buckets[beat % BUCKETS]
        for connection in self._resting.pop(beat, ()):
            connection.rests_until = 0
            bucket.add(connection)
        return list(bucket)

    def rest(self, connection: Connection, beat: int, heartbeats: int) -> None:
        """Make a connection that is due at `beat` due again only after this many heartbeats."""
        self._buckets[beat % BUCKETS].remove(connection)
        connection.rests_until = beat + heartbeats * BUCKETS
        self._resting[connection.rests_until].add(connection)

    def wake(self, connection: Connection) -> None:
        """End a connection's rest, so that it is visited within one heartbeat."""
        if connection.rests_until:
            self._resting[connection.rests_until].remove(connection)
            connection.rests_until = 0
            self._buckets[connection.number % BUCKETS].add(connection)

    # -- unauthenticated connections -------------------------------------------------------------------------------

    def count_greeting_bytes(self, connection: Connection, size: int) -> int:
        """Count bytes from a connection that has not been welcomed yet, and return the total of all such
        connections.
        """
        if connection in self.greeting:
            connection.greeting_bytes += size
            self.greeting_bytes += size
        return self.greeting_bytes

    def leave_greeting(self, connection: Connection) -> None:
        """Stop counting a connection as unauthenticated, because it was welcomed, refused or lost."""
        self.greeting.discard(connection)
        self.greeting_bytes -= connection.greeting_bytes
        connection.greeting_bytes = 0

    # -- subscriptions ---------------------------------------------------------------------------------------------

    @property
    def pod_count(self) -> int:
        """The number of pods that have a subscribed connection."""
        return len(self._pods)

    def streams_of_pod(self, connection: Connection) -> int:
        """Return how many subscribed connections this connection's pod has."""
        return self._pods.get(_pod_key(connection), 0)

    def streams_of_namespace(self, connection: Connection) -> int:
        return self._namespaces[connection.namespace]

    def subscribe(self, connection: Connection, subscriber_id: int) -> None:
        """Record that a connection is now the hub's subscriber with this ID."""
        self.leave_greeting(connection)
        connection.subscriber = subscriber_id
        self.subscribed[subscriber_id] = connection
        if connection.is_slow:
            self.slow_streams += 1
        self._pods[_pod_key(connection)] = self.streams_of_pod(connection) + 1
        self._namespaces[connection.namespace] += 1

    def unsubscribe(self, connection: Connection) -> int:
        """Record that a connection is no longer subscribed, and return the subscriber ID that it had, or 0."""
        subscriber_id = connection.subscriber
        connection.subscriber = 0
        if subscriber_id:
            self.wake(connection)  # closing has a timeout
            self.subscribed.pop(subscriber_id, None)
            if connection.is_slow:
                self.slow_streams -= 1
            self._namespaces[connection.namespace] -= 1
            if not self._namespaces[connection.namespace]:
                del self._namespaces[connection.namespace]
            others = self.streams_of_pod(connection) - 1
            if others > 0:
                self._pods[_pod_key(connection)] = others
            else:
                self._pods.pop(_pod_key(connection), None)
        return subscriber_id


def _pod_key(connection: Connection) -> tuple[str, str, str]:
    return (connection.namespace, connection.serviceaccount, connection.pod)
