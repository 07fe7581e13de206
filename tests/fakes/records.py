"""In-memory inputs for delivery: a store of records, and a keyring for unencrypted values."""

import dataclasses
from collections.abc import Mapping

import msgpack
from msgspec.structs import replace

from raftsafe.model.attributes import KEPT, NAMES, NONE, Attributes
from raftsafe.node.store.canary import Canary
from raftsafe.node.store.changes import Change
from raftsafe.node.store.commands import Put
from raftsafe.node.store.rotation import Rotation

from .plans import plan_of


def built(kind, **fields):
    """A command whose attributes are given by name. A put clears the others, and a patch keeps them."""
    if named := {name: fields.pop(name) for name in NAMES if name in fields}:
        fields["attributes"] = replace(NONE if kind is Put else KEPT, **named)
    return kind(**fields)


@dataclasses.dataclass(frozen=True)
class Record:
    name: str
    version: int = 1
    index: int = 1
    deleted: bool = False
    not_before_ms: int | None = None
    expires_ms: int | None = None
    grants: tuple[str, ...] = ()
    generation: int = 1
    write_id: bytes = b"w"
    sealed: bytes = b""
    fields: tuple[tuple[str, int], ...] = (("value", 1),)
    trying: Canary | None = None
    older: Record | None = None
    written_ms: int = 1234
    created_ms: int = 0
    provisional: bool = False
    open_grants: bool = False
    revoked: tuple[str, ...] = ()
    rotation: Rotation | None = None

    @property
    def edited(self) -> int:
        return self.index

    def find(self, version: int) -> Record | None:
        return self.older if self.older is not None and self.older.version == version else None

    @property
    def attributes(self) -> Attributes:
        if self.not_before_ms is None and self.expires_ms is None:
            return NONE  # as in the store, where it selects the fast paths
        return Attributes(not_before_ms=self.not_before_ms, expires_ms=self.expires_ms)

    def content(self) -> Record:
        return self

    history, mark = (), ""
    awaits_applier, is_applied, needs_clearance, applying, kept, kept_trial = False, False, False, None, None, None
    """Tests of appliers and of the history use the real store."""

    @property
    def differs_by_pod(self) -> bool:
        return self.trying is not None

    def settled(self) -> Record:
        return self if self.trying is None else self.former()

    released = settled

    def former(self) -> Record:
        assert self.older is not None
        return dataclasses.replace(self.older, grants=self.grants, index=self.index, deleted=self.deleted)


class DictSource:
    """The applied state as a dict."""

    def __init__(self) -> None:
        self.index = 0
        self.records: dict[str, Record] = {}
        self.changes: list[Change] = []
        self.purged: set[str] = set()

    def get(self, name: str) -> Record | None:
        return self.records.get(name)

    def history_from(self, record: Record, version: int) -> tuple[Record, ...]:
        """No version leaves this history, and none was withdrawn."""
        return (dataclasses.replace(record, version=version),)

    def was_purged(self, name: str) -> bool:
        return name in self.purged and name not in self.records

    def list(self, namespace: str | None = None, prefix: str = "", after: str = "", limit: int = 100) -> list[Record]:
        return [self.records[name] for name in sorted(self.records) if name > after][:limit]

    def drain_changes(self) -> list[Change]:
        taken, self.changes = self.changes, []
        return taken

    def put(self, name: str, value: bytes | None = None, **more: object) -> Record:
        """One log entry: the record with these attributes changed; a value makes a new version."""
        self.index += 1
        old = self.records.get(name, Record(name, version=0))
        if value is not None:
            more |= {"version": old.version + 1, "sealed": msgpack.packb({"value": value})}
        record = dataclasses.replace(old, index=self.index, **more)
        self.records[name] = record
        self.changes.append(Change(name, self.index))
        return record

    def tried(self, name: str, value: bytes, *pods: str) -> Record:
        """A new version that only these pods (namespace/name) get."""
        old = self.records[name]
        canary = Canary(old.version + 1, old.version, old.attributes, self.index + 1, 0)
        return self.put(name, value, older=old, trying=replace(canary, stored_plan=plan_of(*pods)))

    def purge(self, name: str) -> None:
        self.index += 1
        del self.records[name]
        self.purged.add(name)
        self.changes.append(Change(name, self.index))


class ClearOpener:
    """Opens what DictSource "sealed"; `broken` names cannot be opened. Counts how often it was asked."""

    def __init__(self) -> None:
        self.broken: set[str] = set()
        self.opened: list[str] = []

    def open_value(self, name: str, generation: int, write_id: bytes, sealed: bytes) -> Mapping[str, bytes]:
        self.opened.append(name)
        if name in self.broken:
            raise ValueError(f"cannot open {sealed!r}")
        fields: dict[str, bytes] = msgpack.unpackb(sealed)
        return fields
