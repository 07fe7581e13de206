"""Commits what a leader adds to the log by itself: a new store's first data key, the next storage level once all
members can read it, and the default quota from the nodes' settings.
"""

import contextlib
import functools
from collections.abc import Callable, Mapping
from typing import Final

from raftsafe.model.errors import Retry
from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.model.quota import INSTALLED, RESOURCES, Limit, Resource
from raftsafe.node.base.clock import Clock
from raftsafe.node.base.ticks import next_tick
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.store import commands
from raftsafe.node.store.levels import RELEASES
from raftsafe.node.store.store import Store
from raftsafe.node.writes.committer import AuditEvent, Committer

CHECK_INTERVAL_SECONDS: Final = 1.0
KEYLESS_INTERVAL_SECONDS: Final = 0.2
"""The shorter interval that applies until the store has a data key, because nobody can write before that."""
MEMBER_WAIT_SECONDS: Final = 60.0
"""How long a new store waits for a missing member before it starts at LOWEST_WRITABLE, which it keeps for hours. The
first leader may not have reached everyone: cluster DNS caches for 30 s that a new pod's name did not exist.
"""


def _audit_event(command: commands.Command) -> AuditEvent | None:
    """Return the audit event for a change of the default quota. Levels and keys are audited in
    node/duties/change_audit.py.
    """
    if isinstance(command, commands.SetQuota):
        return AuditEvent("cluster.quota", {"limits": {resource: limit for _, resource, limit in command.limits}})
    return None


class LeaderDuties:
    """Runs on every node, and acts while that node leads. A command that two leaders propose has no second effect.

    `name` is this node's name, and `quota` is the default quota in its settings.
    """

    def __init__(
        self,
        raft: RaftNode,
        store: Store,
        committer: Committer,
        new_data_key: Callable[[int], bytes],
        clock: Clock,
        name: str,
        quota: Mapping[Resource, Limit],
    ) -> None:
        self._raft = raft
        self._store = store
        self._committer = committer
        self._new_data_key = new_data_key
        self._origin = functools.partial(commands.node_origin, clock, name)
        self._clock = clock
        self._quota = quota
        self._wait_until: float | None = None
        """When a new store stops waiting for missing members, in monotonic seconds. None until the wait starts."""

    async def run(self) -> None:
        while True:
            await self.reconcile()
            await next_tick(CHECK_INTERVAL_SECONDS if self._store.keys else KEYLESS_INTERVAL_SECONDS)

    async def reconcile(self) -> None:
        """Commit the next command that is due, if this node leads."""
        if self._raft.leading and (command := self._next_command()) is not None:
            with contextlib.suppress(Retry):  # the next pass tries again
                await self._committer.commit(command, _audit_event(command))

    def _next_command(self) -> commands.Command | None:
        """Return the next command that the store needs, if any: a higher level, the quota, or a data key."""
        keyless = not self._store.keys  # so no value was ever written
        if (level := self._raft.next_level(unwritten=keyless)) is not None:
            return self._rise_to(level)
        is_writable = self._store.level >= LOWEST_WRITABLE
        limits = tuple((INSTALLED, resource, self._quota.get(resource)) for resource in RESOURCES)
        if is_writable and any(self._store.quotas.get((scope, resource)) != limit for scope, resource, limit in limits):
            return commands.SetQuota(limits=limits, **self._origin())
        if not keyless or self._is_waiting_for_members():
            return None
        # A missing member must not keep a new store from taking writes. If it is too old, its peers will refuse it.
        if not is_writable and self._raft.lowest_level() >= LOWEST_WRITABLE:
            return self._rise_to(LOWEST_WRITABLE)
        return commands.AddKey(generation=1, wrapped=self._new_data_key(1), **self._origin())

    def _rise_to(self, level: int) -> commands.RaiseLevel:
        return commands.RaiseLevel(level=level, release=RELEASES[level], **self._origin())

    def _is_waiting_for_members(self) -> bool:
        """Return whether a new store should still wait for members that are not connected.

        The first call starts the wait.
        """
        status = self._raft.status()
        now = self._clock.now()
        if self._wait_until is None:
            self._wait_until = now + MEMBER_WAIT_SECONDS
        missing = {*status.voters, *status.learners} - {status.name, *status.connected}
        return bool(missing) and now < self._wait_until
