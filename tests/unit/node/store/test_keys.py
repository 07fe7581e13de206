"""Rewrapping data keys and re-encrypting values changes nothing that a user sees."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftsafe.model.errors import Retry
from raftsafe.node.store import commands as c
from raftsafe.node.store.columns import RETIRED_KEY_BYTES
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.store import Store

GONE = b"i" * RETIRED_KEY_BYTES


@pytest.fixture
def used(log: Any) -> Any:
    """A secret of three versions, the last of which is the first again, under the data keys 1 and 2."""
    log.do(log.key(1, b"one"))
    for number in (1, 2):
        log.do(log.put(write_id=b"w%d" % number))
    log.do(log.make(c.Rollback, to=1))
    log.do(log.key(2, b"two"))
    log.store.drain_changes()
    return log


def reseal(log: Any, *values: tuple[Any, ...], generation: int = 2) -> c.Reseal:
    return c.Reseal(generation=generation, values=values, **log.common())


def all_anew(log: Any) -> c.Reseal:
    return reseal(log, *(("a/b", v, was, b"n%d" % v, b"new%d" % v) for v, was in ((1, b"w1"), (2, b"w2"), (3, b"w1"))))


def test_reencrypted_values_are_not_reported_as_changes(used: Any) -> None:
    before = used.store.get("a/b")
    assert used.version(all_anew(used)) == 3
    after = used.store.get("a/b")
    assert (after.version, after.index, after.updated_ms, after.written_ms) == (3, before.index, 1000, 1000)
    assert [each.sealed for each in (*after.history, after)] == [b"new1", b"new2", b"new3"]
    assert {each.generation for each in (*after.history, after)} == {2}
    assert used.store.drain_changes() == []
    other = Store()
    other.adopt(Store.load(used.store.capture()))
    assert list(other.capture()) == list(used.store.capture())


def test_reencryption_skips_a_value_that_has_changed(used: Any) -> None:
    old = all_anew(used)
    used.do(used.put(write_id=b"w9", sealed=b"newest"))
    used.do(used.put("a/c", write_id=b"w9", sealed=b"another"))
    assert used.version(reseal(used, ("a/b", 4, b"w1", b"x", b"x"), ("a/none", 1, b"w", b"x", b"x"))) == 0
    assert used.version(old) == 3
    assert used.store.get("a/b").sealed == b"newest"


def test_data_key_in_use_cannot_be_retired(used: Any) -> None:
    retire = {"generation": 1, "was": b"one", "wrapped": GONE}
    assert used.code(c.ReplaceKey(**retire, **used.common())) == "conflict"
    used.do(all_anew(used))
    assert used.version(c.ReplaceKey(**retire, **used.common())) == 1
    assert used.store.keys == {1: GONE, 2: b"two"}
    # Of a node that had not heard of it.
    late = used.put()
    assert used.code(late) == "conflict"
    batch = {"expect": (("a/b", used.store.get("a/b").index),), "rid": b"r" * 16, "t": late.t, "actor": late.actor}
    part = used.put()
    assert used.code(c.Batch(changes=(replace(part, rid=b"r" * 16),), **batch)) == "conflict"
    assert used.code(reseal(used, ("a/b", 3, b"n3", b"x", b"x"), generation=1)) == "conflict"
    assert used.code(reseal(used, ("a/b", 3, b"n3", b"x", b"x"), generation=7)) == "not_found"
    assert used.code(c.ReplaceKey(generation=2, was=b"two", wrapped=GONE, **used.common())) == "conflict"


def test_outdated_key_replacement_is_a_conflict(used: Any) -> None:
    """As of a leader that was cut off while the root key was turned twice."""
    assert used.version(c.ReplaceKey(generation=1, was=b"one", wrapped=b"uno", **used.common())) == 1
    assert used.code(c.ReplaceKey(generation=1, was=b"one", wrapped=b"eins", **used.common())) == "conflict"
    assert used.store.keys[1] == b"uno"


def test_key_rotation_commands_wait_for_level_3(used: Any) -> None:
    for command in (all_anew(used), c.ReplaceKey(generation=1, was=b"one", wrapped=b"uno", **used.common())):
        with pytest.raises(Retry):
            encode(command, 2)
