"""Holds the replicated state: records, tombstones, data keys, the results of recent requests, and totals for limits.

A snapshot holds exactly this state, so a loaded state can be swapped in as one object.
"""

from collections import deque
from collections.abc import Iterator
from typing import Final

import msgspec

from raftsafe.model.levels import Level
from raftsafe.node.store.levels import RELEASES
from raftsafe.node.store.quotas import NO_USAGE, Quotas, Usage, namespace_of
from raftsafe.node.store.records import Record
from raftsafe.node.store.sorted_names import SortedNames

type Page = list[Record]
_AUTHOR_OVERHEAD_BYTES: Final = 12
"""The header of an author's string in a snapshot, and the column `untouched`."""


class AnsweredRequests:
    """Remembers the result of each recent request by its ID, so that a retry gets the same result and changes nothing.

    Results expire by log index and never by time, because the index is the only clock that all nodes share.
    """

    __slots__ = ("_bytes", "_indexes", "_results", "_rids")

    def __init__(self) -> None:
        self._bytes = 0
        """The total size of the results."""
        self._results: dict[bytes, bytes] = {}
        """The encoded results by request ID, oldest first."""
        # The log index and the request ID of each result, oldest first. Pairs would take a quarter more memory.
        self._indexes: deque[int] = deque()
        self._rids: deque[bytes] = deque()

    def __len__(self) -> int:
        return len(self._results)

    @property
    def size(self) -> int:
        """Bytes of all results."""
        return self._bytes

    def get(self, rid: bytes) -> bytes | None:
        return self._results.get(rid)

    def put(self, index: int, rid: bytes, result: bytes) -> None:
        """Remember the result of the command at log position `index`.

        Raises ValueError if the request ID is known, or if `index` is not above all earlier ones.
        """
        if rid in self._results or (self._indexes and self._indexes[-1] >= index):
            raise ValueError("a result out of order")
        self._results[rid] = result
        self._indexes.append(index)
        self._rids.append(rid)
        self._bytes += len(result)

    def prune(self, index: int, window: int, size: int) -> None:
        """Forget the results from `window` or more log entries before `index`, and the oldest ones beyond `size` bytes.

        The log has one command per entry, so at most `window` results are kept.
        """
        while self._indexes and (self._indexes[0] <= index - window or self._bytes > size):
            self._indexes.popleft()
            self._bytes -= len(self._results.pop(self._rids.popleft()))

    def rows(self) -> Iterator[tuple[int, bytes, bytes]]:
        """Return (index, request ID, result), oldest first. The containers are copied now, and the rows are built
        lazily.
        """
        return zip(list(self._indexes), list(self._rids), list(self._results.values()), strict=True)


def _author_bytes(record: Record) -> int:
    """Return the size of the authors and the verdicts of all versions, which have no weight."""
    authors = record.author + "".join([old.author for old in record.history])
    size = len(authors.encode()) + _AUTHOR_OVERHEAD_BYTES * (len(record.history) + 1)
    verdicts = list(filter(None, [record.verdict, *[old.verdict for old in record.history]]))
    return size + len(msgspec.msgpack.encode(verdicts)) if verdicts else size


