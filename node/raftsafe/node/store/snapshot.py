"""Encodes the state as a snapshot of msgpack chunks, and loads it again.

The first chunk is the header map. Each further chunk is an array of rows, limited by CHUNK_ROWS and CHUNK_BYTES. A row
is an array whose first item is its kind. A record is followed by one row for each of its older versions, so no row is
much larger than the largest ciphertext. The order is canonical, so that equal states are equal bytes: keys by
generation, tombstones from the oldest, records by name, and the results of requests ("answers") by log index.

A store at level 1 is written in format 1, whose columns are fixed. Higher levels use format 2, whose header names the
level, the release and the columns. A missing column takes the default of Record or Version.

A snapshot comes from a disk or from a peer of another release. Anything incomplete or malformed in it is Fatal, because
a state that is wrong on one node would stay wrong.
"""

import sys
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import msgpack
import msgspec
from msgspec import Struct

from raftsafe.model.attributes import NAMES, NONE
from raftsafe.model.basic import Count, Name, Positive
from raftsafe.model.errors import NEW_VOLUME, NEWER, Fatal
from raftsafe.model.levels import Level
from raftsafe.model.quota import Limit, Resource, Scope
from raftsafe.node.store import levels
from raftsafe.node.store.canary import Canary
from raftsafe.node.store.columns import (
    KEEP,
    MAX_WRAPPED_BYTES,
    Column,
    Stored,
    Wrapped,
    columns,
    invalid_field,
    validate,
)
from raftsafe.node.store.levels import RELEASES
from raftsafe.node.store.plan import Plan
from raftsafe.node.store.quotas import Quotas
from raftsafe.node.store.records import Access, Kept, Record, Version, patterns_weight
from raftsafe.node.store.state import State
from raftsafe.node.store.verdict import Verdict

CHUNK_ROWS: Final = 256
CHUNK_BYTES: Final = 256 << 10
"""A chunk ends with the row that reaches this size."""
MAX_CHUNK_BYTES: Final = 4 << 20
"""CHUNK_BYTES and one more row. The largest row has 1.1 MiB of ciphertext and 1.3 MiB of grants."""
MAX_ROTATION_BYTES: Final = 2048
"""The size of a rotation with a failure, or with the longest names of the pods that it waits for."""
MAX_APPLIER_BYTES: Final = 1024
"""The size of an applier's name, in a record and in its canary, and of the wait for it."""
MAX_SKIPPED_BYTES: Final = 448
"""The size of one workload that a canary has skipped, or restarts last."""
_MAX_FIRST_POD_BYTES: Final = 1200

KEY, TOMBSTONE, RECORD, VERSION, ANSWER = range(5)
_NESTED: Final[dict[str, type[Stored]]] = {"canary": Canary, "access": Access, "kept": Kept, "kept_trial": Kept}
"""Columns whose value is itself a row."""


class _FormatHeader(Struct):
    """The part of the header that every format has. It is read first, so that a newer format is never called damage."""

    format: int
    level: Positive = Level.FIRST
    release: str = RELEASES[Level.FIRST]


class _Header(Struct):
    """The rest of the header. `keys`, `tombstones`, `records` and `sessions` count the rows of each kind."""

    index: Count
    floor: Count
    keys: Count
    tombstones: Count
    records: Count
    sessions: Count
    """The number of ANSWER rows."""
    columns: tuple[tuple[str, ...], tuple[str, ...]] | None = None
    """The column names of records, and of older versions. Absent in format 1."""
    quotas: tuple[tuple[Scope, Resource, Limit], ...] = ()
    """Present from level QUOTAS."""


class _Key(Stored, frozen=True, array_like=True):
    generation: Count
    wrapped: Wrapped


class _Tombstone(Stored, frozen=True, array_like=True):
    name: Name
    version: Positive


class _Answer(Stored, frozen=True, array_like=True):
    index: Count
    rid: bytes
    result: bytes


