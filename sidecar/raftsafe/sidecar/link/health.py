"""Tracks whether the connected store node is alive, whether it is stale, and when to try another. Pure."""

from typing import Final

from raftsafe.sidecar.link.schedule import Route

PING_AFTER_INTERVALS: Final = 1.1
"""Heartbeat intervals of silence after which the sidecar sends a PING. An idle node pings once per interval."""
DISCONNECT_AFTER_INTERVALS: Final = 1.3
"""Heartbeat intervals of silence after which the sidecar disconnects: 2 s with the interval of 1.5 s, and 19.5 s with
that of a large store. A node waits longer, but reconnecting is cheap, and a failover may take only 3 s or 30 s.
"""
MIN_ANSWER_INTERVALS: Final = 0.15
"""The minimum time for the answer to a PING, in heartbeat intervals, even if the PING was sent late."""
STALL_INTERVALS: Final = 0.1
"""If a check runs this many heartbeat intervals after its deadline, this process itself was stalled."""


class Heartbeat:
    """Detects a node that has gone silent. Call start() for each new stream."""

    def __init__(self) -> None:
        self._interval = 0.0
        """The node's heartbeat interval in seconds."""
        self._received_at = 0.0
        """When the node last sent anything."""
        self._pinged_at: float | None = None
        """When the unanswered PING was sent, or None if there is none."""
        self._was_extended = False
        """Whether the deadline was already extended once because this process was stalled."""
        self._pings = 0
        """The number of the last PING."""

    def start(self, now: float, interval: float) -> None:
        """Start monitoring a new stream. `interval` is its node's heartbeat interval in seconds."""
        self._interval = interval
        self.record_activity(now)

    def record_activity(self, now: float) -> None:
        """Record that bytes have arrived, even if only part of a message."""
        self._received_at = now
        self._pinged_at = None
        self._was_extended = False

    def ping(self, now: float) -> int:
        """If a PING is due, record it as sent and return its number. Otherwise return 0."""
        if self._pinged_at is not None or self.silent_seconds(now) < PING_AFTER_INTERVALS * self._interval:
            return 0
        self._pinged_at = now
        self._pings += 1
        return self._pings

    def should_disconnect(self, now: float) -> bool:
        """Return whether to disconnect because a PING was not answered in time.

        If this process was suspended or starved of CPU, the deadline is extended once: the event loop runs timers
        before it reads, so the answer may be waiting. Disconnecting needlessly costs a handshake, and thousands of
        those overload the nodes.
        """
        if self._pinged_at is None or now < self.due:
            return False
        if now > self.due + STALL_INTERVALS * self._interval and not self._was_extended:
            self._pinged_at = now
            self._was_extended = True
            return False
        return True

    def silent_seconds(self, now: float) -> float:
        """Return the seconds since the node last sent anything."""
        return now - self._received_at

    @property
    def due(self) -> float:
        """The time at which to send a PING or, if one was sent, to give up."""
        if self._pinged_at is None:
            return self._received_at + PING_AFTER_INTERVALS * self._interval
        return max(
            self._received_at + DISCONNECT_AFTER_INTERVALS * self._interval,
            self._pinged_at + MIN_ANSWER_INTERVALS * self._interval,
        )


# -- staleness --------------------------------------------------------------------------------------------------
class Staleness:
    """Tracks how long the pod has been without a node, and without contact with the majority.

    `limit` is the seconds without a node after which a warning is logged, or 0 for never.
    """

    def __init__(self, limit: float) -> None:
        self._limit = limit
        self._logged = False
        """Whether the warning for the current outage was logged."""
        self._connected_at = 0.0
        """When a node last accepted the stream."""
        self._lost_at: float | None = None
        """Since when the pod has been without a node, or None while it is connected."""
        self._fresh_at = 0.0
        """The last time of contact with the majority. It is not updated while there is contact."""
        self.stale = False
        """Whether the node has no quorum or is lagging, so that it may lack newer versions."""

    def start(self, now: float) -> None:
        """Start counting without a node: when the process starts, or when a node has told the pod to wait."""
        self._lost_at = self._fresh_at = now

    def record_connection(self, now: float) -> None:
        """Record that a node has accepted the stream."""
        self._lost_at = None
        self._connected_at = now
        self._logged = False

    def record_disconnection(self, now: float) -> None:
        """Record the end of the stream. Does nothing if there was none."""
        if self._lost_at is None:
            self._lost_at = now
            # A node that was not stale gave the pod contact with the majority until now.
            if not self.stale:
                self._fresh_at = now

    def set_stale(self, now: float, stale: bool) -> bool:
        """Record whether the node reports itself as stale, and return whether that is a change.

        A node that is already stale when it is reached does not count as contact with the majority.
        """
        if stale == self.stale:
            return False
        self.stale = stale
        if stale and self._connected_at < now:
            self._fresh_at = now
        return True

    def milliseconds(self, now: float) -> int:
        """Return the time since the last contact with the majority, or 0 if the node is not stale."""
        return max(0, int((now - self._fresh_at) * 1000)) if self.stale else 0

    def over_limit(self, now: float) -> bool:
        """Return whether the pod has been without a node for at least the limit."""
        return bool(self._limit) and self._lost_at is not None and now - self._lost_at >= self._limit

    def warnings(self, now: float) -> list[str]:
        """Return a line for the log, once for each outage that exceeds the limit."""
        if self._logged or not self.over_limit(now):
            return []
        self._logged = True
        return [f"no node has been reachable for {self._limit:g} s; the current files are kept"]

    @property
    def due(self) -> float | None:
        """The time of the next warning, or None."""
        return None if self._logged or not self._limit or self._lost_at is None else self._lost_at + self._limit


