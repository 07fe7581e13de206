"""Write, verify and store encrypted snapshot files, keeping the two newest.

The log may drop only the entries that a durable snapshot covers, and a member that lacks them receives the file as it
is stored here. A snapshot is therefore written as a `.part` file, and renamed only once it is complete and fsynced; a
received one is verified first. A damaged newest snapshot is never skipped silently. The state is written and read in
chunks by a worker thread, and never held in memory as one blob.

    file   = magic (8) | header length (2) | key header | record*
    record = length (4) | AES-256-GCM ciphertext, numbered from 0: meta, chunk*, end

The last byte of the magic is the format number.
"""

import contextlib
import dataclasses
import errno
import hashlib
import logging
import os
import re
import struct
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from raftsafe.model.errors import NEWER, Damage, Fatal
from raftsafe.node.raft import codec, scrub
from raftsafe.node.raft.files import renew_header
from raftsafe.node.raft.interfaces import FileKeys, SnapshotMeta, StateMachine
from raftsafe.node.raft.wal_format import REMEDY, is_flipped, is_newer

MAGIC = b"RSSNAP\0\1"
PURPOSE = "snapshot"
NAME = re.compile(r"snapshot-(\d{20})-(\d{10})\.rss")
MAX_RECORD_BYTES = 64 << 20
"""A larger length field means damage. The largest chunk, a full secret with its history, has about 2 MiB."""
_LENGTH = struct.Struct(">H")
_RECORD = struct.Struct(">I")
log = logging.getLogger("raft")


class BrokenSnapshot(Damage):
    """A snapshot failed verification. The message names the file and the offset, and never its content."""


def write(path: Path, keys: FileKeys, meta: SnapshotMeta, chunks: Iterable[bytes]) -> SnapshotMeta:
    """Write and fsync a snapshot at `path`, which may be preallocated. Return `meta` with the size and digest."""
    key_header, cipher = keys.create(PURPOSE)
    digest = hashlib.sha256()
    size = number = 0
    with open(os.open(path, os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o600), "wb", buffering=1 << 20) as out:

        def put(data: bytes) -> None:
            nonlocal size
            out.write(data)
            digest.update(data)
            size += len(data)

        def put_record(kind: str, body: Any) -> None:
            """Encrypt and write the next record."""
            nonlocal number
            sealed = cipher.seal(number, codec.pack((kind, body)))
            put(_RECORD.pack(len(sealed)) + sealed)
            number += 1

        put(MAGIC + _LENGTH.pack(len(key_header)) + key_header)
        put_record("meta", (meta.index, meta.term, meta.config))
        for chunk in chunks:
            put_record("chunk", chunk)
        put_record("end", number)
        # Remove the preallocated space that was not needed.
        out.truncate()
        os.fsync(out.fileno())
    return SnapshotMeta(meta.index, meta.term, meta.config, size, digest.digest())