def _columns_at(kind: type[Stored], level: int) -> tuple[Column, ...]:
    """Return the columns of `kind` that a store at `level` writes."""
    return tuple(column for column in columns(kind) if column.level <= level)


def _column_names(kind: type[Stored], level: int) -> tuple[str, ...]:
    return tuple(column.name for column in _columns_at(kind, level))


# -- writing -----------------------------------------------------------------------------------------------------------


def _record_columns(level: int, records: Iterable[Record]) -> tuple[Column, ...]:
    """Return the columns to write. `preserved` is left out while it is empty in all records, as in most stores."""
    has_preserved = any(record.preserved for record in records)
    return tuple(column for column in _columns_at(Record, level) if has_preserved or column.name != "preserved")


def capture(state: State, keys: Mapping[int, bytes] | None = None) -> Iterator[bytes]:
    """Return the chunks of a snapshot of the state as it is now.

    The call takes a few milliseconds, because records are immutable and only containers are copied. The chunks are
    built lazily, possibly in another thread. For a backup, `keys` replaces the wrapped data keys.
    """
    records = state.records.copy()
    sorted_names = list(state.names)
    purged_names = list(state.tombstones)
    purged_versions = list(state.tombstones.values())
    data_keys = sorted((state.keys if keys is None else keys).items())
    answers = state.answered.rows()
    level = state.level
    record_columns = _record_columns(level, records.values())
    version_columns = _columns_at(Version, state.level)
    sizes = _Header(state.index, state.floor, len(data_keys), len(purged_names), len(sorted_names), len(state.answered))
    header: dict[str, Any] = {"format": 1, **msgspec.structs.asdict(sizes)}
    # Format 1 has neither key. They are added below for the levels that have them.
    del header["columns"], header["quotas"]
    if level >= Level.NAMES:
        column_names = tuple(column.name for column in record_columns), _column_names(Version, level)
        header |= {"format": 2, "level": level, "release": state.release, "columns": column_names}
    if level >= Level.QUOTAS:
        header["quotas"] = [(*key, limit) for key, limit in state.quotas.items()]

    def rows() -> Iterator[tuple[Any, ...]]:
        """Yield all rows in their canonical order. A record's row ends with the number of its older versions."""
        yield from ((KEY, *key) for key in data_keys)
        yield from ((TOMBSTONE, *tombstone) for tombstone in zip(purged_names, purged_versions, strict=True))
        for name in sorted_names:
            record = records[name]
            yield (RECORD, *[column.get(record) for column in record_columns], len(record.history))
            yield from ((VERSION, *[column.get(old) for column in version_columns]) for old in record.history)
        yield from ((ANSWER, *answer) for answer in answers)

    return _chunks(header, rows(), level)


def estimate(state: State) -> int:
    """Return an upper bound for the size of `capture`, in bytes.

    A record's weight covers its fields, grants and older versions. The numbers here bound the rest of each kind of row:
    names, numbers, and perhaps a canary and a rotation.
    """
    row_bytes = state.count * 448 + len(state.tombstones) * 16 + len(state.keys) * (MAX_WRAPPED_BYTES + 16)
    canaries = filter(None, (state.records[name].canary for name in state.canaries))
    canary_bytes = sum(map(_canary_bytes, canaries))
    rotation_bytes = (len(state.rotations) + len(state.canaries)) * MAX_ROTATION_BYTES if state.rotations else 0
    with_applier = (state.records[name] for name in state.with_applier)
    kept_bytes = sum(
        MAX_APPLIER_BYTES + MAX_ROTATION_BYTES + patterns_weight(kept.attributes)
        for record in with_applier
        for kept in filter(None, (record.kept, record.kept_trial))
    )
    size = (
        state.weight
        + state.author_bytes
        + state.tombstone_chars
        + kept_bytes
        + row_bytes
        + canary_bytes
        + rotation_bytes
        + len(state.with_applier) * MAX_APPLIER_BYTES
        + state.skipped * MAX_SKIPPED_BYTES
        + state.answered.size
        + len(state.answered) * 40
        + len(state.quotas) * 96
    )
    # Add a margin for the header and the framing of the chunks.
    return size + size // 1024 + 4096


