"""Reads and verifies a backup as a stream, with only a few pieces in memory at a time.

A backup is a header, followed by an encrypted sequence of length-prefixed snapshot chunks. It is verified if every
piece is authentic, every record is complete, and every value decrypts. A node uses this module with its root key, and
`safe-node verify-backup` with a key that it is given.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

from raftsafe.model.api.answers_cluster import Contents, Note
from raftsafe.model.errors import NEWER, Fatal, Rejected
from raftsafe.node.backup import header as head
from raftsafe.node.backup.entry import prepare_entry
from raftsafe.node.backup.header import Header
from raftsafe.node.backup.pieces import DAMAGED_HINT, Opener, Sealer
from raftsafe.node.backup.plan import MAX_LISTED_SECRETS, RestoreSelection
from raftsafe.node.crypto.keyring import Keyring
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.store import snapshot
from raftsafe.node.store.quotas import Quotas
from raftsafe.node.store.records import Record, Version

READ_BYTES: Final = 1 << 20
LENGTH_PREFIX_BYTES: Final = 4
"""The size of the length that precedes each chunk of the snapshot."""

Decrypted = dict[tuple[str, int], dict[str, bytes]]
"""The fields of some versions in a backup, by secret name and version."""


def encrypt_backup(key: bytes, header: bytes, chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the bytes of a backup, encrypting the snapshot's `chunks` as they are produced."""
    sealer = Sealer(key, header)
    yield header
    for chunk in chunks:
        yield sealer.feed(len(chunk).to_bytes(LENGTH_PREFIX_BYTES, "big") + chunk)
    yield sealer.finish()


class BackupReader:
    """Parses a backup. Pass all its bytes to `feed`, and then call `finish`.

    `find_key` returns the backup's key for its header. Every method raises Rejected if the file is invalid.
    """

    def __init__(self, find_key: Callable[[Header], bytes]) -> None:
        self._find_key = find_key
        self._stream = snapshot.Stream()
        """Parses the decrypted chunks of the snapshot into records, data keys and quotas."""
        self._header_buffer = bytearray()
        """The bytes received while the header is incomplete."""
        self._plaintext_buffer = bytearray()
        """Decrypted bytes that do not form a complete chunk yet."""
        self._opener: Opener | None = None
        """Decrypts the body. None until the header has been read."""
        self.keyring: Keyring | None = None
        """The backup's data keys, or None until the header has been read."""
        self.header: Header | None = None

    @property
    def quotas(self) -> Quotas:
        """The limits of the namespaces in the backup, as far as it has been read."""
        return self._stream.quotas

    def feed(self, data: bytes) -> list[Record]:
        """Add bytes of the file, and return the records that are now complete."""
        if self._opener is None:
            self._header_buffer += data
            if not (end := head.header_length(bytes(self._header_buffer[: head.MAX_HEADER_BYTES]))):
                return []
            data = bytes(self._header_buffer[end:])
            self._opener = self._read_header(bytes(self._header_buffer[:end]))
            self._header_buffer.clear()
        return self._parse_chunks(self._opener.feed(data))

    def finish(self) -> list[Record]:
        """Verify that the file ends where it should, and return the remaining records."""
        if self._opener is None:
            what = (
                "the backup is damaged: it ends in its header"
                if self._header_buffer
                else "the file is empty, so it is not a backup"
            )
            raise Rejected(what, hint=head.FORMAT_HINT)
        records = self._parse_chunks(self._opener.finish())
        if self._plaintext_buffer:
            raise Rejected("the backup is damaged: it ends in the middle of a record", hint=DAMAGED_HINT)
        return records + self._run_parser(self._stream.finish)

    def open(self, name: str, content: Version) -> dict[str, bytes]:
        """Decrypt one version of a secret, and check that its fields have the names and sizes in its record."""
        fields: dict[str, bytes] = {}
        if self.keyring is not None:
            try:
                fields = self.keyring.open_value(name, content.generation, content.write_id, content.sealed)
            except NotAuthentic:
                fields = {}
        if sorted((field, len(value)) for field, value in fields.items()) != list(content.fields):
            raise Rejected(f"version {content.version} of {name} cannot be decrypted", hint=DAMAGED_HINT)
        return fields

    @property
    def made_ms(self) -> int:
        """When the backup was taken. The header precedes the first record, so this is known once there is one."""
        assert self.header is not None
        return self.header.made_ms

    def _read_header(self, header: bytes) -> Opener:
        """Parse the header, obtain the backup's key, and return the decryptor for the body."""
        self.header = head.decode(header)
        key = self._find_key(self.header)
        self.keyring = Keyring(RootKey(key), self.header.cluster)
        return Opener(key, header)

    def _parse_chunks(self, plain: bytes) -> list[Record]:
        """Add decrypted bytes, and return the records in the chunks that are now complete."""
        self._plaintext_buffer += plain
        records: list[Record] = []
        while len(self._plaintext_buffer) >= LENGTH_PREFIX_BYTES:
            end = LENGTH_PREFIX_BYTES + int.from_bytes(self._plaintext_buffer[:LENGTH_PREFIX_BYTES], "big")
            if len(self._plaintext_buffer) < end:
                break
            chunk = bytes(self._plaintext_buffer[LENGTH_PREFIX_BYTES:end])
            del self._plaintext_buffer[:end]
            records += self._run_parser(lambda chunk=chunk: self._stream.feed(chunk))  # type: ignore[misc]
        return records

    def _run_parser(self, parse: Callable[[], list[Record]]) -> list[Record]:
        """Run one step of the snapshot parser, load any new data keys, and return the step's records.

        The bytes are already authenticated, so a parse error means that a newer version wrote them.
        """
        cause = ""
        try:
            records = parse()
            # Each data key is one generation, so a different count means that the snapshot has brought new keys.
            if self.keyring is not None and self.keyring.generations != len(self._stream.keys):
                self.keyring.absorb(self._stream.keys)
            return records
        except Fatal as error:
            cause = error.message
        raise Rejected(f"the backup cannot be read: {cause}", hint=NEWER)