class _Reader:
    """Reads a snapshot sequentially, and computes its digest. Raises BrokenSnapshot at the first error."""

    def __init__(self, read: Callable[[int], bytes], keys: FileKeys, name: str) -> None:
        """Read the header and the meta record, using `read(size)`. Raises Fatal if the file has a newer format."""
        self._read = read
        self.name = name
        self.digest = hashlib.sha256()
        # The number of bytes read so far, and the number of the next record.
        self.size = self.number = 0
        head = self._read_exactly(len(MAGIC) + _LENGTH.size)
        # A format number that differs by one bit may be damage rather than a newer format, so try to open the file.
        if is_newer(head, MAGIC) and not (is_flipped(head, MAGIC) and self._opens_in_current_format(head, keys)):
            raise Fatal(f"{name} has a format that this version does not support", hint=NEWER)
        if head[: len(MAGIC)] != MAGIC:
            raise self._damage_error("it has no snapshot header")
        self._read_preamble(head, keys)

    def _opens_in_current_format(self, head: bytes, keys: FileKeys) -> bool:
        """Return whether the file opens in this version's format. If so, a newer format number is a flipped bit."""
        try:
            self._read_preamble(head, keys)
        except BrokenSnapshot:
            return False
        return True

    def _read_preamble(self, head: bytes, keys: FileKeys) -> None:
        """Read the key header and the meta record, which follow the fixed-size `head`."""
        key_header = self._read_exactly(_LENGTH.unpack_from(head, len(MAGIC))[0])
        try:
            self.cipher = keys.open(PURPOSE, key_header)
        except Fatal as error:
            # The root key is not the cause: it has already opened the WAL, which is read first.
            raise self._damage_error(error.message) from None
        kind, (index, term, config) = self._read_record()
        if kind != "meta":
            raise self._damage_error("no meta record")
        self.meta = SnapshotMeta(index, term, config, 0, b"")

    def _damage_error(self, problem: str) -> BrokenSnapshot:
        return BrokenSnapshot(f"snapshot {self.name} is damaged at byte {self.size}: {problem}")

    def _read_exactly(self, count: int) -> bytes:
        """Read exactly `count` bytes, and add them to the digest."""
        data = self._read(count)
        if len(data) != count:
            raise self._damage_error("it is truncated")
        self.digest.update(data)
        self.size += count
        return data

    def _read_record(self) -> tuple[str, Any]:
        """Read and decrypt the next record, and return its kind and body."""
        length = _RECORD.unpack(self._read_exactly(_RECORD.size))[0]
        if length > MAX_RECORD_BYTES:
            raise self._damage_error("a record exceeds the maximum length")
        try:
            kind, body = codec.unpack(self.cipher.open(self.number, self._read_exactly(length)))
        except ValueError:
            raise self._damage_error("a record cannot be decrypted") from None
        self.number += 1
        return kind, body

    def chunks(self) -> Iterator[bytes]:
        """Yield the chunks of state, and verify that the end record has the right count and ends the file."""
        while True:
            kind, body = self._read_record()
            if kind == "chunk":
                yield body
            # The end record contains the number of records before it.
            elif kind == "end" and body == self.number - 1 and not self._read(1):
                return
            else:
                raise self._damage_error("its end does not match its contents")


def read(path: Path, keys: FileKeys, machine: StateMachine) -> tuple[SnapshotMeta, Any]:
    """Verify an entire snapshot, and return its metadata and the state built from it. Raises BrokenSnapshot."""
    with path.open("rb", buffering=1 << 20) as file:
        reader = _Reader(file.read, keys, path.name)
        state = machine.load(reader.chunks())
    meta = reader.meta
    return SnapshotMeta(meta.index, meta.term, meta.config, reader.size, reader.digest.digest()), state


def check(read: scrub.Read, name: str, keys: FileKeys) -> scrub.Check:
    """Verify for the scrub that every record decrypts, yielding the number of bytes read for each chunk."""
    offset = reported_offset = 0

    def take(size: int) -> bytes:
        """Read the next `size` bytes of the file."""
        nonlocal offset
        offset += size
        return read(name, offset - size, size)

    try:
        reader = _Reader(take, keys, name)
    except Fatal as error:  # even "a newer format" is damage, since this process has read or written the file
        raise Damage(f"the header of {name} is damaged") from error
    for _ in reader.chunks():
        yield offset - reported_offset
        reported_offset = offset


def _rewrapped_header(data: bytes, keys: FileKeys) -> bytes:
    """Return the header of the snapshot that starts with `data`, rewrapped with the current root key. Raises Fatal."""
    start = len(MAGIC) + _LENGTH.size
    if data[: len(MAGIC)] != MAGIC or len(data) < start:
        raise Damage("the header of a snapshot is damaged")
    end = start + _LENGTH.unpack_from(data, len(MAGIC))[0]
    return data[:start] + keys.renew(PURPOSE, data[start:end])


def _with_current_digest(path: Path, meta: SnapshotMeta) -> SnapshotMeta:
    with path.open("rb") as file:
        return dataclasses.replace(meta, digest=hashlib.file_digest(file, "sha256").digest())


