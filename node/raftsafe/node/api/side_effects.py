"""Refuses a write that would withdraw a value, hide the new one or revive grants, although it does not say so. Pure.

`refuse` judges the outcome that the command would have. So one check serves a put, a patch, an apply and a SafeSecret.
The public `check_` functions judge a request instead, because its `allow_suspicious` waives them.
"""

from collections.abc import Set
from typing import Final

from raftsafe.model import shell, suspicious
from raftsafe.model.api import routes
from raftsafe.model.attributes import NONE, Attributes
from raftsafe.model.errors import Rejected
from raftsafe.node.store import commands
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.sidecar.wire import names

_ACTIONS: Final = frozenset(route.action for route in (routes.PUT_SECRET, routes.PATCH_SECRET, routes.APPLY))

type _Write = commands.Put | commands.PatchMeta


def are_possible(store: Store, action: str, command: commands.Command) -> bool:
    """Return whether the command of a request for this `action` needs `refuse`. The common write is spared its cost."""
    return action in _ACTIONS and any(_is_at_risk(store.get(write.name), write) for write in _writes_in(command))


def _writes_in(command: commands.Command) -> list[_Write]:
    return [part for part in commands.parts_of(command) if isinstance(part, commands.Put | commands.PatchMeta)]


def _is_at_risk(record: Record | None, write: _Write) -> bool:
    is_plain = record is None or (record.attributes is NONE and not (record.deleted or record.differs_by_pod))
    if is_plain and write.attributes is NONE:
        return False
    if write.attributes.starts_after(write.t):
        return True
    return record is not None and not (record.is_valid(write.t) and record.settled().is_valid(write.t))


def refuse(store: Store, command: commands.Command, *, is_safesecret: bool) -> None:
    """Raise Rejected if a part of the command has such an effect. The local copy must be current."""
    if store.answered(command.rid) is not None:  # a retry gets its first result
        return
    changed = store.foresee(command)  # empty if the store refuses it, whose own error then says why
    for write in _writes_in(command):
        before = store.get(write.name)
        after = changed.get(write.name)
        if before is None or after is None:
            continue
        _check_present_value_stays(before, after, write.t)
        if isinstance(write, commands.Put):
            _check_not_born_expired(before, after, write.t)
            if not is_safesecret:  # a SafeSecret that is recreated resumes where it was
                _check_grants_are_named(before, write)


def check_overlap_holds(record: Record | None, change: Attributes, replaced: Set[str]) -> None:
    """Raise Rejected if a put or a patch replaces the values of an overlap, as when a pipeline repeats its first put.

    `change` has the rotation settings that the write keeps, and `replaced` the fields to which it gives other values.
    With an applier, a write keeps the old value beside the new one.
    """
    if record is None or record.deleted or not record.grants or record.attributes.applier or change.applier:
        return
    overlapping = replaced & record.attributes.patterns.keys() & change.patterns.keys()
    if overlapping and change.overlap and record.attributes.overlap:
        name = shell.names(record.name)
        cause = f"this write would replace {min(overlapping)} without its overlap, so pods would reject the old value"
        remedy = (
            f"run `safe rotate {name}` for a new value, with --now if the old one has leaked, or "
            f"`safe patch {name} --rotate-every DURATION` for a new schedule"
        )
        raise suspicious.refusal(record.name, cause, remedy)


def check_expiry_is_ahead(record: Record | None, change: Attributes, now_ms: int) -> None:
    """Raise Rejected if a new expiry time has passed already, as with a mistyped year, and pods have the secret."""
    if record is None or not change.has_expired(now_ms) or change.end_ms == record.attributes.end_ms:
        return
    if _is_in_use(record, now_ms):
        cause = "its expiry time (expires_ms) is in the past, so pods would lose it at once"
        raise suspicious.refusal(record.name, cause, "specify a future time, or delete or revoke the secret")


def check_path_stays(record: Record, fields: Set[str], now_ms: int) -> None:
    """Raise Rejected if a patch that results in these `fields` turns the pods' file into a directory, or the reverse.

    A secret whose only field is `value` is a file, and any other is a directory.
    """
    was_file = dict(record.fields).keys() == {names.PLAIN_FIELD}
    is_file = fields == {names.PLAIN_FIELD}
    if was_file == is_file or not _is_in_use(record, now_ms):
        return
    if was_file:
        cause = "this patch would turn its file into a directory, so pods would not find the value at its path"
        remedy = "store the other fields in a new secret"
    else:
        cause = "this patch would turn its directory into a file, so pods would not find the value at its path"
        remedy = "store the value in a new secret"
    raise suspicious.refusal(record.name, cause, remedy)


def _is_in_use(record: Record, now_ms: int) -> bool:
    return bool(record.grants) and not record.deleted and record.released().is_valid(now_ms)


def _check_present_value_stays(before: Record, after: Record, now_ms: int) -> None:
    """Only a canary or an applier makes pods keep one version while another one waits."""
    is_in_use = bool(before.grants and after.grants) and before.released().is_valid(now_ms)
    if is_in_use and after.released().attributes.starts_after(now_ms):
        raise Rejected(
            f"pods would lose {before.name} until its start time (not_before_ms)",
            hint="write the new value at that time, or with a canary, during which pods keep the present one; to "
            "remove the secret from pods now, revoke it",
        )


def _check_not_born_expired(before: Record, after: Record, now_ms: int) -> None:
    """A past expiry that the write itself brings is left to `check_expiry_is_ahead`."""
    only_removes_fields = after.untouched.bit_count() == len(after.fields)
    is_inherited = after.attributes.end_ms in (before.attributes.end_ms, before.settled().attributes.end_ms)
    if after.attributes.has_expired(now_ms) and is_inherited and not only_removes_fields:
        raise Rejected(
            f"{before.name} has expired, so no pod would get its new value",
            hint="give the new value its own expiry time (expires_ms), or remove that time with `never` or null",
        )


def _check_grants_are_named(before: Record, put: commands.Put) -> None:
    if before.deleted and before.grants and put.grants is None:
        name = shell.names(before.name)
        raise Rejected(
            f"{before.name} is deleted, and its former workloads would get the new value",
            code="deleted",
            hint="name the workloads that get it (--for, in a file `for`, in the API grants); or first run "
            f"`safe undelete {name}` to keep the former ones, or `safe purge {name}` to start afresh",
        )
