"""Keeps the versions around an emergency, or around the removal of a generated field, beyond the history's limit. Pure.

Git can declare an old value again at any time, and these versions tell whether it may come back
(node/api/comebacks.py). A quota still removes them, as the oldest.
"""

import itertools
from collections.abc import Container
from typing import Final

from raftsafe.node.store.records import Record, Version

MAX_PRESERVED: Final = 32
"""Versions of one secret. An emergency usually needs two."""


def after_put(old: Record, *, preserves: bool) -> tuple[int, ...]:
    """Return `Record.preserved` after a put, which may add its own version and those that it replaces."""
    if not preserves:
        return old.preserved
    added = range(old.settled().version, old.version + 2)
    return tuple(sorted({*old.preserved, *added}))[-MAX_PRESERVED:]


def put_back(
    trimmed: tuple[Version, ...], history: tuple[Version, ...], preserved: Container[int]
) -> tuple[Version, ...]:
    """Return the `trimmed` history with the preserved versions of the whole one."""
    if not preserved:
        return trimmed
    staying = {old.version for old in trimmed}
    return tuple(old for old in history if old.version in staying or old.version in preserved)


def before_gaps(record: Record) -> set[int]:
    """Return the preserved versions after which anything may have happened, because the next one has been dropped."""
    if not record.preserved:
        return set()
    numbers = [*(old.version for old in record.history), record.version]
    gaps = {number for number, following in itertools.pairwise(numbers) if following != number + 1}
    return gaps.intersection(record.preserved) - record.needed_versions


def recent_history(record: Record) -> tuple[Version, ...]:
    """Return the history without the versions that are in it only because they are preserved."""
    gaps = before_gaps(record)
    if not gaps:
        return record.history
    last_gap = max(gaps)
    return tuple(old for old in record.history if old.version > last_gap)
