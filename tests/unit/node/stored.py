"""Opens the data folders of tests/vectors as a node does."""

import base64
import enum
import functools
import hashlib
import json
from collections import Counter
from pathlib import Path
from typing import Any

import msgpack
import msgspec

from raftsafe.node.crypto import identity
from raftsafe.node.crypto.envelope import FileKeys
from raftsafe.node.crypto.keyring import Keyring
from raftsafe.node.crypto.rings import ROOT
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.raft.files import Folder
from raftsafe.node.raft.membership import Config
from raftsafe.node.raft.snapshot import SnapshotFolder
from raftsafe.node.raft.wal import Wal
from raftsafe.node.store.columns import Stored, columns
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.store import Store

VECTORS = Path(__file__).parents[2] / "vectors"
COMMAND, MEMBERSHIP = b"\0", b"\2"
"""First bytes of log entries."""
TOMBSTONE, SESSION = 1, 4
"""First items of rows of a snapshot."""


@functools.cache
def vector(name: str) -> Any:
    return json.loads((VECTORS / name).read_text("utf-8"))


def digest(store: Store) -> str:
    """Equal states are equal bytes."""
    return hashlib.sha256(b"".join(store.capture())).hexdigest()


def rows(store: Store, kind: int) -> list[tuple[Any, ...]]:
    _, *chunks = store.capture()
    return [row[1:] for chunk in chunks for row in msgpack.unpackb(chunk, use_list=False) if row[0] == kind]


def flat(stored: Stored, level: int = NEWEST) -> dict[str, Any]:
    return {one.name: plain(one.get(stored), level) for one in columns(type(stored))}


def plain(value: Any, level: int = NEWEST) -> Any:
    """As JSON has it: bytes in hexadecimal digits, tuples as lists. A nested row has the columns of `level`."""
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, Stored):
        return [plain(one.get(value), level) for one in columns(type(value)) if one.level <= level]
    if isinstance(value, msgspec.Struct):  # by the names of the fields, so that two which change places are noticed
        named = {name: plain(item, level) for name, item in msgspec.structs.asdict(value).items()}
        return {"type": type(value).__name__, **named}
    if isinstance(value, (tuple, list)):
        return [plain(item, level) for item in value]
    return value


class Opened:
    """A data folder read as a node reads it at its start, and all of its log applied."""

    def __init__(self, folder: Path, cluster: str) -> None:
        self.identity = folder / "identity"
        self.rings = identity.load(self.identity)
        self.root = root = RootKey(*self.rings.private(ROOT))
        keys = FileKeys(root, cluster)
        self.store = Store()
        self.wal = Wal(Folder(folder / "data"), keys)
        self.log = self.wal.load("a-blank-disk")
        snapshots = SnapshotFolder(folder / "data", keys)
        snapshots.load(self.store, self.log.base_index)
        self.log.align(snapshots.latest())
        self.snapshot = snapshots.latest()
        covered = 0 if self.snapshot is None else self.snapshot.index
        self.commands = {index: data[1:] for data, index, _ in self.log.entries if data[:1] == COMMAND}
        self.replayed = {
            index: self.store.apply(index, self.commands[index]) for index in self.commands if index > covered
        }
        self.configs = [] if self.snapshot is None else [(covered, Config(*self.snapshot.config))]
        self.configs += [
            (i, Config.parse(data)) for data, i, _ in self.log.entries if data[:1] == MEMBERSHIP and i > covered
        ]
        self.keyring = Keyring(root, cluster)
        self.keyring.absorb(self.store.keys)

    def close(self) -> None:
        self.wal.close()

    # -- in the words of expected.json ---------------------------------------------------------------------------
    def raft(self) -> dict[str, Any]:
        log, snapshot = self.log, self.snapshot
        return {
            "member": self.wal.member,
            "term": log.term,
            "vote": log.vote,
            "base_index": log.base_index,
            "last_index": log.last_index,
            "last_term": log.last_term,
            "snapshot": None if snapshot is None else [snapshot.index, snapshot.term],
            "members": [[at, plain(c.voters), plain(c.learners), c.size, c.store] for at, c in self.configs],
        }

    def log_holds(self) -> dict[str, int]:
        """How many commands of each kind, the parts of a batch counted too."""
        found = [msgpack.unpackb(command) for command in self.commands.values()]
        parts = [f"batch: {part['op']}" for command in found for part in command.get("changes", ())]
        return dict(sorted(Counter([*(command["op"] for command in found), *parts]).items()))

    def state(self) -> dict[str, Any]:
        store = self.store
        return {
            "index": store.index,
            "sha256": digest(store),
            "live": len(store),
            "stored_bytes": store.stored_bytes,
            "keys": {str(generation): plain(wrapped) for generation, wrapped in store.keys.items()},
            "identity": self.keyring.store,
            "tombstones": plain(rows(store, TOMBSTONE)),
        }

    def secrets(self) -> list[dict[str, Any]]:
        return [self._secret(record) for record in self.store.list(limit=1000)]

    def _secret(self, record: Any) -> dict[str, Any]:
        """Every column, and the values in base64 in place of the blob."""
        out = flat(record, self.store.level) | {"weight": record.weight}
        del out["sealed"]
        return out | {
            "history": [self._version(record.name, old) for old in record.history],
            "values": self._values(record.name, record),
        }

    def _version(self, name: str, old: Any) -> dict[str, Any]:
        out = flat(old, self.store.level) | {"weight": old.weight}
        del out["sealed"]
        return out | {"values": self._values(name, old)}

    def _values(self, name: str, content: Any) -> dict[str, str]:
        found = self.keyring.open_value(name, content.generation, content.write_id, content.sealed)
        return {field: base64.b64encode(value).decode() for field, value in found.items()}
