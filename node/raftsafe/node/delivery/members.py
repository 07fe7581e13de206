"""Exchanges announcements about streams with the other store nodes, and acts on them.

Each member announces its pods and its load. From those, a node learns which pods of a lost member have not reconnected
(orphans.py), whether the store is large enough for slow heartbeats, and whether to give up streams (balance.py).

A pod that connected in a lost member's last second may be unknown to the others. A user who may not list pods then
misses it.
"""

import asyncio
from collections import deque
from collections.abc import Mapping
from typing import Final

from raftsafe.node.base.clock import Clock
from raftsafe.node.base.ticks import next_tick
from raftsafe.node.delivery import orphans
from raftsafe.node.delivery.balance import SETTLE_SECONDS, Balancer, Load, may_move, parse_load
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.server import DeliveryServer
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.store.store import Store

ROUND_SECONDS: Final = 0.5
PODS_PER_INTERVAL_SECOND: Final = 2000
"""With many pods, the pause between two lists grows at this rate, so that building them takes little of the time."""
SLOW_STREAMS_PER_ROUND: Final = 10
"""How many streams with slow heartbeats are reopened per round in a store that is no longer large."""
MAX_CHECKED_NAMES: Final = 5000
"""How many secrets are looked up per round to find streams that may move. That takes a few milliseconds."""
NAMES_PER_STREAM: Final = 10
"""Checking a stream costs as much as looking up this many secrets, in addition to its own."""
SLOW_FAILOVER_SECONDS: Final = 20.0
"""How much longer a sidecar with slow heartbeats may need to leave a silent node."""


class Members:
    """Runs the exchange on one node."""

    def __init__(self, raft: RaftNode, store: Store, hub: Hub, server: DeliveryServer, clock: Clock, name: str) -> None:
        self._raft = raft
        self._store = store
        self._hub = hub
        self._server = server
        self._clock = clock
        self._name = name
        self._balancer = Balancer(name)
        # The state of this node, and the hub's turnover, at the last announcement.
        self._announced: object = None
        self._announced_turnover = (0, 0)
        self._next_list_at = 0.0
        """The pods are not announced again before this monotonic time."""
        self._lists: Mapping[str, object] = {}
        """The packed list of pods of each member, as of the last round."""
        self._last_loads: dict[str, Load] = {}
        """The last load that each member announced, even if it has disconnected since."""
        self._large_at = clock.now()
        """When the store was last seen to be large."""
        self._candidates: deque[int] = deque()
        """The subscribers that are next to be considered for a move, oldest first."""

    def extra_failover_seconds(self, member: str) -> float:
        """Return how much longer than usual the sidecars of a member may take to notice that it has gone silent."""
        load = self._last_loads.get(member)
        return SLOW_FAILOVER_SECONDS if load is not None and load.has_slow_streams else 0.0

    async def run(self) -> None:
        while True:
            await self.run_round()
            await next_tick(ROUND_SECONDS)

    async def run_round(self) -> None:
        """Announce this node's streams if they have changed, read the other members' announcements, and act on them."""
        now = self._clock.now()
        connected = self._raft.connected
        own = Load(len(self._hub), not self._raft.stale, self._server.has_slow_streams)
        self._announce(own, connected, now)
        announced = self._raft.announcements()
        present = {self._name, *connected}
        lists = {name: parts.get("pods") for name, parts in announced.items()}
        self._server.orphans.update(lists, present, self._clock.wall_ms())
        if lists != self._lists:
            self._lists = lists
            limit = self._server.limits.large_store_pods
            # A node that has too many pods by itself need not unpack the lists, which are long then.
            self._server.is_large_store = self._server.pod_count > limit or orphans.has_more_pods(lists.values(), limit)
        if self._server.is_large_store:
            self._large_at = now
        loads = {name: parse_load(parts.get("load")) for name, parts in announced.items() if name in present}
        self._last_loads |= {name: load for name, load in loads.items() if load is not None}
        await self._move_streams({**loads, self._name: own}, now)

    def _announce(self, own: Load, connected: frozenset[str], now: float) -> None:
        """Announce this node's pods and load. A change of only its pods may have to wait."""
        # `turnover` changes whenever the list of this node's pods does. A newly connected member needs the list too.
        state = (connected, own.is_current, own.has_slow_streams)
        turnover = self._hub.turnover
        if state != self._announced or (turnover != self._announced_turnover and now >= self._next_list_at):
            self._announced = state
            self._announced_turnover = turnover
            self._next_list_at = now + own.streams / PODS_PER_INTERVAL_SECOND
            self._raft.announce(pods=orphans.pack(self._hub.served_pods()), load=tuple(own))

    async def _move_streams(self, loads: Mapping[str, Load | None], now: float) -> None:
        """Give up a few streams to even out the load, or to give them the short heartbeat interval again."""
        is_small_again = self._server.has_slow_streams and now - self._large_at >= SETTLE_SECONDS
        if count := self._balancer.streams_to_move(loads, now):
            chosen = self._choose(count, only_slow=False)
            reason = "other nodes have fewer streams"
        elif is_small_again and self._balancer.is_settled(now):
            chosen = self._choose(SLOW_STREAMS_PER_ROUND, only_slow=True)
            reason = "the heartbeat interval has changed"
        else:
            return
        await asyncio.gather(*(self._move(subscriber_id, reason) for subscriber_id in chosen))

    def _choose(self, count: int, *, only_slow: bool) -> list[int]:
        """Return the IDs of up to `count` subscribers that may move.

        Each call continues where the last one stopped, so that streams which must stay do not hide the others.
        """
        self._candidates = self._candidates or deque(self._hub.subscriber_ids())
        chosen: list[int] = []
        checked_names = 0
        while len(chosen) < count and self._candidates and checked_names < MAX_CHECKED_NAMES:
            subscriber = self._hub.subscriber(self._candidates.popleft())
            if subscriber is None or (only_slow and not self._server.is_slow_stream(subscriber.id)):
                continue
            checked_names += NAMES_PER_STREAM + len(subscriber.versions) + len(subscriber.want)
            if may_move(subscriber, self._store.get):
                chosen.append(subscriber.id)
        return chosen

    async def _move(self, subscriber_id: int, reason: str) -> None:
        """Ask a sidecar to reconnect, unless it could not return to this node or a change has arrived meanwhile.

        An open stream outlasts an outage of the API server, whereas a new one may be rejected.
        """
        if not await self._server.would_admit(subscriber_id):
            return
        subscriber = self._hub.subscriber(subscriber_id)
        if subscriber is not None and not self._hub.busy and may_move(subscriber, self._store.get):
            self._server.send_away(subscriber_id, reason)
