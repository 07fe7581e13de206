"""Keeps a write that repeats a value, as a CI job does at every run, from doing harm. Pure.

The store cannot compare encrypted values, so the node that proposes a write does it. This module sees no value either:
`is_same` tells it whether two versions have the same fields.

The *way back* is the last different value before the settled version.
"""

from collections.abc import Callable, Iterator

from msgspec.structs import replace

from raftsafe.model.attributes import Attributes
from raftsafe.node.store import canary_requirement, commands
from raftsafe.node.store.records import DELETED, SUPERSEDED, UNDONE, Record, Version

Content = Version | Record | commands.Put
IsSame = Callable[[Content, Content], bool]


def repeated_versions(record: Record, is_same: IsSame) -> set[int]:
    """Return the versions since the way back, which all have the settled value."""
    if record.awaits_applier and record.released().attributes.start_ms != record.settled().attributes.start_ms:
        return set()  # the rollback is for a version that is scheduled
    return {old.version for old, repeats in _versions_to_way_back(record, is_same) if repeats}


def _versions_to_way_back(record: Record, is_same: IsSame) -> Iterator[tuple[Version, bool]]:
    """Yield the earlier versions that all pods had, newest first, and whether each has the settled value."""
    settled = record.settled()
    for old in reversed(record.history):
        if old.version < settled.version and old.mark not in (SUPERSEDED, UNDONE):
            repeats = old.mark != DELETED and old.recipe in (None, settled.recipe) and is_same(old, settled)
            yield old, repeats
            if not repeats:
                return


def rollbacks(record: Record) -> dict[int, int]:
    """Return the older version that each rollback has copied, by the rollback's version.

    A copy has the write ID of its original. One that follows an undone version is the undo of a canary.
    """
    found: dict[int, int] = {}
    latest: dict[bytes, int] = {}
    for position, version in enumerate((*record.history, record.content())):
        if version.write_id in latest and record.history[position - 1].mark != UNDONE:
            found[version.version] = latest[version.write_id]
        latest[version.write_id] = version.version
    return found


def keeping_way_back(
    record: Record | None, put: commands.Put, is_same: IsSame, free_bytes: int | None = None
) -> commands.Put:
    """Make a put spare the way back if the settled value stays, or returns when the put's canary is undone.

    A quota must not remove the previous version instead, or a rollback would take the way back for it. So a repeat
    spares nothing if it cancels a canary, or if both versions do not fit. `free_bytes` is what the quota has left.
    """
    if record is None or record.deleted or not record.history:
        return put
    if not is_same(put, record.settled()):
        return replace(put, keeps=way_back(record, is_same)) if put.canary else put
    if record.trying is not None or (spared := record.find(way_back(record, is_same))) is None:
        return put
    needed_bytes = record.content().weight + spared.weight - sum(old.weight for old in record.history)
    return replace(put, keeps=spared.version) if free_bytes is None or needed_bytes <= free_bytes else put


def way_back(record: Record, is_same: IsSame) -> int:
    """Return the number of the last version with another value than the settled one, or 0."""
    return next((old.version for old, repeats in _versions_to_way_back(record, is_same) if not repeats), 0)


def has_only_way_back(record: Record) -> bool:
    """Return whether a quota has removed the previous version, which had the current value, to keep the way back.

    Nodes of 0.7.0 did that. A canary or an applier also keeps a version beyond a gap, but then the missing ones never
    reached all pods.
    """
    has_gap = bool(record.history) and record.history[-1].version < record.version - 1
    return has_gap and record.canary is None and record.waves is None and not record.attributes.applier


def is_on_trial(record: Record | None, put: commands.Put, is_same: IsSame) -> bool:
    """Return whether the running canary is already trying what a put asks to try, so that nothing has to be written."""
    if record is None or record.trying is None or not _asks_for_canary(record, put):
        return False
    return not lacks_pause(record, put.pause) and _has_settings_of(record, put) and is_same(put, record)


def lacks_pause(record: Record, pause: bool) -> bool:
    """Return whether a write with `pause` must begin the running canary of its value again, to pause it.

    It need not if somebody has resumed that value, or if only a step of a rotation is on trial.
    """
    running = record.trying
    if not pause or running is None:
        return False
    is_paused_or_resumed = bool(running.pause)
    is_rotation_step = running.contents == "step"
    return not (is_paused_or_resumed or is_rotation_step)


def without_needless_canary(record: Record | None, put: commands.Put, is_same: IsSame) -> commands.Put | None:
    """Return the put without its canary if that would try the settled value, and otherwise None.

    The result is a conflict if the secret changes first, so that no value can skip its canary.
    """
    if record is None or not (_asks_for_canary(record, put) and _can_replace_settled(record, put)):
        return None
    plain = replace(put, canary=False, pause=False, if_version=record.version, if_index=record.index)
    return plain if is_same(put, record.settled()) else None


def _asks_for_canary(record: Record, put: commands.Put) -> bool:
    return put.canary and not record.deleted and put.if_version in (None, record.version)


def _has_settings_of(record: Record, put: commands.Put) -> bool:
    return put.grants in (None, record.grants) and _attributes_after(record, put) == record.attributes


def _attributes_after(record: Record, put: commands.Put) -> Attributes:
    after = put.attributes.over(record.attributes)
    after = canary_requirement.attributes_after_put(record, put, after)
    return after if after.applier or put.removes_applier else replace(after, applier=record.attributes.applier)


def _can_replace_settled(record: Record, put: commands.Put) -> bool:
    """Return whether pods would notice nothing if the put went to all of them, given that its fields are the same."""
    settled = record.settled()
    if record.trying is not None and (put.purpose or record.attributes.applier):  # it was built on the canary
        return False
    steps = {rotation.step if rotation else "" for rotation in (put.rotation, settled.rotation)}
    return len(steps) == 1 and settled.is_valid(put.t) and _attributes_after(settled, put).is_within_window(put.t)