def _canary_bytes(canary: Canary) -> int:
    name_count = len(canary.last) + len(canary.unchecked)
    workload_bytes = len(canary.first_pods) * _MAX_FIRST_POD_BYTES + name_count * MAX_SKIPPED_BYTES
    workload_bytes += len(msgspec.msgpack.encode(canary.stored_plan))
    return 4352 + 336 * len(canary.pods) + workload_bytes + patterns_weight(canary.attributes)


def _chunks(header: dict[str, Any], rows: Iterator[tuple[Any, ...]], level: int) -> Iterator[bytes]:
    """Yield the encoded header, and then the rows grouped into chunks."""

    def as_row(nested: Stored | Plan | Verdict) -> Any:
        """A plan or a verdict has no columns, and is an array at every level that has it."""
        if isinstance(nested, Plan | Verdict):
            return msgspec.to_builtins(nested)
        return [column.get(nested) for column in _columns_at(type(nested), level)]

    packer = msgpack.Packer(default=as_row)
    yield packer.pack(header)
    packed: list[bytes] = []
    size = 0
    for row in rows:
        packed.append(packer.pack(row))
        size += len(packed[-1])
        if len(packed) >= CHUNK_ROWS or size >= CHUNK_BYTES:
            yield packer.pack_array_header(len(packed)) + b"".join(packed)
            packed = []
            size = 0
    if packed:
        yield packer.pack_array_header(len(packed)) + b"".join(packed)


# -- reading -----------------------------------------------------------------------------------------------------------


def load(chunks: Iterable[bytes]) -> State:
    """Build a new state. Raises Fatal unless the chunks are one complete snapshot in a supported format."""
    loader = _Loader()
    for chunk in chunks:
        loader.feed(_unpack(chunk))
    return loader.finish()


class Stream:
    """Reads the records of a snapshot chunk by chunk, without holding them all in memory. Raises Fatal as `load`
    does.
    """

    def __init__(self) -> None:
        self._loader = _Loader()

    @property
    def keys(self) -> dict[int, bytes]:
        """The wrapped data keys, which precede the first record."""
        return self._loader.state.keys

    @property
    def quotas(self) -> Quotas:
        return self._loader.state.quotas

    def feed(self, chunk: bytes) -> list[Record]:
        """Read the next chunk, and return the records that are now complete."""
        self._loader.feed(_unpack(chunk))
        return self._take_records()

    def finish(self) -> list[Record]:
        """Verify that the snapshot is complete, and return the remaining records."""
        self._loader.finish()
        return self._take_records()

    def _take_records(self) -> list[Record]:
        """Remove the records that have been read from the loader's state, and return them."""
        state = self._loader.state
        taken = list(state.records.values())
        state.records = {}
        return taken


def _unpack(chunk: bytes) -> Any:
    """Decode one chunk. Raises Fatal, without the decoder's error, if it is too large or malformed."""
    try:
        if len(chunk) > MAX_CHUNK_BYTES:
            raise ValueError("too long")
        return msgpack.unpackb(chunk, use_list=False, max_map_len=32)
    except ValueError, RecursionError, msgpack.UnpackException:
        pass
    raise Fatal("a chunk of the snapshot is not readable", hint=NEW_VOLUME)


def _damage_error(what: str) -> Fatal:
    return Fatal(f"the snapshot is damaged: {what}", hint=NEW_VOLUME)


def _check_columns(kind: type[Stored], written: tuple[str, ...]) -> None:
    """Raise Fatal if a column of level 1 is missing, or if a column is repeated or unknown."""
    if not set(written) >= set(_column_names(kind, Level.FIRST)) or len(set(written)) < len(written):
        raise _damage_error("a column is missing")
    if not set(written) <= {column.name for column in columns(kind)}:
        raise Fatal("the snapshot has a column that this version does not support", hint=NEWER)


