"""Provides a node's time: the host's, unless the other nodes and the API server agree that the host's clock is wrong.

Tokens, validity windows, certificates and every timestamp that a node writes use this time, so a node on a host with a
wrong clock behaves like the others. Each clock is stored as an *offset*: its wall time minus this host's monotonic
time, in milliseconds. A jump of the host's clock is therefore detected by the first reading after it.

TLS always uses the host's clock, so a node that is more than 16 hours off may be unable to connect to the others.
"""

import statistics
from collections.abc import Callable, Collection
from typing import Final

from raftsafe.node.base.clock import Clock

AGREE_MS: Final = 3_000
"""Two clocks agree if they are within this of each other. The API server reports only whole seconds."""
RECOVERED_MS: Final = 2_000
"""An overruled clock must come this close to be trusted again, so that one near the limit does not flap."""
API_SERVER: Final = ""
"""Stands for the API server among the names of peers."""
STEP_MS: Final = 500
"""A smaller difference between two readings is noise."""
PEER_TIME_TTL_SECONDS: Final = 3600.0
"""A peer's time no longer counts if it was last reported this long ago."""


def overruled(own: float, peers: Collection[float], api: float | None, *, alone: bool, limit: float) -> float | None:
    """Return the time to use instead of `own`, or None to keep it.

    `own`, `peers` and `api` are readings of the same moment, in milliseconds, by this host, the other nodes and the API
    server. `limit` is the difference up to which a clock agrees with `own`.

    Each clock has one vote, and a tie changes nothing. If no two clocks agree, the API server decides, because it
    issues the tokens. A clock that agrees with the API server is never overruled, so that two wrong nodes cannot
    outvote a correct one. Neither is the clock of a store's only member (`alone`).
    """
    if (alone and not peers) or (api is not None and abs(api - own) <= limit):
        return None
    own_votes = 1 + sum(abs(peer - own) <= limit for peer in peers)
    disagreeing = sorted(peer for peer in peers if abs(peer - own) > limit)
    # If no peer agrees with this host, the API server's time is used unless a group of clocks has more votes.
    best_time = api if own_votes == 1 else None
    best_votes = own_votes
    for centre in disagreeing:
        group = [peer for peer in disagreeing if abs(peer - centre) <= AGREE_MS]
        group_votes = len(group) + (api is not None and abs(api - centre) <= AGREE_MS)
        if group_votes > best_votes:
            best_time = statistics.median(group)
            best_votes = group_votes
    return best_time


class ClusterClock:
    """A Clock that wraps the host's clock (`machine`) and corrects it.

    `alone()` says whether this is the only member.
    """

    def __init__(self, machine: Clock, alone: Callable[[], bool]) -> None:
        self.machine = machine
        self._alone = alone
        self.now = machine.now
        self.uniform = machine.uniform
        self.token = machine.token
        self._own = self._offset(machine.wall_ms())
        """The offset of the host's clock at the last vote."""
        self._peers: dict[str, tuple[float, float]] = {}
        """By peer: its offset, and when it was reported, in monotonic seconds."""
        self._api: float | None = None
        """The offset of the API server's clock, or None until it has been read."""
        self._override: float | None = None
        """The offset that is used instead of the host's, or None while the host's clock is trusted."""

    def wall_ms(self) -> int:
        """Return the corrected Unix time. If the host's clock has jumped, vote again first."""
        wall_ms = self.machine.wall_ms()
        now_ms = self.now() * 1000
        if abs(wall_ms - now_ms - self._own) > STEP_MS:
            self._vote()
        return wall_ms if self._override is None else round(now_ms + self._override)

    def record_peer_time(self, name: str, wall_ms: int) -> None:
        """Record the time that another node has just reported for its host."""
        self._peers[name] = self._offset(wall_ms), self.now()
        self._vote()

    def record_api_time(self, wall_ms: int) -> None:
        self._api = self._offset(wall_ms)
        self._vote()

    @property
    def correction_ms(self) -> int:
        """Return what is added to the host's clock, which is 0 while that clock is trusted."""
        self._vote()
        return 0 if self._override is None else round(self._override - self._own)

    @property
    def disputed(self) -> frozenset[str]:
        """Return the peers whose clocks disagree with the host's, including API_SERVER if its clock does."""
        self._vote()
        others = {name: offset for name, (offset, _) in self._peers.items()} | {API_SERVER: self._api}
        return frozenset(
            name for name, reported in others.items() if reported is not None and abs(reported - self._own) > AGREE_MS
        )

    @property
    def trouble(self) -> str:
        """Return a one-line description of the problem with the host's clock, or "" if there is none."""
        if correction := self.correction_ms:
            used = self._own + correction
            by_peers = any(abs(offset - used) <= AGREE_MS for offset, _ in self._peers.values())
            whose = "the other nodes'" if by_peers else "the API server's"
            difference = _describe_difference(-correction)
            return f"the clock of this node's host is {difference} {whose}, so the node uses {whose} time"
        if self._api is not None and API_SERVER in self.disputed:
            difference = _describe_difference(self._own - self._api)
            return (
                f"the clock of this node's host is {difference} the API server's, and no majority "
                "shows which is correct: tokens may be rejected"
            )
        return ""

    def _offset(self, wall_ms: int) -> float:
        return wall_ms - self.now() * 1000

    def _vote(self) -> None:
        """Drop outdated peer reports, and vote on which offset to use. Small changes are ignored as noise."""
        self._own = self._offset(self.machine.wall_ms())
        since = self.now() - PEER_TIME_TTL_SECONDS
        # Each report is (offset, when it was reported).
        self._peers = {name: report for name, report in self._peers.items() if report[1] > since}
        peers = [offset for offset, _ in self._peers.values()]
        limit = AGREE_MS if self._override is None else RECOVERED_MS
        offset_to_use = overruled(self._own, peers, self._api, alone=self._alone(), limit=limit)
        if offset_to_use is None or self._override is None or abs(offset_to_use - self._override) > STEP_MS:
            self._override = offset_to_use


def _describe_difference(ahead_ms: float) -> str:
    """Describe a clock difference, for example "12 s ahead of"."""
    return f"{abs(ahead_ms) / 1000:.0f} s {'ahead of' if ahead_ms > 0 else 'behind'}"
