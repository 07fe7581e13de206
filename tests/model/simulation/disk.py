"""A simulated disk under the real WAL code, which loses unsynced data.

Writes go to a cache, and a sync makes them durable. A power loss keeps the durable bytes and a random prefix of the
cache (a torn write). A process crash keeps everything. File names are durable once the directory is synced.
"""

import errno
import math
import random
import zlib
from collections.abc import Iterable
from typing import Any

from raftsafe.model.errors import Damage
from raftsafe.node.raft import codec
from raftsafe.node.raft.files import SEGMENT_SUFFIX
from raftsafe.node.raft.interfaces import SnapshotMeta
from raftsafe.node.raft.snapshot import BrokenSnapshot
from raftsafe.node.raft.wal_format import SECTOR_BYTES


class PlainCipher:
    """Stands in for AES-GCM: a keyed checksum is enough for the format's logic and ten times as fast."""

    def __init__(self, key: int) -> None:
        self.key = key

    def seal(self, number: int, data: bytes, aad: bytes = b"") -> bytes:
        return data + self._tag(number, data)

    def open(self, number: int, data: bytes, aad: bytes = b"") -> bytes:
        body, tag = data[:-16], data[-16:]
        if tag != self._tag(number, body):
            raise ValueError("does not open")
        return body

    def _tag(self, number: int, data: bytes) -> bytes:
        return b"%08x%08x" % (zlib.crc32(data, self.key & 0xFFFFFFFF), (number * 2654435761 + self.key) & 0xFFFFFFFF)


class PlainKeys:
    def __init__(self, rng: random.Random) -> None:
        self.rng = rng

    def create(self, purpose: str) -> tuple[bytes, PlainCipher]:
        key = self.rng.getrandbits(32)
        return key.to_bytes(4, "big"), PlainCipher(key)

    def open(self, purpose: str, header: bytes) -> PlainCipher:
        return PlainCipher(int.from_bytes(header, "big"))


class Died(Exception):
    """The process has ended between two operations on files."""


