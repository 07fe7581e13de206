"""Lets the leader know which members are stale.

A member whose disk hangs or is full stays connected, but applies nothing, so it cannot report on a new version. Its
sidecars move to other members. Canaries and rotations therefore treat it like a member that is disconnected.
"""

from typing import Final

from raftsafe.node.base.ticks import next_tick
from raftsafe.node.raft.node import RaftNode

CHECK_INTERVAL_SECONDS: Final = 0.5


class StalenessAnnouncer:
    """Announces whether this node is stale."""

    def __init__(self, raft: RaftNode) -> None:
        self._raft = raft
        self._announced = False
        """Whether the last announcement said that this node is stale."""

    async def run(self) -> None:
        while True:
            self.announce()
            await next_tick(CHECK_INTERVAL_SECONDS)

    def announce(self) -> None:
        """Tell the other members whether this node is stale, if it is or has just stopped being so.

        A stale node repeats the announcement each time, so that a member that has just connected learns it too.
        """
        stale = self._raft.stale
        if stale or self._announced:
            self._raft.announce(stale=stale)
        self._announced = stale


def current_members(raft: RaftNode, own_name: str) -> set[str]:
    """Return this node, and the connected members that are not stale."""
    stale = {name for name, parts in raft.announcements().items() if parts.get("stale") is True}
    return (set(raft.status().connected) - stale) | {own_name}
