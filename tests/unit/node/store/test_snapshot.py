"""A snapshot captures one moment, in small chunks of canonical bytes. An incomplete or malformed one is fatal."""

import threading
from collections.abc import Callable
from typing import Any

import msgpack
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raftsafe.model.errors import Fatal
from raftsafe.model.levels import Level
from raftsafe.node.store import commands as c
from raftsafe.node.store.columns import MAX_SEALED_BYTES, columns
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.records import Record
from raftsafe.node.store.snapshot import CHUNK_BYTES, CHUNK_ROWS
from raftsafe.node.store.store import Store


@pytest.fixture(params=[Level.FIRST, NEWEST], ids=["format 1", "format 2"])
def store_level(request: pytest.FixtureRequest) -> int:
    return request.param


def fill(log: Any) -> None:
    log.do(log.key(1))
    log.do(log.key(3))
    for number in range(600):
        log.do(log.put(f"n{number % 7}/s{number}", grants=("x/y",), not_before_ms=number))
    for number in range(0, 600, 3):
        log.do(log.put(f"n{number % 7}/s{number}"))
        log.do(log.make(c.Purge if number % 2 else c.Delete, f"n{number % 7}/s{number}"))


@pytest.mark.extended
def test_loaded_state_captures_to_the_same_bytes(log: Any) -> None:
    fill(log)
    chunks = list(log.store.capture())
    other = Store()
    other.adopt(Store.load(iter(chunks)))
    assert list(other.capture()) == chunks
    assert other.list(limit=1000) == log.store.list(limit=1000) and other.keys == log.store.keys
    assert (len(other), other.index, other.tombstones) == (len(log.store), log.store.index, log.store.tombstones)
    assert other.stored_bytes == log.store.stored_bytes


@pytest.mark.extended
def test_capture_ignores_changes_after_the_call(log: Any) -> None:
    fill(log)
    expected = list(log.store.capture())
    later, seen = log.store.capture(), []
    done = threading.Event()

    def consume() -> None:
        for chunk in later:
            seen.append(chunk)
            done.wait(0.0005)

    thread = threading.Thread(target=consume)
    thread.start()
    number = 0
    while thread.is_alive() or not number:
        number += 1
        log.do(log.put(f"n{number % 7}/s{number % 800}", grants=()))
        log.do(log.make(c.Purge, f"n{number % 7}/s{number % 800}"))
        log.do(log.key(1000 + number))
    thread.join()
    assert seen == expected and list(log.store.capture()) != expected


