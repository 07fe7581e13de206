"""Proposes commands, and finds out later what became of those that got no answer.

A proposal can time out, or outlive its leader, and still be committed. The proposer then sees its request ID in the
local store, so it can write the audit line that only it has the details for.
"""

import asyncio
from collections.abc import Callable
from typing import Any, Final, NamedTuple

import msgspec

from raftsafe.model.errors import UNKNOWN_OUTCOME, Retry
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.store.store import Store

MAX_PENDING: Final = 4096
"""Unanswered proposals that are tracked. Beyond that, the oldest is forgotten."""

OnApplied = Callable[[dict[str, Any]], None]
"""Receives the result of a command that was applied successfully after its proposer had stopped waiting."""


class _Pending(NamedTuple):
    on_applied: OnApplied
    forget_at: int
    """The log index after which the command is assumed to be lost."""


class ProposalTracker:
    """Tracks unanswered proposals. Call `resolve` after each batch of applied log entries."""

    def __init__(self, raft: RaftNode, store: Store) -> None:
        self._raft = raft
        self._store = store
        self._pending: dict[bytes, _Pending] = {}  # by request ID, oldest first

    async def propose(self, rid: bytes, command: bytes, timeout: float, on_applied: OnApplied) -> dict[str, Any]:
        """Replicate an encoded command, and return the store's result, which can be a rejection.

        If this raises Retry or is canceled, and the command is applied anyway, `on_applied` is called once."""
        try:
            result: dict[str, Any] = msgspec.msgpack.decode(await self._raft.propose(command, timeout))
        except Retry as error:
            if error.subcode == UNKNOWN_OUTCOME:  # after any other error, the command is in no log
                self.track(rid, on_applied)
            raise
        except asyncio.CancelledError:
            self.track(rid, on_applied)
            raise
        return result

    def track(self, rid: bytes, on_applied: OnApplied) -> None:
        """Call `on_applied` once if the command with this request ID succeeds, or has succeeded already."""
        if (packed := self._store.answered(rid)) is not None:
            self._pending.pop(rid, None)
            _report(packed, on_applied)
            return
        # The store remembers a request ID for `limits.sessions` log entries.
        self._pending[rid] = _Pending(on_applied, self._store.index + self._store.limits.sessions)
        if len(self._pending) > MAX_PENDING:
            del self._pending[next(iter(self._pending))]

    def resolve(self) -> None:
        """Report the tracked commands that the local store has applied, also through a snapshot."""
        for rid, pending in list(self._pending.items()):
            if (packed := self._store.answered(rid)) is not None:
                del self._pending[rid]
                _report(packed, pending.on_applied)
            elif self._store.index > pending.forget_at:
                del self._pending[rid]


def _report(packed: bytes, on_applied: OnApplied) -> None:
    """Pass a packed result to `on_applied` if its command succeeded."""
    result = msgspec.msgpack.decode(packed)
    if result["ok"]:
        on_applied(result)