class SnapshotFolder:
    """The snapshot files of one node.

    All methods except `latest` block. Once the node runs, only the snapshot thread may call them, apart from `latest`,
    `check_files`, `files` and `older`.
    """

    def __init__(self, folder: Path, keys: FileKeys) -> None:
        """Create the folder if it is missing, and delete the incomplete snapshots that an earlier process left."""
        self.folder = folder
        self.keys = keys
        self._latest: SnapshotMeta | None = None
        """The newest durable snapshot, which is the one in use; None if there is none."""
        self._receiving: SnapshotMeta | None = None
        self._received = 0
        """How many of its bytes have been written."""
        self.allocate: Callable[[Path, int], None] = lambda path, size: None
        """Allocates space for a snapshot file of the given path and size. The driver sets it."""
        self.skipped = ""
        """The problem of a damaged snapshot that `load` skipped, or an empty string."""
        self.receive_error = ""
        """Why the last received piece could not be written, or an empty string."""
        folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        for leftover in folder.glob("*.part"):
            leftover.unlink()

    def load(self, machine: StateMachine, log_base: int, *, root_key_fits: bool = True) -> None:
        """Load the newest snapshot that passes verification into the state machine, at startup.

        The log, which starts after index `log_base`, must continue that snapshot. Otherwise acknowledged writes would
        be missing, and Damage is raised.

        `root_key_fits` means that the root key has opened the log. Without a log, damage cannot be told from a wrong
        root key and nothing can replace the snapshot, so the error is Fatal.
        """
        for path in self.files():
            try:
                meta, state = read(path, self.keys, machine)
            except BrokenSnapshot as error:
                self.skipped = error.message
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
                self.skipped = f"snapshot {path.name} cannot be read: {error.strerror}"
            else:
                # If the log does not continue this snapshot, it continues no older one either, so stop in both cases.
                if log_base <= meta.index:
                    machine.adopt(state)
                    self._latest = meta
                break
            log.error("%s; trying the previous one", self.skipped)
        if self._latest is None and self.skipped and not root_key_fits:
            raise Fatal(f"{self.skipped}; the volume has no log", hint=REMEDY)
        if self._latest is None and log_base > 0:
            unusable = f"{self.skipped}, and the log does not reach back to an older one"
            missing = f"the log starts after index {log_base}, and no snapshot covers the entries up to it"
            raise Damage(unusable if self.skipped else missing, hint=REMEDY)

    def files(self) -> list[Path]:
        """Return the complete snapshot files, newest first."""
        return sorted((path for path in self.folder.iterdir() if NAME.fullmatch(path.name)), reverse=True)

    def older(self) -> list[Path]:
        """Return the snapshot files before the one in use."""
        latest = self._latest
        return [] if latest is None else [path for path in self.files() if path < self._path(latest)]

    def _path(self, meta: SnapshotMeta) -> Path:
        return self.folder / f"snapshot-{meta.index:020d}-{meta.term:010d}.rss"

    # -- transfers and checks ------------------------------------------------------------------------------------
    def latest(self) -> SnapshotMeta | None:
        return self._latest

    def read(self, meta: SnapshotMeta, offset: int, size: int) -> bytes:
        """Return a piece of a snapshot file, or no bytes if the file cannot be read."""
        try:
            with self._path(meta).open("rb") as file:
                return os.pread(file.fileno(), size, offset)
        except OSError:
            # The file was superseded or lost. The transfer starts over with the newest snapshot.
            return b""

    def check_files(self) -> None:
        """Raise FileNotFoundError if the newest snapshot is missing and was not just replaced. Any thread may call
        this.
        """
        if (latest := self._latest) is None:
            return
        try:
            os.stat(self._path(latest))
        except FileNotFoundError:
            if self._latest is latest:
                raise

    def receive(self, meta: SnapshotMeta, offset: int, data: bytes) -> int:
        """Write a piece of a peer's snapshot if it is the next one, and return the offset to request next."""
        if meta != self._receiving:
            self._receiving = meta
            self._received = 0
            self._drop_part()
            self.allocate(self._part(), meta.size)
        elif self.receive_error and offset == self._received:
            self.allocate(self._part(), meta.size)  # space that was freed since has gone to the reserve
        if offset == self._received:
            try:
                handle = os.open(self._part(), os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o600)
                with os.fdopen(handle, "wb") as file:
                    file.seek(offset)
                    file.write(data)
            except OSError as error:
                # Most likely the disk is full. The leader resends this piece after a timeout.
                if error.strerror != self.receive_error:
                    log.error("a snapshot chunk could not be written: %s", error.strerror)
                self.receive_error = str(error.strerror)
                return self._received
            self._received += len(data)
            self.receive_error = ""
        return self._received

    def discard_outdated_transfer(self, index: int) -> None:
        """Discard a partly received snapshot that ends at or before `index`, which this node has now reached."""
        if self._receiving is not None and self._receiving.index <= index:
            self.discard_transfer()

    def discard_transfer(self) -> None:
        self._receiving = None
        self.receive_error = ""
        self._drop_part()

    def _drop_part(self) -> None:
        """Delete the partly received file. A failure is harmless: a mixed file fails verification and is resent."""
        with contextlib.suppress(OSError):
            self._part().unlink(missing_ok=True)

    def _part(self) -> Path:
        return self.folder / "receiving.part"

    # -- in a worker thread --------------------------------------------------------------------------------------
    def save(self, meta: SnapshotMeta, chunks: Iterable[bytes], size: int = 0) -> SnapshotMeta:
        """Write and store this node's own snapshot, allocating `size` bytes first. Return its complete metadata."""
        part = self.folder / "saving.part"
        try:
            self.allocate(part, size)
            written = write(part, self.keys, meta, chunks)
        except BaseException:
            part.unlink(missing_ok=True)
            raise
        return self._place(part, written)

    def finish(self, meta: SnapshotMeta, machine: StateMachine) -> Any:
        """Verify and store the received file, and return its state. Raises BrokenSnapshot after deleting a bad file."""
        part = self._part()
        self._receiving = None
        try:
            actual, state = read(part, self.keys, machine)
            if actual != meta:
                raise BrokenSnapshot("the received snapshot does not match the announced one")
            with part.open("rb") as file:
                os.fsync(file.fileno())
        except Exception:
            part.unlink(missing_ok=True)
            raise
        self._place(part, meta)
        return state

    def keep_newest(self) -> None:
        """Durably delete all snapshots except the newest, including an older one that is partly received. Raises
        OSError.
        """
        assert self._latest is not None
        newest = self._path(self._latest)
        # Raise before anything is deleted if the newest snapshot is missing.
        os.stat(newest)
        self.discard_outdated_transfer(self._latest.index)
        if self._receiving is None:
            self._part().unlink(missing_ok=True)
        for path in self.files():
            if path != newest:
                path.unlink(missing_ok=True)
        self._sync_names()

    def discard(self, name: str) -> bool:
        """Delete a damaged snapshot, unless it is the one in use. Return whether it was deleted. Raises OSError."""
        if self._latest is not None and self._path(self._latest).name == name:
            return False
        (self.folder / name).unlink(missing_ok=True)
        return True

    def renew_headers(self) -> None:
        """Rewrap the key of every snapshot with the current root key. Raises OSError.

        A new header changes the file's digest, so the metadata of the snapshot in use is updated.
        """
        for path in self.files():
            if self._renew(path) and self._latest is not None and path == self._path(self._latest):
                self._latest = _with_current_digest(path, self._latest)

    def _renew(self, path: Path) -> bool:
        """Rewrap one file's key with the current root key, and return whether the file changed."""
        return renew_header(path, lambda first: _rewrapped_header(first, self.keys))

    def _place(self, part: Path, meta: SnapshotMeta) -> SnapshotMeta:
        """Durably rename a complete `part` file to its final name, and delete all others except its predecessor."""
        if self._renew(part):  # the root key was rotated while the file was written or transferred
            meta = _with_current_digest(part, meta)
        part.rename(self._path(meta))
        self._sync_names()
        kept = {self._path(meta), self._path(self._latest or meta)}
        self._latest = meta
        for old in set(self.files()) - kept:
            old.unlink(missing_ok=True)
        return meta

    def _sync_names(self) -> None:
        """Sync the directory, so that renames and deletions are durable."""
        fd = os.open(self.folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)