class State:
    """The mutable state of one Store. The records in it are immutable."""

    __slots__ = (
        "answered", "author_bytes", "canaries", "floor", "index", "keys", "level", "live", "names", "quotas", "records",
        "release", "rotations", "skipped", "tombstone_chars", "tombstones", "usage", "verified", "weight",
        "with_applier",
    )  # fmt: skip

    def __init__(self) -> None:
        self.index = 0
        """The last applied log index."""
        self.level: int = Level.FIRST
        """The storage level (levels.py)."""
        self.release = RELEASES[Level.FIRST]
        """The first release that reads `level`."""
        self.records: dict[str, Record] = {}
        """The secrets by name, including deleted ones."""
        self.names = SortedNames()
        """The names of all records."""
        self.canaries: set[str] = set()
        """The names of the records with a canary, running or undone."""
        self.rotations: set[str] = set()
        """The names of the records with generated fields."""
        self.skipped = 0
        """The entries of `Record.skipped` in all records."""
        self.with_applier: set[str] = set()
        """The names of the records with an applier: a workload that makes another system accept each new version."""
        self.verified: set[str] = set()
        """The names of the records that a workload verifies."""
        self.tombstones: dict[str, int] = {}
        """The highest version of each purged name, oldest first."""
        self.tombstone_chars = 0
        """The total length of those names."""
        self.floor = 0
        """The highest version of any tombstone that has been dropped."""
        self.keys: dict[int, bytes] = {}
        """The wrapped data keys by generation."""
        self.answered = AnsweredRequests()
        self.weight = 0
        """The sum of the weights of all records."""
        self.author_bytes = 0
        """What the authors of all versions add to a snapshot, at most. No weight includes them."""
        self.live = 0
        """The number of records that are not deleted."""
        self.quotas: Quotas = {}
        """The limits of the namespaces."""
        self.usage: dict[str, Usage] = {}
        """The usage of each namespace that has a record."""

    @property
    def count(self) -> int:
        """The number of records, deleted ones included."""
        return len(self.records)

    def get(self, name: str) -> Record | None:
        return self.records.get(name)

    def used(self, namespace: str) -> Usage:
        return self.usage.get(namespace, NO_USAGE)

    def put(self, record: Record) -> None:
        """Add or replace a record, update the indexes and totals, and drop any tombstone of its name."""
        old = self.records.get(record.name)
        if old is None:
            self.names.add(record.name)
            if record.name in self.tombstones:
                self._pop_tombstone(record.name)
        else:
            self.weight -= old.weight
            self.author_bytes -= _author_bytes(old)
            self.live -= not old.deleted
            self.skipped -= len(old.skipped)
            if old.canary is not None or old.rotation is not None:
                self.canaries.discard(record.name)
                self.rotations.discard(record.name)
            if old.attributes.applier:
                self.with_applier.discard(record.name)
            if old.verified:
                self.verified.discard(record.name)
        if record.verified:
            self.verified.add(record.name)
        if record.attributes.applier:
            self.with_applier.add(record.name)
        if record.rotation is not None:
            self.rotations.add(record.name)
        if record.canary is not None or (record.rotation is not None and record.last_canary is not None):
            self.canaries.add(record.name)
        self.records[record.name] = record
        namespace = namespace_of(record.name)
        self.usage[namespace] = self.usage.get(namespace, NO_USAGE).after(old, record)
        self.weight += record.weight
        self.author_bytes += _author_bytes(record)
        self.live += not record.deleted
        self.skipped += len(record.skipped)

    def purge(self, name: str, max_tombstones: int) -> None:
        """Replace an existing record with a tombstone, and keep at most `max_tombstones` of those.

        The versions of dropped tombstones raise `floor`, so that the version of a name never decreases.
        """
        old = self.records.pop(name)
        self.names.remove(name)
        self.canaries.discard(name)
        self.rotations.discard(name)
        self.with_applier.discard(name)
        self.verified.discard(name)
        self.skipped -= len(old.skipped)
        namespace = namespace_of(name)
        if (remaining := self.usage.pop(namespace).after(old, None)).secrets:
            self.usage[namespace] = remaining
        self.weight -= old.weight
        self.author_bytes -= _author_bytes(old)
        self.live -= not old.deleted
        self.add_tombstone(name, old.version)
        while len(self.tombstones) > max_tombstones:
            oldest = next(iter(self.tombstones))
            self.floor = max(self.floor, self._pop_tombstone(oldest))

    def add_tombstone(self, name: str, version: int) -> None:
        """Remember the highest version of a name that has neither a record nor a tombstone."""
        self.tombstones[name] = version
        self.tombstone_chars += len(name)

    def _pop_tombstone(self, name: str) -> int:
        self.tombstone_chars -= len(name)
        return self.tombstones.pop(name)

    def highest(self, name: str) -> int:
        """Return the highest version that `name` can ever have had."""
        record = self.records.get(name)
        return record.version if record is not None else self.tombstones.get(name, self.floor)

    def uses_key(self, generation: int) -> bool:
        """Return whether any version is encrypted with that data key. This scan takes a few ms for 100,000 secrets."""
        return any(
            record.generation == generation or any(old.generation == generation for old in record.history)
            for record in self.records.values()
        )

    def page(self, namespace: str | None, prefix: str, after: str, limit: int) -> Page:
        """Return at most `limit` records whose names follow `after`, in order and including deleted ones.

        Only full names that start with `prefix`, and that are in `namespace` if it is given, are returned.
        """
        prefixes = (prefix,) if namespace is None else (prefix, f"{namespace}/")
        first = max(*prefixes, f"{after}\0" if after else "")  # the first string after `after`
        page: Page = []
        for name in self.names.starting(first):
            if len(page) >= limit or not all(map(name.startswith, prefixes)):
                break
            page.append(self.records[name])
        return page


class Draft:
    """An overlay of changed records on a state that stays untouched. Each change of a batch sees the earlier ones in
    it.
    """

    __slots__ = ("_state", "changed", "count", "index", "keys", "level", "quotas", "usage", "weight")

    def __init__(self, state: View) -> None:
        """Start with the totals of `state` and no changes. The fields have the same meaning as in State."""
        self._state: View = state
        self.index: int = state.index
        self.level: int = state.level
        self.keys: dict[int, bytes] = state.keys
        self.changed: dict[str, Record] = {}
        """The records that this draft has added or replaced, by name."""
        self.count: int = state.count
        self.weight: int = state.weight
        self.quotas: Quotas = state.quotas
        self.usage: dict[str, Usage] = {}  # only the namespaces that have changed

    def used(self, namespace: str) -> Usage:
        return self.usage.get(namespace) or self._state.used(namespace)

    def get(self, name: str) -> Record | None:
        return self.changed.get(name) or self._state.get(name)

    def highest(self, name: str) -> int:
        """Return the highest version that `name` can ever have had, including in this draft."""
        changed = self.changed.get(name)
        return self._state.highest(name) if changed is None else changed.version

    def put(self, record: Record) -> None:
        """Add or replace a record in the draft, and update the draft's totals."""
        old = self.get(record.name)
        self.count += old is None
        self.weight += record.weight - (0 if old is None else old.weight)
        self.changed[record.name] = record
        namespace = namespace_of(record.name)
        self.usage[namespace] = self.used(namespace).after(old, record)


type View = State | Draft
