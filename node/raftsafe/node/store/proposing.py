"""Checks and adjusts a command against the node's local state before it is proposed. Nothing here is replicated."""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from raftsafe.model.errors import Rejected, Retry, level_too_low
from raftsafe.model.levels import Level
from raftsafe.node.store import canary_transitions as canaries
from raftsafe.node.store import commands as c
from raftsafe.node.store.canary import Wave
from raftsafe.node.store.command_bytes import decode
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store

_REMOVALS: Final = (c.Revoke, c.Delete, c.Purge, c.Undo)
_UPKEEP: Final = (c.Admit, c.Resume, c.NoteRotation, c.NoteApplier, c.AddKey, c.ReplaceKey, c.RaiseLevel, c.SetQuota)
"""These have a few bytes each, and a store needs them to start, or to finish what it has begun."""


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


def promotion(record: Record, origin: c.Origin, if_version: int | None, level: int) -> c.Admit:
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
    # Below EVIDENCE, the store knows only whether any pod or service account has been admitted.
    has_admitted = canary.wave > Wave.ONE_POD or bool(canary.pods or canary.accounts)
    untried = level >= Level.MARKS and not (canary.tried if level >= Level.EVIDENCE else has_admitted)
    return c.Admit(**origin, name=name, index=record.index, wave=Wave.OVER, untried=untried)


def with_settled_attributes(get: Callable[[str], Record | None], command: c.Command) -> c.Command:
    """Fill in the attributes that a put for all pods leaves unchanged, from the settled version.

    Below level CHANGE_RULES, the store would otherwise take them from the version on trial.
    """

    def spelled_out(put: c.Put) -> c.Put:
        """Return the put with the settled version's attributes filled in, if it replaces a running canary for all
        pods.
        """
        record = get(put.name)
        if put.canary or record is None or record.trying is None:
            return put
        return replace(put, attributes=put.attributes.over(record.trying.attributes))

    if isinstance(command, c.Batch):
        changes = tuple(spelled_out(part) if isinstance(part, c.Put) else part for part in command.changes)
        return replace(command, changes=changes)
    return spelled_out(command) if isinstance(command, c.Put) else command


def check_unmarked(get: Callable[[str], Record | None], command: c.Command) -> None:
    """Refuse changes to a secret with a canary that a store below level MARKS would apply incorrectly.

    The transitions of those levels cannot be corrected, because older nodes apply them too. Raises Rejected for what
    level MARKS also refuses, and Retry for what needs that level.
    """
    for part in c.parts_of(command):
        if isinstance(part, (c.Put, c.PatchMeta)) and (record := get(part.name)) and record.canary is not None:
            _check_change_during_canary(record, part)


def _check_change_during_canary(record: Record, command: c.Put | c.PatchMeta) -> None:
    """Do `check_unmarked` for one change. A patch is tried with the rules of level MARKS, only to see if it raises."""
    if isinstance(command, c.PatchMeta):
        if not record.deleted:
            canaries.patch(record, command, Level.MARKS)
    elif command.canary and record.deleted:
        raise level_too_low(
            f"{record.name} was deleted before its last canary passed; "
            f"another canary requires store level {Level.MARKS}",
            hint="undelete it first, put it without a canary, or wait: `safe status` shows when the level rises",
        )
    elif command.canary and canaries.in_last_wave(record):
        raise Retry(
            f"the canary of {record.name} is in its last wave, and has not passed yet",
            hint=f"wait until it ends, or undo it: `safe rollout undo {record.name}`",
            after=1,
        )
