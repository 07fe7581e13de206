"""Checks and builds commands against the node's local state before they are proposed. Nothing here is replicated."""

from typing import Final

from raftsafe.model.errors import LEVEL_TOO_LOW, Rejected, Retry
from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.node.store import commands as c
from raftsafe.node.store.canary import Wave
from raftsafe.node.store.command_bytes import decode
from raftsafe.node.store.levels import RELEASES
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store

_REMOVALS: Final = (c.Revoke, c.Delete, c.Purge, c.Undo)
_UPKEEP: Final = (c.Admit, c.Resume, c.NoteRotation, c.NoteApplier, c.AddKey, c.ReplaceKey, c.RaiseLevel, c.SetQuota)
"""These have a few bytes each, and a store needs them to start, or to finish what it has begun."""


def require_writable(level: int) -> None:
    """Raise Retry if a store at `level` takes no changes from this version."""
    if level < LOWEST_WRITABLE:
        raise Retry(
            f"the store is at level {level}, and accepts no changes until it has risen to level {LOWEST_WRITABLE}",
            hint=f"finish the upgrade of all store nodes: the level rises as soon as each is connected and runs "
            f"{RELEASES[LOWEST_WRITABLE]} or newer",
            after=5,
            subcode=LEVEL_TOO_LOW,
        )


def is_essential(store: Store, data: bytes) -> bool:
    """Return whether the encoded command must be accepted even when the volumes are full.

    That includes the retry of an applied request, because a refusal would claim that nothing was changed.
    """
    try:
        command = decode(data)
    except Rejected:
        return False
    parts = c.parts_of(command)
    return all(isinstance(part, _REMOVALS + _UPKEEP) for part in parts) or store.answered(command.rid) is not None


def promotion(record: Record, origin: c.Origin, if_version: int | None) -> c.Admit:
    """Build the command that ends a canary early, as if it had passed. Raises Rejected."""
    name = record.name
    version = record.version
    canary = record.trying
    if if_version not in (None, version):
        raise Rejected(f"{name} has version {version}, not {if_version}", code="conflict", hint="check it again")
    if canary is None:
        hint = f"`safe history {name}` shows whether the last one was undone"
        raise Rejected(f"{name} has no canary in progress", code="conflict", hint=hint)
    if not record.attributes.is_within_window(c.time_ms(origin)):
        message = f"version {version} of {name} is outside its validity window, so all pods would lose the secret"
        raise Rejected(message, code="conflict", hint="change the window with `safe patch`, or undo the canary")
    return c.Admit(**origin, name=name, index=record.index, wave=Wave.OVER, untried=not canary.tried)
