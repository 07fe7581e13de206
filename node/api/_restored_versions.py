"""Finds the versions that a restore from a backup has written. Pure.

Such a version keeps the author and the time that it had in the backup, but its difference from the version before it is
not that author's change. No stored field says "restored", so this module reads the traces that a restore leaves:

- The version that it replaced has `access`, which is saved for an undo.
- If it replaced nothing, its first version has `untouched` fields, which no other first version can have.
- All versions that it writes for one secret have the same time.
"""

from __future__ import annotations

from collections.abc import Sequence

from node.store.records import SUPERSEDED, UNDONE, Record, Version


def find(record: Record) -> set[int]:
    """Return their numbers. One is missed once the version that it replaced has left the history."""
    versions = (*record.history, record.content())
    first = versions[0]
    restored = set()
    if first.untouched and first.created_ms == record.created_ms:
        restored.add(first.version)
    for position in range(1, len(versions)):
        before = versions[position - 1]
        version = versions[position]
        if before.version + 1 != version.version:
            continue
        begins_restore = before.access is not None and not _was_settled_during_canary(before, versions[position:])
        continues_restore = before.version in restored and before.created_ms == version.created_ms
        if begins_restore or continues_restore:
            restored.add(version.version)
    return restored


def _was_settled_during_canary(saved: Version, later: Sequence[Version]) -> bool:
    """A restore during a canary saves `access` twice: with the settled version, and with the last one on trial."""
    if later[0].created_ms < saved.created_ms:
        return False  # only a version from a backup is older than the one before it
    for version in later:
        if version.mark not in (SUPERSEDED, UNDONE):
            return False
        if version.access is not None:
            return True
    return False
