"""Decides how many streams a node sends to the other nodes, and which ones may go. Pure.

A node that has returned, or has just joined, gets no stream from a running pod unless another node gives one up. A
sidecar cannot be sent to a particular node: after GOAWAY it picks any other. So each node with more than the average
gives up a few streams per round, until the nodes are about even.

A sidecar that moves is without a stream for up to 0.1 s and one handshake. If it dials a frozen node, that adds up to 2
s, or 6 s in a large store.
"""

import math
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from raftsafe.node.delivery.subscriber import Subscriber
from raftsafe.node.store.records import Record

SETTLE_SECONDS: Final = 30.0
"""How long the same members must have been able to take streams before any is moved. By then DNS lists a new member,
and the sidecars of a failed one have reconnected."""
STREAMS_PER_MOVE: Final = 1000
"""A node gives up one stream per round for each this many that it has."""
START_GAP_SHARE: Final = 0.2
"""Moving starts when the fullest and the emptiest node differ by this share of the average."""
START_GAP_DEVIATIONS: Final = 3.0
"""The difference must also exceed this many square roots of the average, which random choice alone rarely causes."""
STOP_GAP_SHARE: Final = 0.05
"""Moving stops when the difference is down to this share of the average, or to MIN_GAP_STREAMS."""
MIN_GAP_STREAMS: Final = 3
PROGRESS_TIMEOUT_SECONDS: Final = 15.0
"""If the emptiest node gains nothing for this long, the sidecars cannot reach it, or do not know its address."""
RETRY_SECONDS: Final = 600.0
"""The pause after such an attempt."""


class Load(NamedTuple):
    """What a node announces about its streams. It is sent as an array, so fields may only be appended."""

    streams: int
    is_current: bool
    """False while it has no quorum or is lagging."""
    has_slow_streams: bool
    """Whether some of its streams have the long heartbeat interval of a large store."""


def parse_load(announced: object) -> Load | None:
    """Return an announced load, or None if it is missing or malformed."""
    match announced:
        case [int(streams), bool(is_current), bool(has_slow_streams), *_]:
            return Load(streams, is_current, has_slow_streams)
    return None


class Balancer:
    """Decides for one node. Times are monotonic seconds."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._members: frozenset[str] = frozenset()
        """The members of the last round. Empty if one of them could not take streams."""
        self._settled_at = math.inf
        """From when streams may move between `_members`."""
        self._is_moving = False
        """Whether the difference has exceeded the start threshold, and not yet fallen to the stop threshold."""
        self._best_lowest = 0
        """While moving, the most streams that the emptiest node has had."""
        self._progress_at = 0.0
        """When `_best_lowest` last grew."""
        self._retry_at = 0.0
        """No stream is moved before this time, because the last attempt made no progress."""

    def is_settled(self, now: float) -> bool:
        """Return whether the members of the last round have been able to take streams for SETTLE_SECONDS."""
        return now >= self._settled_at

    def streams_to_move(self, loads: Mapping[str, Load | None], now: float) -> int:
        """Return how many streams this node gives up in this round. `loads` has this node and the connected members."""
        streams = {name: load.streams for name, load in loads.items() if load is not None and load.is_current}
        self._track_members(frozenset(streams if len(streams) == len(loads) else ()), now)
        if not self.is_settled(now) or now < self._retry_at:
            return 0
        average = sum(streams.values()) / len(streams)
        self._track_progress(min(streams.values()), max(streams.values()), average, now)
        own = streams[self._node]
        return math.ceil(own / STREAMS_PER_MOVE) if self._is_moving and own > average else 0

    def _track_members(self, members: frozenset[str], now: float) -> None:
        """Start over if the members have changed."""
        if members != self._members:
            self._members = members
            self._is_moving = False
            self._retry_at = 0.0
            self._settled_at = now + SETTLE_SECONDS if members else math.inf

    def _track_progress(self, lowest: int, highest: int, average: float, now: float) -> None:
        """Start or stop moving, given the streams of the emptiest and the fullest node."""
        gap = highest - lowest
        if gap <= max(MIN_GAP_STREAMS, STOP_GAP_SHARE * average):
            self._is_moving = False
        elif not self._is_moving:
            self._is_moving = gap > max(START_GAP_SHARE * average, START_GAP_DEVIATIONS * math.sqrt(average))
            self._best_lowest = lowest
            self._progress_at = now
        elif lowest > self._best_lowest:
            self._best_lowest = lowest
            self._progress_at = now
        elif now - self._progress_at >= PROGRESS_TIMEOUT_SECONDS:
            self._is_moving = False
            self._retry_at = now + RETRY_SECONDS


def may_move(subscriber: Subscriber, lookup: Callable[[str], Record | None]) -> bool:
    """Return whether a sidecar can reconnect without disturbing anything. `lookup` returns a secret by its name.

    It must have confirmed all that it was sent, and none of its secrets may be in a change that waits for its reports.
    """
    has_work = subscriber.is_queued or subscriber.blocked or subscriber.pending or subscriber.pending_full
    is_confirmed = subscriber.at_ms and not subscriber.error and subscriber.placed == subscriber.versions
    if subscriber.mode == "init" or has_work or not is_confirmed:
        return False
    return not any(_awaits_reports(lookup(name)) for name in (*subscriber.versions, *subscriber.want))


def _awaits_reports(record: Record | None) -> bool:
    """Return whether a secret is in a canary, waits for its applier, or is in a rotation step that waits for pods."""
    if record is None:
        return False
    is_rotating = record.rotation is not None and record.rotation.waits_for_pods
    return record.trying is not None or record.applying is not None or is_rotating
