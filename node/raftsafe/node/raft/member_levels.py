"""Track the storage level that each member supports, and decide when the store may move to the next one.

A member stops if it receives data of a level that it does not support. The level therefore rises only after every
member has supported the next one for some hours; until then, any member can be rolled back. A store without data has
nothing to roll back to, and starts at the highest level that all members support. A store below LOWEST_WRITABLE
refuses writes, so it moves to that level without the wait. This module does no I/O.
"""

from collections.abc import Collection

from raftsafe.model.levels import LOWEST_WRITABLE, Level
from raftsafe.node.raft.interfaces import Message
from raftsafe.node.raft.membership import name_of


class MemberLevels:
    """The levels that the members reported in their greetings to this node."""

    def __init__(self, member: str, own_level: int, wait_seconds: float, now: float) -> None:
        """Start with this member's own level. All members must support a level for `wait_seconds` before it is used."""
        self._own_level = own_level
        self._wait_seconds = wait_seconds
        self._supported = {member: (own_level, now)}
        """For each member: (the highest level that it supports, since when)."""

    def greeted(self, member: str, greeting: Message, now: float) -> None:
        """Record the level in a member's greeting. A member that reports none supports only level 1."""
        reads = greeting.get("reads")
        level = reads if type(reads) is int else Level.FIRST
        # Keep the time if the level is unchanged, so that a reconnect does not restart the wait.
        if self._supported.get(member, (0, 0.0))[0] != level:
            self._supported[member] = (level, now)

    def next(self, members: Collection[str], connected: Collection[str], level: int, now: float) -> int | None:
        """Return the level that a store at `level` may move to now, or None."""
        if level >= self._own_level or self.waits_for(members, connected, level, now):
            return None
        return _level_after(level)

    def shared(self, members: Collection[str], connected: Collection[str]) -> int:
        """Return the highest level that all members are known to support; 1 if any of them is disconnected."""
        return min(
            self._supported.get(member, (Level.FIRST, 0.0))[0] if member in connected else Level.FIRST
            for member in members
        )

    def waits_for(self, members: Collection[str], connected: Collection[str], level: int, now: float) -> list[str]:
        """Return messages that explain why the store stays at `level`.

        The list is empty if the level may rise, or if this version supports no higher one.
        """
        if level >= self._own_level:
            return []
        reasons = []
        all_support_since = 0.0
        for member in sorted(members):
            supported, supported_since = self._supported.get(member, (0, 0.0))
            all_support_since = max(all_support_since, supported_since)
            if member not in connected:
                reasons.append(f"{name_of(member)} is not connected")
            elif supported < _level_after(level):
                reasons.append(f"{name_of(member)} runs a version that supports up to level {supported}")
        remaining = all_support_since + self._wait_seconds - now
        if not reasons and remaining > 0 and level >= LOWEST_WRITABLE:
            reasons.append(
                f"all members support level {level + 1}; it rises in {_format_duration(remaining)} if they still do"
            )
        return reasons


def _level_after(level: int) -> int:
    """Return the level that a store rises to next. From LOWEST_WRITABLE on, each level has its own wait."""
    return max(level + 1, LOWEST_WRITABLE)


def _format_duration(seconds: float) -> str:
    """Format a remaining time in hours and minutes, rounded up."""
    minutes = int(seconds // 60) + 1
    return f"{minutes // 60} h {minutes % 60} min" if minutes >= 60 else f"{minutes} min"