class BackupVerifier:
    """Decrypts every version in a backup, and summarizes the backup's contents for the user."""

    def __init__(self, reader: BackupReader) -> None:
        self._reader = reader
        self._secrets: Counter[str] = Counter()
        """The number of secrets in each namespace, not counting deleted ones."""
        self._deleted = self._versions = 0
        self._notes: list[tuple[str, str]] = []
        """Pairs of a secret's name and a note on how it would be restored."""
        self._damaged: list[tuple[str, str]] = []
        """A secret's name and the error message, for each version that cannot be decrypted."""

    def add(self, records: list[Record]) -> Decrypted:
        """Count these records, and check that each of their versions decrypts.

        Returns the current values, so that a restore need not decrypt them again.
        """
        current: Decrypted = {}
        for record in records:
            for content in record.history:
                self._open(record.name, content)
            if fields := self._open(record.name, record.content()):
                current[record.name, record.version] = fields
            if entry := prepare_entry(record, self._reader.made_ms):
                self._notes += [(record.name, note) for note in entry.notes]
            self._versions += 1 + len(record.history)
            if record.deleted:
                self._deleted += 1
            else:
                self._secrets[record.name.partition("/")[0]] += 1
        return current

    def _open(self, name: str, content: Version) -> dict[str, bytes] | None:
        """Decrypt one version. If it is damaged, record that and return None."""
        try:
            return self._reader.open(name, content)
        except Rejected as error:
            self._damaged.append((name, error.message))
            return None

    def verified(self) -> Contents:
        """Return the summary. Raises Rejected if any version could not be decrypted."""
        if self._damaged:
            message = f"the backup is incomplete: {self._damaged[0][1]} ({len(self._damaged)} in total)"
            raise Rejected(message, hint=f"a restore skips what cannot be decrypted; {DAMAGED_HINT}")
        return self.view()

    def view(self, part: RestoreSelection | None = None) -> Contents:
        """Return the summary, with only the notes about `part`. Call it after the reader has finished.

        Raises Rejected if the number of secrets differs from the header's.
        """
        notes = [(name, note) for name, note in (*self._damaged, *self._notes) if part is None or part.has(name)]
        header = self._reader.header
        assert header is not None, "finish() has checked this"
        if header.secrets != self._secrets.total():
            raise Rejected("the number of secrets in the backup does not match its header", hint=DAMAGED_HINT)
        return Contents(
            made_ms=header.made_ms,
            cluster=header.cluster,
            store=header.store,
            index=header.index,
            release=header.release,
            secrets=header.secrets,
            deleted=self._deleted,
            versions=self._versions,
            namespaces=dict(sorted(self._secrets.items())),
            recovery_keys=tuple(sorted(header.recovery)),
            notes=tuple(Note(name=name, note=note) for name, note in notes[:MAX_LISTED_SECRETS]),
            notes_count=len(notes),
        )


def verify_file(path: Path, key: bytes) -> Contents:
    """Verify a backup file and return its summary. Raises Rejected, or OSError if the file cannot be read."""
    reader = BackupReader(lambda _: key)
    verifier = BackupVerifier(reader)
    with path.open("rb") as file:
        while data := file.read(READ_BYTES):
            verifier.add(reader.feed(data))
    verifier.add(reader.finish())
    return verifier.verified()