# -- when to look for a node that has the majority, and when to return ---------------------------------------------
# A node that has lost contact with the leader keeps delivering, but nothing new. Only asking shows whether another node
# is better, so its sidecars greet others while keeping their stream, and switch to one that has the majority. None has
# it while the store has no leader: then they ask less and less often, and switch only to a node that is further ahead.
SEARCH_DELAY_SECONDS: Final = 0.5
"""Delay from a node's report that it is stale until the first candidate is tried. A node reports that two seconds after
it lost the leader. After this delay an election is over, and other isolated nodes know that they are stale too.
"""
SEARCH_SPREAD_SECONDS: Final = 0.5
"""The period over which the sidecars of a stale node spread their first try: at most 3 s after the leader was lost."""
FIRST_PAUSE_SECONDS: Final = 1.0
MAX_PAUSE_SECONDS: Final = 60.0
"""The pause between tries doubles up to this. With 10 000 sidecars and no leader, the remaining nodes then get 160 to
330 greetings a second.
"""
TRIES_BEFORE_STALE_NODE: Final = 2
"""The failed tries after which another stale node is accepted. A slow election should not move thousands of pods."""
RETURN_DELAY_SECONDS: Final = 300.0
"""Minimum time before a sidecar tries to return to its original node; jitter may triple it. By then an intermittent
partition is over, and thousands of sidecars return at a rate of a few per second.
"""


class CandidateSearch:
    """Decides when to try a candidate: to leave a stale node, or later to return to the original one."""

    def __init__(self) -> None:
        self.due: float | None = None
        """The time of the next try, or None."""
        self.home: Route | None = None
        """The original node, which the sidecar left because it was stale."""
        self._stale = False
        """Whether the current node is stale."""
        self._tries = 0
        """The failed tries since the node became stale, which determine the pause."""

    def set_stale(self, now: float, jitter: float, stale: bool) -> None:
        """Reschedule the search after the current node has reported whether it is stale."""
        self._stale = stale
        self._tries = 0
        self.due = (
            now + SEARCH_DELAY_SECONDS + SEARCH_SPREAD_SECONDS * jitter if stale else self._return_time(now, jitter)
        )

    def start_try(self, now: float, timeout_seconds: float) -> None:
        """Record that a try has started. If it has no result within `timeout_seconds`, another one is due."""
        self.due = now + timeout_seconds

    def record_failure(self, now: float, jitter: float) -> None:
        """Schedule the next try after one that found no better node."""
        if not self._stale:
            self.due = self._return_time(now, jitter)
            return
        # The exponent is limited only to prevent an overflow: the pause has reached its maximum by then.
        pause = min(MAX_PAUSE_SECONDS, FIRST_PAUSE_SECONDS * 2.0 ** min(self._tries, 10))
        self._tries += 1
        self.due = now + pause * (0.5 + 0.5 * jitter)

    def record_switch(self, previous: Route | None, current: Route) -> None:
        """Remember the original node after a switch, or forget it on returning there. Call set_stale() next."""
        # After several switches, `home` is still the first node that the sidecar left.
        self.home = None if self.home == current else self.home or previous

    def reset(self) -> None:
        """Stop the search when the stream ends. The next dial takes whichever node answers."""
        self.due = self.home = None
        self._stale = False
        self._tries = 0

    @property
    def is_returning(self) -> bool:
        """Whether the next try is a return to `home`, and not an escape from a stale node."""
        return not self._stale

    def should_switch(self, candidate_is_stale: bool, candidate_is_ahead: bool = False) -> bool:
        """Return whether to switch, in order to leave a stale node or to go home.

        A stale candidate is better only if it has applied more of the log than the pod has seen.
        """
        if candidate_is_stale:
            return self._stale and candidate_is_ahead and self._tries >= TRIES_BEFORE_STALE_NODE
        return self._stale or self.home is not None

    def _return_time(self, now: float, jitter: float) -> float | None:
        """Return when to try the original node again, or None if the sidecar has not left one."""
        return None if self.home is None else now + RETURN_DELAY_SECONDS * (1.0 + 2.0 * jitter)
