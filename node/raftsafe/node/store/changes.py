"""Collects the names that have changed since they were last drained, so that the hub handles each once per burst.

This is not part of the replicated state. It is lost at a restart, after which every name counts as changed anyway.
"""

import functools
import itertools
import operator
from collections.abc import Iterable
from typing import Final, NamedTuple


class Change(NamedTuple):
    """A secret that has changed."""

    name: str
    index: int  # type: ignore[assignment]  # hides tuple.index, which is not used
    """The log index of its last change, or of the snapshot that replaced the state."""


_change: Final = functools.partial(tuple.__new__, Change)
"""Change._make, without the cost of a Python call."""


class Changes:
    """Maps changed names to the log index of their last change.

    Names with a record are bounded by the number of records. At most `max_removed` names without a record are kept, and
    the oldest is dropped first. Only a reader that falls that far behind misses one.
    """

    __slots__ = ("_changed", "_max_removed", "_removed")

    def __init__(self, max_removed: int) -> None:
        self._changed: dict[str, int] = {}
        """The log index of the last change, for each name that has a record."""
        self._removed: dict[str, int] = {}
        """The log index of the removal, for each name that no longer has a record; oldest first."""
        self._max_removed = max_removed

    def changed(self, name: str, index: int) -> None:
        """Note that the record of `name` was added or changed."""
        self._removed.pop(name, None)
        self._changed[name] = index

    def gone(self, name: str, index: int) -> None:
        self._changed.pop(name, None)
        self._removed.pop(name, None)  # so that the name moves to the end, as the newest
        self._removed[name] = index
        if len(self._removed) > self._max_removed:
            del self._removed[next(iter(self._removed))]

    def reset(self, names: Iterable[str], index: int) -> None:
        """Note that `names` are now all the names with a record, and that each has changed."""
        self._changed = dict.fromkeys(names, index)
        for name in self._changed.keys() & self._removed.keys():
            del self._removed[name]

    def __len__(self) -> int:
        return len(self._changed) + len(self._removed)

    def drain(self, limit: int) -> list[Change]:
        """Remove and return at most `limit` changes, sorted by index and name.

        The limit keeps the event loop responsive after a snapshot is installed, when every name has changed.
        """
        rows = list(itertools.islice(itertools.chain(self._changed.items(), self._removed.items()), limit))
        if len(rows) == len(self):
            self._changed = {}
            self._removed = {}
        else:
            for name, _ in rows:
                if self._changed.pop(name, None) is None:
                    del self._removed[name]
        # Each row is (name, index).
        rows.sort(key=operator.itemgetter(1, 0))
        return list(map(_change, rows))


def per_namespace(changes: Iterable[Change]) -> dict[str, int]:
    """Count the log entries that have changed each namespace. A batch counts once. `changes` must be sorted."""
    counts: dict[str, int] = {}
    last_counted = None
    for name, index in changes:
        namespace = name.partition("/")[0]
        if (namespace, index) != last_counted:
            last_counted = (namespace, index)
            counts[namespace] = counts.get(namespace, 0) + 1
    return counts
