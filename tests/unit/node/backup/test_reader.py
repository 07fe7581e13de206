"""A backup of a real store reads back unchanged, and a change to any byte is detected."""

import random
from pathlib import Path
from typing import Any

import pytest

from raftsafe.model.errors import Rejected
from raftsafe.node.backup import header as head
from raftsafe.node.backup.header import Header, StoreKeys
from raftsafe.node.backup.reader import BackupReader, BackupVerifier, encrypt_backup, verify_file
from raftsafe.node.crypto.keyring import Keyring
from raftsafe.node.crypto.primitives import KEY_BYTES
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode

from ....fakes.stores import new_store

ROOT, BACKUP_KEY = RootKey(bytes(range(32))), bytes(KEY_BYTES)


class Made:
    """A store with secrets, older versions and deleted ones."""

    def __init__(self) -> None:
        self.store, self.keyring, self.index = new_store(), Keyring(ROOT, "test"), 0
        self.run(commands.AddKey, generation=1, wrapped=self.keyring.new_key(1))
        self.keyring.absorb(self.store.keys)
        for number in range(30):
            for version in range(number % 3 + 1):
                self.put(f"shop-{number % 4}/n{number}", b"value %d of %d " % (version, number) * number * 9)
        self.run(commands.Delete, name="shop-0/n4")

    def run(self, kind: Any, **fields: Any) -> None:
        self.index += 1
        origin = {"rid": self.index.to_bytes(16, "big"), "t": 1000 + self.index, "actor": "test"}
        self.store.apply(self.index, encode(kind(**origin, **fields)))

    def put(self, name: str, value: bytes) -> None:
        write_id = self.index.to_bytes(16, "big")
        generation, blob = self.keyring.seal_value(name, write_id, {"value": value})
        fields = (("value", len(value)),)
        self.run(commands.Put, name=name, fields=fields, generation=generation, write_id=write_id, sealed=blob)

    def backup(self, **other: Any) -> bytes:
        values = {
            "made_ms": 1_700_000_000_000,
            "cluster": "test",
            "store": self.keyring.store,
            "index": self.index,
            "secrets": len(self.store),
            "release": "0.2.0",
            "wrapped": StoreKeys(ROOT, "test").wrap(BACKUP_KEY),
            "recovery": {},
        }
        chunks = self.store.capture(self.keyring.wrapped_by(RootKey(BACKUP_KEY)))
        return b"".join(encrypt_backup(BACKUP_KEY, Header(**{**values, **other}).encode(), chunks))


@pytest.fixture(scope="module")
def made() -> Made:
    return Made()


def read(data: bytes, step: int = 1000) -> tuple[BackupReader, list[Any]]:
    reader = BackupReader(StoreKeys(ROOT, "test").unwrap)
    records = [record for at in range(0, len(data), step) for record in reader.feed(data[at : at + step])]
    return reader, records + reader.finish()


@pytest.mark.parametrize("step", [61, 999, 1 << 20])
def test_every_record_is_read_back_with_its_values(made: Made, step: int) -> None:
    reader, records = read(made.backup(), step)
    assert records == made.store.list(limit=1000)
    for record in records:
        for content in (*record.history, record.content()):
            expected = made.keyring.open_value(record.name, content.generation, content.write_id, content.sealed)
            assert reader.open(record.name, content) == expected


def test_verification_counts_the_contents(made: Made, tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(made.backup())
    found = verify_file(tmp_path / "file", BACKUP_KEY)
    assert found.secrets == 29 and found.deleted == 1 and found.versions == 60
    assert found.namespaces == {"shop-0": 7, "shop-1": 8, "shop-2": 7, "shop-3": 7}


def test_any_changed_byte_fails_verification(made: Made) -> None:
    data = made.backup()
    places = {*range(0, 600, 7), *random.Random(1).sample(range(len(data)), 60), len(data) - 1}
    for at in places:
        with pytest.raises(Rejected) as caught:
            read(data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :], 1 << 20)
        assert caught.value.hint, at


@pytest.mark.parametrize("size", [0, 5, len(head.MAGIC), 200])
def test_truncated_file_is_reported(made: Made, size: int) -> None:
    with pytest.raises(Rejected, match=r"ends in its header|file is empty"):
        read(made.backup()[:size])


def test_header_with_a_wrong_secret_count_is_rejected(made: Made) -> None:
    reader, records = read(made.backup(secrets=99))
    proof = BackupVerifier(reader)
    proof.add(records)
    with pytest.raises(Rejected, match="does not match its header"):
        proof.view()


def test_another_store_cannot_decrypt_the_backup(made: Made) -> None:
    for keys in (StoreKeys(RootKey(bytes(32)), "test"), StoreKeys(ROOT, "another")):
        with pytest.raises(Rejected, match="root key was retired, another store created it") as caught:
            BackupReader(keys.unwrap).feed(made.backup())
        assert "--recovery-key" in caught.value.hint