def test_chunks_are_small(log: Any) -> None:
    for number in range(CHUNK_ROWS * 2):
        log.do(log.put(f"a/s{number}", sealed=b"x"))
    for _ in range(12):
        log.do(log.put("a/large", sealed=bytes(MAX_SEALED_BYTES)))
    for number in range(8):
        log.do(log.put(f"a/medium{number}", sealed=bytes(CHUNK_BYTES // 3)))
    header, *chunks = log.store.capture()
    assert msgpack.unpackb(header)["format"] == (1 if log.store.level == Level.FIRST else 2)
    assert max(map(len, chunks)) < CHUNK_BYTES + MAX_SEALED_BYTES + 1024
    assert max(len(msgpack.unpackb(chunk)) for chunk in chunks) == CHUNK_ROWS


def test_equal_strings_share_one_object_after_loading(log: Any) -> None:
    for name in ("a/b", "a/c"):
        log.do(log.put(name, grants=("namespace/account",), fields=(("some-field", 1),)))
    other = Store()
    other.adopt(Store.load(log.store.capture()))
    one, two = other.list()
    assert one.grants[0] is two.grants[0] and one.fields[0][0] is two.fields[0][0]


def test_version_floor_survives_a_snapshot(make_log: Any) -> None:
    log = make_log(tombstones=0)
    log.do(log.put())
    log.do(log.put())
    log.do(log.make(c.Purge))
    other = make_log()
    other.store.adopt(Store.load(log.store.capture()))
    assert other.version(log.put()) == log.version(log.put()) == 3


# -- reading what is wrong ----------------------------------------------------------------------------------------------

Rows = list[list[Any]]


def parts(log: Any) -> tuple[dict[str, Any], Rows]:
    """Header and rows: 0-1 keys, 2-3 tombstones, 4 record a/b, 5-6 its versions, 7 record a/c, then answers."""
    for generation in (1, 2):
        log.do(log.key(generation))
    for name in ("z/1", "z/2"):
        log.do(log.put(name))
        log.do(log.make(c.Purge, name))
    for name in ("a/b", "a/b", "a/b", "a/c"):
        log.do(log.put(name, grants=("x/y", "x/z")))
    header, *chunks = [msgpack.unpackb(chunk) for chunk in log.store.capture()]
    return header, [row for chunk in chunks for row in chunk]


def load(header: Any, rows: Rows) -> Any:
    return Store.load([msgpack.packb(header), msgpack.packb(rows)])


def test_unmodified_header_and_rows_load_to_the_same_snapshot(log: Any) -> None:
    header, rows = parts(log)
    assert [row[0] for row in rows[:9]] == [0, 0, 1, 1, 2, 3, 3, 2, 4]
    store = Store()
    store.adopt(load(header, rows))
    assert list(store.capture()) == list(log.store.capture())


def swap(one: int, two: int) -> Callable[[Rows], None]:
    def change(rows: Rows) -> None:
        rows[one], rows[two] = rows[two], rows[one]

    return change


def put(row: int, column: int, value: Any) -> Callable[[Rows], None]:
    def change(rows: Rows) -> None:
        rows[row][column] = value

    return change


@pytest.mark.parametrize(
    "change",
    [
        swap(0, 1),
        swap(1, 2),
        swap(4, 7),
        swap(5, 6),
        swap(8, 9),
        swap(3, 5),
        *(lambda rows, number=number: rows.pop(number) for number in range(9)),
        *(lambda rows, number=number: rows[number].pop() for number in range(9)),
        *(lambda rows, number=number: rows[number].append(1) for number in range(9)),
        lambda rows: rows.append([9, 1]),
        lambda rows: rows.append([]),
        lambda rows: rows.append(5),
        lambda rows: rows.insert(3, list(rows[2])),
        put(0, 1, -1),
        put(0, 2, b""),
        put(2, 1, "junk"),
        put(2, 1, "a/b"),
        put(2, 2, 0),
        put(4, -1, 1),
        put(5, 1, 3),
        put(5, 6, None),
        put(8, 1, 1 << 40),
        put(8, 2, 7),
        put(8, 3, "text"),
    ],
)
def test_malformed_rows_are_fatal(log: Any, change: Callable[[Rows], Any]) -> None:
    header, rows = parts(log)
    change(rows)
    with pytest.raises(Fatal, match="snapshot is damaged"):
        load(header, rows)


@pytest.mark.parametrize(
    ("column", "value"),
    [
        ("name", 7),
        ("name", "A/B"),
        ("version", True),
        ("version", 2),
        ("created_ms", None),
        ("not_before_ms", -1),
        ("grants", ["x/z", "x/y"]),
        ("grants", ["x"]),
        ("grants", 7),
        ("grants", [7]),
        ("fields", []),
        ("fields", [["..", 1]]),
        ("fields", [["value"]]),
        ("write_id", b""),
        ("sealed", "text"),
        ("index", 1 << 40),
        ("deleted", 1),
    ],
)
def test_malformed_columns_of_a_record_are_fatal(log: Any, column: str, value: Any) -> None:
    header, rows = parts(log)
    names = [each.name for each in columns(Record) if each.level <= log.store.level]
    rows[4][1 + names.index(column)] = value
    with pytest.raises(Fatal, match="snapshot is damaged"):
        load(header, rows)


def test_header_of_the_other_format_is_fatal(log: Any) -> None:
    header, rows = parts(log)
    header["format"] = 2 if header["format"] == 1 else 1
    with pytest.raises(Fatal, match="snapshot is"):
        load(header, rows)


@pytest.mark.parametrize(
    "change",
    [{"format": None}, {"index": 1}, {"index": "9"}, {"floor": -1}, {"records": 3}, {"keys": None}],
)
def test_malformed_headers_are_fatal(log: Any, change: dict[str, Any]) -> None:
    header, rows = parts(log)
    with pytest.raises(Fatal, match="snapshot is"):
        load({**header, **change}, rows)


def test_malformed_chunks_are_fatal(log: Any) -> None:
    header, *rows = log.store.capture()
    for chunks in ([], [b""], [b"\xc1"], [header, b"junk"], [header, b"\x05"], [b"\x90"], [bytes(5 << 20)]):
        with pytest.raises(Fatal):
            Store.load([*chunks, *rows])


def test_newer_format_is_fatal_with_a_hint(log: Any) -> None:
    header, rows = parts(log)
    with pytest.raises(Fatal) as caught:
        load({**header, "format": 3}, rows)
    assert "run the version that wrote it" in caught.value.hint and "delete" not in caught.value.hint


@pytest.mark.slow
@given(st.data())
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow], max_examples=300)
def test_snapshot_with_a_changed_byte_is_fatal_or_loads(make_log: Any, data: st.DataObject) -> None:
    parts(log := make_log())
    chunks = [bytearray(chunk) for chunk in log.store.capture()]
    chunk = data.draw(st.sampled_from(chunks))
    chunk[data.draw(st.integers(0, len(chunk) - 1))] = data.draw(st.integers(0, 255))
    try:
        state = Store.load([bytes(chunk) for chunk in chunks])
    except Fatal:
        return
    store = Store()
    store.adopt(state)
    assert list(Store.load(store.capture()).names) == list(store._state.names)
