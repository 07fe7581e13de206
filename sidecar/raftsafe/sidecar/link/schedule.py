"""Decides which addresses to dial, in which order, and when. Pure.

The aims are to spread sidecars over all store nodes, to leave a failed node at once, and to limit the dial rate when
all nodes are down.

A *refusal* is a node's answer that it does not accept this sidecar. An *init run* is a sidecar in an init container,
which exits instead of retrying forever.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from raftsafe.sidecar.settings.environment import Node

FAILOVER_SPREAD_SECONDS: Final = 0.1
"""The period over which the sidecars of a failed node spread their dials. A failover may take one second, and thousands
of dials in the same millisecond would stall the remaining nodes.
"""
FIRST_BACK_OFF_SECONDS: Final = 0.05
MAX_BACK_OFF_SECONDS: Final = 2.0
"""With 10 000 sidecars and every node down, this allows 5000 to 10 000 refused connections a second."""
MAX_DOUBLINGS: Final = 6
"""Bounds the exponent of the backoff, which has reached its maximum by then."""
MIN_REFUSALS: Final = 3
"""Minimum consecutive refusals before the store's answer counts, because one name may stand for several nodes."""
REFUSED_PAUSE_SECONDS: Final = 30.0
"""Maximum pause once every node has refused without a retry time. An operator has to fix the cause."""
MIN_WAIT_SECONDS: Final = 0.1
"""Minimum pause before a pod that waits for a canary asks again, whatever time the node has named."""
AVOID_SECONDS: Final = 10.0
"""How long an address that failed, hung or refused is tried after all others."""
MAX_AVOIDED_ROUTES: Final = 64
SLOW_HEARTBEAT_SECONDS: Final = 10.0
"""Only a large store gives a stream a heartbeat interval this long."""


class Route(NamedTuple):
    """One IP address of one entry of SAFE_NODES."""

    node: Node
    address: str

    def __str__(self) -> str:
        return str(self.node) if self.node.host == self.address else f"{self.node} ({self.address})"


class Dial(NamedTuple):
    """The action of connecting to the first node that answers, in the order of dial_order()."""

    nodes: tuple[Node, ...]
    avoided: tuple[Route, ...]
    """Routes to try last, in this order."""
    jitter: float
    suggested: tuple[Route, ...] = ()
    """Addresses that the previous node suggested, in addition to those from DNS."""
    never: Route | None = None
    """The route not to dial, because the current stream uses it."""
    is_small_store: bool = False
    """Whether the last stream showed that too few sidecars are connected to keep a node busy for long."""


def dial_order(
    routes: Iterable[Route], avoided: tuple[Route, ...], jitter: float, never: Route | None = None
) -> list[Route]:
    """Return the routes in dial order: a rotation chosen by `jitter`, followed by the avoided routes.

    Avoided routes are still dialed, because there may be no other node. An address and port that has two names occurs
    once.
    """
    by_address = {(route.address, route.node.port): route for route in sorted(routes, key=str)}
    if never is not None:
        by_address.pop((never.address, never.node.port), None)
    avoided_routes = [
        by_address.pop(key) for route in avoided if (key := (route.address, route.node.port)) in by_address
    ]
    preferred = list(by_address.values())
    start = min(int(jitter * len(preferred)), len(preferred) - 1) if preferred else 0
    return preferred[start:] + preferred[:start] + avoided_routes


class DialSchedule:
    """Tracks which addresses to avoid, and how long to back off between dials."""

    def __init__(self, nodes: tuple[Node, ...]) -> None:
        self._nodes = nodes
        self._avoided: dict[Route, float] = {}
        """The time until which each avoided route is tried last."""
        self._failures = 0
        """The failures since the last stable stream, which determine the backoff."""
        self._suggested: tuple[Route, ...] = ()
        """The addresses of other nodes that a stopping node has sent."""
        self._is_small_store = False
        self.current: Route | None = None
        """The route of the latest connection."""
        self.refusals = 0
        """Consecutive refusals since a node last accepted the sidecar."""

    def avoided(self, now: float) -> tuple[Route, ...]:
        """Return the routes that are still avoided, starting with the one that expires first."""
        self._avoided = {route: until for route, until in self._avoided.items() if until > now}
        return tuple(sorted(self._avoided, key=lambda route: self._avoided[route]))

    def dial(self, now: float, jitter: float) -> Dial:
        """Return the action that dials any node."""
        return Dial(self._nodes, self.avoided(now), jitter, self._suggested, is_small_store=self._is_small_store)

    def dial_candidate(self, now: float, jitter: float, home: Route | None) -> Dial:
        """Return a Dial for a second connection, with which the sidecar looks for a better node than its current one.

        `home` is a node that the sidecar left earlier and wants to return to. If it is given, only it is dialed.
        Otherwise, any node but the current one is.
        """
        if home is not None:
            return Dial((), (), jitter, (home,))
        return Dial(self._nodes, self.avoided(now), jitter, self._suggested, self.current)

    def set_current(self, route: Route) -> None:
        self.current = route

    def avoid(self, now: float, seconds: float = AVOID_SECONDS, route: Route | None = None) -> None:
        """Try a route last for the given time. The default is the current route."""
        route = route or self.current
        if route is not None and (route in self._avoided or len(self._avoided) < MAX_AVOIDED_ROUTES):
            self._avoided[route] = max(now + seconds, self._avoided.get(route, 0.0))

    def suggest(self, addresses: Iterable[str]) -> None:
        """Remember addresses of other nodes that the current node suggests, until a node accepts the sidecar."""
        if self.current is not None:
            self._suggested = tuple(Route(self.current.node, address) for address in addresses)

    def back_off(self, jitter: float) -> float:
        """Count a failure, and return the seconds until the next dial.

        The delay doubles from 50 ms to 2 s, and `jitter` shortens it by up to half.
        """
        maximum = min(MAX_BACK_OFF_SECONDS, FIRST_BACK_OFF_SECONDS * (1 << min(self._failures, MAX_DOUBLINGS)))
        self._failures += 1
        return maximum * (0.5 + 0.5 * jitter)

    def reset_back_off(self) -> None:
        """Reset the backoff after a stable stream."""
        self._failures = 0

    def record_welcome(self, heartbeat_seconds: float = SLOW_HEARTBEAT_SECONDS) -> None:
        """Forget earlier refusals and suggested addresses, because a node has accepted the sidecar."""
        self.refusals = 0
        self._suggested = ()
        self._is_small_store = heartbeat_seconds < SLOW_HEARTBEAT_SECONDS

    def record_wait(self, retry_seconds: float, jitter: float) -> float:
        """Return the seconds after which a pod that waits for a canary asks again. The node works, so nothing grows."""
        self._failures = 0
        self.refusals = 0
        return max(retry_seconds, MIN_WAIT_SECONDS) * (1.0 + 0.2 * jitter)

    def record_refusal(self, retry_seconds: float, jitter: float) -> tuple[float, bool]:
        """Count a refusal. Return the minimum seconds to wait, and whether an init run should give up.

        While another node may still accept the sidecar, only the normal backoff applies. `retry_seconds` is the node's
        hint, or 0 if retrying soon is useless.
        """
        self.refusals += 1
        if self.refusals < max(len(self._nodes), MIN_REFUSALS):
            return 0.0, False
        if retry_seconds:
            # Wait up to a fifth longer, so that refused sidecars do not all return at once.
            return retry_seconds * (1.0 + 0.2 * jitter), False
        return REFUSED_PAUSE_SECONDS * (0.5 + 0.5 * jitter), True
