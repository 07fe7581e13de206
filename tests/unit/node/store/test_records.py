"""Records are immutable, hide values from their repr, and report their size correctly."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftsafe.model.attributes import NONE
from raftsafe.node.store import commands as c
from raftsafe.node.store.records import STRING_OVERHEAD_BYTES, Record, Version

CANARY = b"CANARY"


def test_repr_contains_no_ciphertext(log: Any) -> None:
    put = log.put(sealed=b"CANARY-1", write_id=b"CANARY-w")
    log.do(put)
    log.do(log.put(sealed=b"CANARY-2"))
    key = log.key(1, b"CANARY-key")
    record = log.store.get("a/b")
    shown = repr([put, key, record, record.history[0], record.content(), log.store, log.store.drain_changes()])
    assert "CANARY" not in shown and "a/b" in shown


def test_a_record_cannot_be_changed(log: Any) -> None:
    log.do(log.put())
    record = log.store.get("a/b")
    with pytest.raises(AttributeError):
        record.version = 7
    assert not hasattr(record, "__dict__") and not hasattr(record.content(), "__dict__")


def test_weight_counts_all_versions_names_and_grants(log: Any) -> None:
    log.do(log.put(sealed=b"12345", fields=(("value", 1),), grants=("a/x", "*/*")))
    first = 5 + 5 + STRING_OVERHEAD_BYTES
    assert log.store.get("a/b").weight == first + 6 + 2 * STRING_OVERHEAD_BYTES == log.store.stored_bytes
    log.do(log.put(sealed=b"1234567", fields=(("k", 1), ("cc", 1))))
    assert (
        log.store.get("a/b").weight
        == first + 7 + 3 + 2 * STRING_OVERHEAD_BYTES + 6 + 2 * STRING_OVERHEAD_BYTES
        == log.store.stored_bytes
    )
    log.do(log.make(c.Purge))
    assert log.store.stored_bytes == 0


def test_find_returns_only_older_versions(log: Any) -> None:
    for sealed in (b"1", b"2", b"3"):
        log.do(log.put(sealed=sealed))
    record = log.store.get("a/b")
    assert [record.find(version) and record.find(version).sealed for version in (1, 2, 3)] == [b"1", b"2", None]


def test_weight_is_recomputed_after_a_replacement() -> None:
    old = Version(1, 0, (("a", 3),), 1, b"w", b"12345")
    record = Record("a/b", 2, 0, 0, 0, NONE, ("x/y",), (("ab", 1),), 1, b"w", b"123", 1, False, ())
    own = 3 + 2 + STRING_OVERHEAD_BYTES + 3 + STRING_OVERHEAD_BYTES
    assert (old.weight, record.weight) == (5 + 1 + STRING_OVERHEAD_BYTES, own)
    assert replace(record, history=(old,)).weight == own + old.weight
