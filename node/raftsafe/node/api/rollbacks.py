"""Refuses a rollback to the previous version that would leave pods with the values that they have. Pure."""

from collections.abc import Callable

from raftsafe.model import shell
from raftsafe.model.errors import Rejected
from raftsafe.node.api.comebacks import Decrypt
from raftsafe.node.api.reverts import Fields, is_equal
from raftsafe.node.store.records import DELETED, SUPERSEDED, UNDONE, Record, Version
from raftsafe.node.store.rotation import NEXT


def check_goes_back(record: Record, previous: int, decrypt: Decrypt) -> None:
    """Raise Rejected unless a rollback to the version `previous` changes a value in use, or cancels a change.

    It does not choose an older version by itself. A pipeline may write its value at every run, and roll back when a run
    fails. The last different value may then have been retired long ago.
    """
    target = record.find(previous)
    if target is None or record.deleted or _has_change_to_cancel(record):
        return
    current = decrypt(record.content())

    def has_current_values(version: Version) -> bool:
        return _are_same_in_use(record, current, decrypt(version))

    if has_current_values(target):
        message = f"{record.name} has the value of version {previous} already, so this rollback would not go back"
        raise Rejected(message, code="conflict", hint=_next_step(record, target, has_current_values))


def _next_step(record: Record, target: Version, has_current_values: Callable[[Version], bool]) -> str:
    name = shell.names(record.name)
    if target.access is not None:
        return f"to undo the restore that replaced it: safe rollback {name} --to {target.version} --with-grants"
    if record.canary is not None:
        return f"the undo of its canary has brought that back; for an older one, see `safe history {name}` and use --to"
    earlier = (old for old in record.history if old.version < target.version and old.mark not in (SUPERSEDED, UNDONE))
    different = [old for old in earlier if old.mark == DELETED or not has_current_values(old)]
    if not different or different[-1].mark == DELETED:
        return f"put a new value, or choose a version from `safe history {name}` with --to"
    return f"if the last different value is still valid, restore it: safe rollback {name} --to {different[-1].version}"


def _has_change_to_cancel(record: Record) -> bool:
    is_staged = record.rotation is not None and record.rotation.step == NEXT
    is_scheduled = record.attributes.window != record.released().attributes.window
    return record.trying is not None or is_staged or is_scheduled


def _are_same_in_use(record: Record, current: Fields, other: Fields) -> bool:
    """Pods only accept the .previous and .next values, so the end of an overlap is no change of value."""
    if not current or current.keys() != other.keys():
        return False
    return all(is_equal(current[field], other[field]) for field in current.keys() - record.attributes.companions)
