"""Changes that a store below level 5 would get wrong, and that are therefore not proposed.

Its transitions cannot change, since older nodes apply them too. The proposer checks its local copy instead.
"""

from __future__ import annotations

from collections.abc import Callable

from node.errors import Rejected, Retry
from node.store import canary_transitions as canaries
from node.store import commands as c
from node.store.outcomes import Refused
from node.store.records import Record


def check(get: Callable[[str], Record | None], command: c.Command) -> None:
    """Raises Rejected for what level 5 refuses too, and Retry for what needs that level."""
    for part in command.changes if isinstance(command, c.Batch) else (command,):
        if isinstance(part, (c.Put, c.PatchMeta)) and (record := get(part.name)) and record.canary is not None:
            _check(record, part)


def _check(record: Record, command: c.Put | c.PatchMeta) -> None:
    if isinstance(command, c.PatchMeta):
        try:
            canaries.patched(record, command, checked=not record.deleted)
        except Refused as refused:
            raise Rejected(refused.answer["message"], hint=refused.answer["hint"]) from None
    elif command.canary and record.deleted:
        raise Retry(
            f"{record.name} was deleted before its last canary passed; another canary needs a store of level 5",
            hint="undelete it first, put it without a canary, or wait: `safe status` says when the level rises",
            after=60,
        )
    elif command.canary and canaries.in_last_wave(record):
        raise Retry(
            f"the canary of {record.name} is in its last wave, and has not passed yet",
            hint=f"wait until it ends, or undo it: `safe rollout undo {record.name}`",
            after=1,
        )