def _nest_stored_attributes(values: dict[str, Any]) -> None:
    """Replace the attribute columns with one `attributes` entry, in place. Raises Fatal if they are malformed."""
    stored = [values.pop(name, None) for name in NAMES]
    if stored.count(None) == len(NAMES):  # the common case
        values["attributes"] = NONE
    elif KEEP in stored:  # it leaves an attribute unchanged, which is valid only in a command
        raise _damage_error("an attribute is malformed")
    else:
        values["attributes"] = dict(zip(NAMES, stored, strict=True))


def _intern_strings(values: dict[str, Any]) -> None:
    """Intern authors, grants and field names in place, because most secrets share them. Raises Fatal if malformed."""
    if isinstance(values.get("author"), str):
        values["author"] = sys.intern(values["author"])
    try:
        if "grants" in values:
            values["grants"] = grants = tuple(map(sys.intern, values["grants"]))
            if list(grants) != sorted(set(grants)):
                raise _damage_error("grants are out of order")
        if "fields" in values:
            values["fields"] = tuple((sys.intern(name), size) for name, size in values["fields"])
    except TypeError, ValueError:
        raise _damage_error("fields or grants are malformed") from None


class _Loader:
    """Builds a state from a snapshot. Call `feed` with every decoded chunk in order, and then `finish`."""

    def __init__(self) -> None:
        self.state = State()
        self._expected_counts: tuple[int, ...] | None = None
        """The header's numbers of keys, tombstones, records and answers; None until the header is read."""
        self._counts = [0] * 5
        """The number of rows that have been read, indexed by their kind."""
        self._columns: dict[type[Stored], tuple[str, ...]] = {}
        """The names of the columns that this snapshot has for each stored type."""
        self._last_kind = KEY
        """The kind of the previous row, for checking the order."""
        self._record: Record | None = None  # pending until all its older versions have been read
        # How many older versions the pending record has, and those that have been read so far.
        self._expected_versions = 0
        self._history: list[Version] = []

    def feed(self, chunk: Any) -> None:
        """Read the next decoded chunk: first the header, then rows. Raises Fatal."""
        try:
            if self._expected_counts is None:
                self._read_header(chunk)
            else:
                for row in validate(chunk, tuple[tuple[Any, ...], ...]):
                    self._read_row(row)
            return
        except msgspec.ValidationError as error:
            field = invalid_field(error)
        raise _damage_error(f"{field or 'a row'} is malformed")

    def finish(self) -> State:
        """Return the state. Raises Fatal if the numbers of rows differ from those in the header."""
        self._finish_record()
        keys, tombstones, records, _, answers = self._counts
        if self._expected_counts != (keys, tombstones, records, answers):
            raise _damage_error("it is not complete")
        return self.state

    def _read_header(self, chunk: Any) -> None:
        """Check that the level, format and columns are supported, and note how many rows must follow."""
        format_header = validate(chunk, _FormatHeader)
        state = self.state
        levels.check(format_header.level, format_header.release)
        if format_header.format not in (1, 2):
            raise Fatal(
                f"the snapshot has format {format_header.format}, which this version does not support", hint=NEWER
            )
        header = validate(chunk, _Header)
        written_columns = (
            header.columns
            if format_header.format > 1
            else (_column_names(Record, Level.FIRST), _column_names(Version, Level.FIRST))
        )
        if written_columns is None:
            raise _damage_error("it names no columns")
        self._columns = {Record: written_columns[0], Version: written_columns[1]}
        for kind, names in self._columns.items():
            _check_columns(kind, names)
        # The header does not list the columns of nested rows. They follow from the level.
        self._columns |= {kind: _column_names(kind, format_header.level) for kind in _NESTED.values()}
        state.level = format_header.level
        state.release = format_header.release
        state.index = header.index
        state.floor = header.floor
        state.quotas = {(scope, resource): limit for scope, resource, limit in header.quotas}
        self._expected_counts = header.keys, header.tombstones, header.records, header.sessions

    def _read_row(self, row: tuple[Any, ...]) -> None:
        """Check that a row is in order, and pass it to the reader of its kind."""
        kind = row[0] if row else None
        if type(kind) is not int or not KEY <= kind <= ANSWER:
            raise _damage_error("a row is of an unknown kind")
        # The kinds appear in ascending order, except that a record may follow the versions of the previous one.
        if kind < self._last_kind and not (kind == RECORD and self._last_kind == VERSION):
            raise _damage_error("rows are out of order")
        self._last_kind = kind
        if kind != VERSION:
            self._finish_record()
        readers_by_kind = (
            self._read_key,
            self._read_tombstone,
            self._begin_record,
            self._read_version,
            self._read_answer,
        )
        readers_by_kind[kind](row[1:])
        self._counts[kind] += 1

    def _fields_of(self, kind: type[Stored], row: Any) -> dict[str, Any]:
        """Convert a row to the fields of `kind` by name, including nested rows. The caller validates them."""
        names = self._columns[kind]
        if names[-1] == "has_hold" and isinstance(row, tuple) and len(row) == len(names) - 1:
            names = names[:-1]  # a canary's row of the level AUTHORS may end before this column
        if not isinstance(row, tuple) or len(row) != len(names):
            raise _damage_error("a row has the wrong length")
        values = dict(zip(names, row, strict=True))
        if kind is not Version:  # every other type has attributes
            _nest_stored_attributes(values)
        _intern_strings(values)
        for name, nested in _NESTED.items():
            if values.get(name) is not None:
                values[name] = self._fields_of(nested, values[name])
        return values

    def _read_key(self, row: tuple[Any, ...]) -> None:
        key = validate(row, _Key)
        if self.state.keys and key.generation <= next(reversed(self.state.keys)):
            raise _damage_error("data keys are out of order")
        self.state.keys[key.generation] = key.wrapped

    def _read_tombstone(self, row: tuple[Any, ...]) -> None:
        purged = validate(row, _Tombstone)
        if purged.name in self.state.tombstones:
            raise _damage_error("a name is purged twice")
        self.state.add_tombstone(purged.name, purged.version)

    def _begin_record(self, row: tuple[Any, ...]) -> None:
        """Read the row of a record, which stays pending. The last item is the number of older versions that follow."""
        record = validate(self._fields_of(Record, row[:-1]) | {"history": ()}, Record)
        state = self.state
        if record.name <= state.names.last or record.name in state.tombstones:
            raise _damage_error("records are out of order")
        if record.index > state.index:
            raise _damage_error("a record is newer than the snapshot")
        self._record = record
        self._expected_versions = validate(row[-1], int)

    def _read_version(self, row: tuple[Any, ...]) -> None:
        """Add an older version to the pending record."""
        if self._record is None:
            raise _damage_error("a version belongs to no record")
        self._history.append(validate(self._fields_of(Version, row), Version))

    def _finish_record(self) -> None:
        """Check the pending record, if any, against the versions that were read, and add it to the state."""
        if self._record is None:
            return
        record = msgspec.structs.replace(self._record, history=tuple(self._history)) if self._history else self._record
        versions = [old.version for old in record.history] + [record.version]
        if len(record.history) != self._expected_versions or versions != sorted(set(versions)):
            raise _damage_error("versions are missing or out of order")
        if record.trying is not None and record.trying.before not in versions:
            raise _damage_error("a canary lacks the version before it")
        if record.applying is not None and not record.needed_versions <= set(versions):
            raise _damage_error("a secret lacks its released version")
        self.state.put(record)
        self._record = None
        self._history = []

    def _read_answer(self, row: tuple[Any, ...]) -> None:
        answer = validate(row, _Answer)
        if answer.index > self.state.index:
            raise _damage_error("an answer is newer than the snapshot")
        try:
            self.state.answered.put(answer.index, answer.rid, answer.result)
        except ValueError:
            raise _damage_error("answers are out of order") from None
