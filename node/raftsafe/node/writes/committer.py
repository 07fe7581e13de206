"""Commits the commands that a node proposes by itself, and writes their audit lines."""

import functools
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import msgspec

from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.audit.results import changed_secrets
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.commands import Command, RaiseLevel
from raftsafe.node.store.proposing import require_writable
from raftsafe.node.store.store import Store
from raftsafe.node.writes.proposal_tracker import ProposalTracker

COMMIT_TIMEOUT_SECONDS: Final = 2.0


class Result(msgspec.Struct, frozen=True, kw_only=True):
    """The store's result for a command (raftsafe.node.store.store.Store.apply)."""

    ok: bool
    index: int = 0
    """The log index of the change."""
    code: str = ""
    """The error code of a rejection, which `message` and `hint` explain."""
    message: str = ""
    hint: str = ""


class AuditEvent(NamedTuple):
    """The part of an audit line that is known before its command is applied."""

    name: str
    fields: Mapping[str, Any]


class Committer:
    """Commits commands for all the tasks of one node. Call `resolve` after each batch of applied log entries."""

    def __init__(self, raft: RaftNode, store: Store, audit: NodeAudit) -> None:
        self._store = store
        self._audit = audit
        self._tracker = ProposalTracker(raft, store)

    async def commit(
        self, command: Command, event: AuditEvent | None, timeout: float = COMMIT_TIMEOUT_SECONDS
    ) -> Result:
        """Replicate `command`, and write the audit line for `event` if it succeeds.

        Pass no event only for a change that is audited elsewhere, such as in node/duties/change_audit.py.

        Raises Rejected for a command that cannot be encoded, and Retry if the store's level is too low or there is no
        answer. If the command is applied anyway, its line is written when this node learns of that, whichever node
        leads by then.
        """
        # A store without a data key holds no value yet, and needs that key to become ready.
        if self._store.keys and not isinstance(command, RaiseLevel):
            require_writable(self._store.level)
        audit_late = functools.partial(self._write, event, {"late": True})
        answer = await self._tracker.propose(command.rid, encode(command, self._store.level), timeout, audit_late)
        if answer["ok"]:
            self._write(event, {}, answer)
        return msgspec.convert(answer, Result)

    def resolve(self) -> None:
        """Write the audit lines of commands that were applied after `commit` had raised."""
        self._tracker.resolve()

    def _write(self, event: AuditEvent | None, extra: Mapping[str, Any], answer: Mapping[str, Any]) -> None:
        """Write one audit line for each secret that the command changed, unless there is no event.

        `answer` is the store's result, and `extra` has further fields for each line.
        """
        if event is not None:
            for change in changed_secrets(answer):
                fields = {**change.audit_fields(), "index": answer["index"], **event.fields, **extra}
                self._audit.write(event.name, **fields)
