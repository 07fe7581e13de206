"""Recovers a store that has lost a majority of its disks, from the local copy of one surviving node.

The caller first inspects the survivor, to see what may be missing. The recovery request then names that member and the
end of its log, so it applies only to the state that was inspected. If the remaining disks could still form a majority,
the request must also say which of them are gone.

A voter is *emptied* if its pod came back with a new disk, and *gone* if it is emptied or the caller says that its disk
is lost.
"""

import contextlib
from collections.abc import Collection
from typing import Final

from raftsafe.model.api.answers_cluster import Recovering, Survivor
from raftsafe.model.api.requests import Nothing, Recover
from raftsafe.model.basic import MAX_INT
from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.api import context
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.raft.status import RaftStatus
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import decode

MAX_LISTED_NAMES: Final = 100
"""The most secrets with unconfirmed changes that a response names."""
MAX_PROBES: Final = 8
PROBE_SECONDS: Final = 0.25
"""All probes together take longer than a leader, and then its follower, need to notice a lost majority."""


async def inspect_survivor(api: AdminApi, call: Call[Nothing, Nothing]) -> Survivor:
    """Report where this node's log ends, and which later changes may be missing or unconfirmed."""
    status = await _status_after_probing(api.services.raft)
    store = api.services.store
    # These commands are in this node's log but not applied, so they may never have been committed.
    unsure = [decode(data) for data in api.services.raft.unapplied_commands()]
    change_times_ms = [command.t for command in unsure]
    change_times_ms += [record.updated_ms for record in store.list(limit=MAX_INT)]
    names = sorted({name for command in unsure for name in _secret_names(command)})
    return Survivor(
        node=status.name,
        member=status.member,
        voters=status.voters,
        emptied=status.emptied,
        quorum=status.quorum,
        lost=_is_majority_lost(status, status.emptied),
        index=status.last_index,
        last_term=status.last_term,
        missing=max(0, status.commit_index - status.last_index),
        unsure=len(unsure),
        unsure_names=tuple(names[:MAX_LISTED_NAMES]),
        secrets=len(store),
        changed_ms=max(change_times_ms, default=0),
        in_touch_ms=status.in_touch_ms,
        # Not the end of the log: a later leader may have committed other entries at the indexes after `applied`.
        pods_ahead=api.services.sidecars.pods_ahead(status.applied),
        with_applier=len(store.with_applier()),
    )


async def _status_after_probing(raft: RaftNode) -> RaftStatus:
    """Return Raft's status once a majority has responded, or the node has noticed that none does.

    `quorum` stays true for a few election timeouts after the majority is lost. If the probes are inconclusive it stays
    true, which prevents a recovery.
    """
    for _ in range(MAX_PROBES):
        if not raft.status().quorum:
            break
        with contextlib.suppress(Retry):
            await raft.read_barrier(PROBE_SECONDS)
            break
    return raft.status()


def _secret_names(command: commands.Command) -> list[str]:
    """Return the names of the secrets that a command changes."""
    if isinstance(command, commands.Batch):
        return [change.name for change in command.changes]
    if isinstance(command, commands.NoteVerified):  # the store finds that out again by itself
        return []
    store_wide = commands.AddKey | commands.ReplaceKey | commands.Reseal | commands.RaiseLevel | commands.SetQuota
    return [] if isinstance(command, store_wide) else [command.name]


def _is_majority_lost(status: RaftStatus, gone: Collection[str]) -> bool:
    """Return whether the voters that are not `gone` are too few for a majority. False if no voters are known."""
    left = [name for name in status.voters if name not in gone]
    return bool(status.voters) and 2 * len(left) <= len(status.voters)


async def recover(api: AdminApi, call: Call[Recover, Nothing]) -> Recovering:
    """Make this node restart as the only member of a store with its local copy, and respond before it does.

    Raises Rejected or Retry unless the store is lost and this is the inspected node and log.
    """
    body = call.body
    status = await _status_after_probing(api.services.raft)
    # Take the names from the voters, so that the audit line never repeats input from the request.
    gone = [name for name in status.voters if name in {*status.emptied, *body.gone}]
    context.current().details |= {"survivor": status.member, "voters_before": status.voters, "gone": gone}
    if body.member != status.member:
        raise Retry(
            f"{status.name} is not the node to recover from",
            hint="send the request to the node that is named in the body",
        )
    if status.quorum:
        raise Rejected(
            "the store has a quorum, so there is nothing to recover", code="conflict", hint="check `safe status`"
        )
    if body.index != status.last_index:
        raise Rejected(
            "this node's log has advanced since it was checked", code="conflict", hint="run `safe recover` again"
        )
    if not _is_majority_lost(status, {*status.emptied, *body.gone}):
        left = sorted({*status.voters} - {*status.emptied, *body.gone, status.name})
        raise Rejected(
            f"the disks of {', '.join(left)} may still hold the store",
            code="conflict",
            hint="start these nodes and wait; if their volumes are permanently lost, pass --gone NAME for each",
        )
    context.current().index = status.last_index
    api.services.start_recovery()
    return Recovering(node=status.name, index=status.last_index)