class MemoryFiles:
    """raftsafe.node.raft.files.Files in memory. `honest_sync=False` is a deliberate breakage for the mutation check."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.durable: dict[str, bytes] = {}
        self.cache: dict[str, bytearray] = {}
        self.synced_names: set[str] = set()
        self.handles: dict[int, str] = {}
        # What open handles still write to, although nobody will ever read it.
        self.deleted: dict[str, bytearray] = {}
        # Operations until the process dies in the middle of what it writes anew.
        self.left: float = math.inf
        self.honest_sync = True

    def names(self) -> list[str]:
        return sorted(self.cache)

    def read(self, name: str) -> bytes:
        return bytes(self.cache[name])

    def _goes_on(self) -> None:
        self.left -= 1
        if self.left < 0:
            raise Died

    def create(self, name: str) -> int:
        self._goes_on()
        assert name not in self.cache
        return self.reopen(name)

    def reopen(self, name: str) -> int:
        self.cache.setdefault(name, bytearray())
        handle = max(self.handles, default=2) + 1
        self.handles[handle] = name
        return handle

    def _open_file(self, handle: int) -> bytearray:
        name = self.handles[handle]
        return self.deleted[name] if name in self.deleted else self.cache[name]

    def write(self, handle: int, data: bytes, offset: int) -> None:
        self._goes_on()
        file = self._open_file(handle)
        file.extend(bytes(max(0, offset - len(file))))
        file[offset : offset + len(data)] = data

    def sync(self, handle: int) -> None:
        self._goes_on()
        name = self.handles[handle]
        if self.honest_sync and name not in self.deleted:
            self.durable[name] = bytes(self.cache[name])

    def truncate(self, handle: int, size: int) -> None:
        del self._open_file(handle)[size:]

    def settle(self, name: str, offset: int, end: bytes) -> None:
        self.cache[name][offset:] = end
        self.durable[name] = bytes(self.cache[name])

    def unlink(self, name: str) -> None:
        self.cache.pop(name, None)

    def rename(self, name: str, new: str) -> None:
        """As on journaling file systems, in one piece: after a crash the one name or the other."""
        self._goes_on()
        self.cache[new], self.durable[new] = self.cache.pop(name), self.durable.pop(name, b"")
        self.handles = {handle: new if at == name else at for handle, at in self.handles.items()}

    def sync_names(self) -> None:
        self._goes_on()
        self.synced_names = set(self.cache)
        self.durable = {name: data for name, data in self.durable.items() if name in self.cache}

    def close(self, handle: int) -> None:
        del self.handles[handle]

    def release(self) -> None: ...

    def identity(self, handle: int) -> int:
        return id(self._open_file(handle))

    def inode_and_size(self, name: str) -> tuple[int, int]:
        if name not in self.cache:
            raise FileNotFoundError(errno.ENOENT, "gone", name)
        file = self.cache[name]
        return id(file), len(file)

    def check_directory(self) -> None: ...

    def reacquire(self) -> None:
        for name in self.names():
            if name.endswith(SEGMENT_SUFFIX):
                self.unlink(name)
        self.sync_names()

    def vanish(self, names: Iterable[str]) -> None:
        """Somebody deletes these files while they are in use. Writing to them still succeeds."""
        for name in names:
            ghost = f"{name} deleted {len(self.deleted)}"
            self.deleted[ghost] = self.cache.pop(name)
            self.handles = {handle: ghost if at == name else at for handle, at in self.handles.items()}
        self.sync_names()

    def flip(self, name: str, at: int, bit: int) -> None:
        self.cache[name][at] ^= 1 << bit
        durable = bytearray(self.durable.get(name, b""))
        if at < len(durable):
            durable[at] ^= 1 << bit
            self.durable[name] = bytes(durable)

    def shorten(self, name: str, size: int) -> None:
        del self.cache[name][size:]
        self.durable[name] = self.durable.get(name, b"")[:size]

    def killed(self) -> None:
        """The process died, the machine did not: what was written is still read back, and no more durable than it
        was."""
        self.handles.clear()
        self.deleted.clear()
        self.left = math.inf

    def crash(self) -> None:
        """Power is lost: keep what is durable, and of the newest writes a prefix, a prefix without a sector, or
        nothing."""
        survivors: dict[str, bytearray] = {}
        for name in self.synced_names:
            kept, cached = self.durable.get(name, b""), bytes(self.cache.get(name, b""))
            if cached != kept and len(cached) >= len(kept) and self.rng.random() < 0.5:
                kept = self._partly(kept, cached)
            survivors[name] = bytearray(kept)
        self.cache = survivors
        self.durable = {name: bytes(data) for name, data in survivors.items()}
        self.killed()

    def _partly(self, old: bytes, new: bytes) -> bytes:
        """`new` up to a place, then `old`: in sectors where there was something before, at any byte behind that."""
        begin = next((at for at, byte in enumerate(old) if byte != new[at]), len(old))
        cut = self.rng.randint(begin, len(new))
        if cut < len(old):
            cut -= cut % SECTOR_BYTES
        out = bytearray(new[:cut] + old[cut:]) if cut > begin else bytearray(old)
        if cut > begin and self.rng.random() < 0.3:
            # The first sector never arrived, although later ones did.
            end = min(len(out), (begin // SECTOR_BYTES + 1) * SECTOR_BYTES)
            out[begin:end] = old[begin:end].ljust(end - begin, b"\0")
        return bytes(out)

    def write_part(self, handle: int, data: bytes, offset: int) -> None:
        """The process dies in the middle of a write."""
        file = self._open_file(handle)
        end = offset + self.rng.randint(0, len(data))
        if end < len(file):
            end = max(offset, end - end % SECTOR_BYTES)
        self.write(handle, data[: end - offset], offset)


class MemorySnapshots:
    """raftsafe.node.raft.interfaces.SnapshotFiles in memory. A file is durable once saved or finished."""

    KEEP = 2

    def __init__(self) -> None:
        # None in place of the bytes: the file was deleted.
        self.files: list[tuple[SnapshotMeta, bytes | None]] = []
        self._receiving: tuple[SnapshotMeta, bytearray] | None = None

    def latest(self) -> SnapshotMeta | None:
        return self.files[-1][0] if self.files else None

    def check_files(self) -> None:
        if self.files and self.files[-1][1] is None:
            raise FileNotFoundError(errno.ENOENT, "gone", "snapshot")

    def vanish(self) -> None:
        self.files = [(meta, None) for meta, _ in self.files]

    def read(self, meta: SnapshotMeta, offset: int, size: int) -> bytes:
        for kept, data in self.files:
            if kept == meta:
                return (data or b"")[offset : offset + size]
        return b""

    def receive(self, meta: SnapshotMeta, offset: int, data: bytes) -> int:
        if self._receiving is None or self._receiving[0] != meta:
            self._receiving = (meta, bytearray())
        if offset == len(self._receiving[1]):
            self._receiving[1].extend(data)
        return len(self._receiving[1])

    def save(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> SnapshotMeta:
        data = codec.pack(tuple(chunks))
        written = SnapshotMeta(meta.index, meta.term, meta.config, len(data), zlib.crc32(data).to_bytes(4, "big"))
        self._place(written, data)
        return written

    def finish(self, meta: SnapshotMeta, machine: Any) -> Any:
        """As SnapshotFolder.finish, this takes whatever was received last, which may be part of a newer snapshot."""
        data = bytes(self._receiving[1]) if self._receiving else None
        self._receiving = None
        if not _intact(meta, data):
            raise BrokenSnapshot("not the one announced")
        state = machine.load(codec.unpack(data))
        self._place(meta, data)
        return state

    def _place(self, meta: SnapshotMeta, data: bytes) -> None:
        self.files = [*[f for f in self.files if f[0].index < meta.index], (meta, data)][-self.KEEP :]

    def keep_newest(self) -> None:
        self.files = self.files[-1:]
        if self._receiving is not None and self._receiving[0].index <= self.files[0][0].index:
            self._receiving = None

    def contents(self) -> list[bytes]:
        return [data or b"" for _, data in self.files] + ([bytes(self._receiving[1])] if self._receiving else [])

    def harm(self, rng: random.Random, *, truncate: bool) -> None:
        meta, data = self.files[-1]
        at = rng.randrange(len(data))
        self.files[-1] = meta, data[:at] if truncate else data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]

    def verify(self) -> bool:
        """Whether the newest one is intact. A damaged older one is removed."""
        self.files[:-1] = [each for each in self.files[:-1] if _intact(*each)]
        return not self.files or _intact(*self.files[-1])

    def load(self, machine: Any, log_base: int) -> None:
        """As SnapshotFolder.load."""
        intact = [each for each in self.files if _intact(*each)]
        if log_base > (intact[-1][0].index if intact else 0):
            raise Damage("no snapshot reaches the log")
        self.files = intact
        if intact:
            machine.adopt(machine.load(codec.unpack(intact[-1][1])))

    def crash(self) -> None:
        self._receiving = None
        self.files = [(meta, data) for meta, data in self.files if data is not None]


def _intact(meta: SnapshotMeta, data: bytes | None) -> bool:
    return data is not None and zlib.crc32(data).to_bytes(4, "big") == meta.digest
