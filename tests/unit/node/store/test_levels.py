"""A store writes only what its level allows. Newer data is reported with the release that it needs, not as damage."""

import json
from pathlib import Path
from typing import Any

import msgpack
import pytest
from msgspec import NODEFAULT
from msgspec.structs import replace

from raftsafe.model.attributes import NONE, Attributes
from raftsafe.model.errors import Fatal, Retry
from raftsafe.model.levels import Level
from raftsafe.node.store import command_bytes, levels
from raftsafe.node.store import commands as c
from raftsafe.node.store.columns import columns
from raftsafe.node.store.command_bytes import KINDS, decode, encode
from raftsafe.node.store.store import Store

pytestmark = pytest.mark.level(Level.FIRST)


def raised(log: Any, level: int = 2, release: str = "0.2.0") -> dict[str, Any]:
    return log.do(c.RaiseLevel(level=level, release=release, **log.common()))


def used(log: Any) -> None:
    log.do(log.key(1))
    for name in ("a/b", "a/b", "a/c", "a/d"):
        log.do(log.put(name, grants=("x/y",), expires_ms=5000))
    log.do(log.make(c.Purge, "a/d"))


def test_a_level_is_raised_once_and_never_lowered(log: Any) -> None:
    assert (log.store.level, log.store.release) == (1, "0.1.0")
    assert raised(log)["version"] == 2 and (log.store.level, log.store.release) == (2, "0.2.0")
    assert raised(log, 1, "0.1.0")["version"] == 2 and log.store.level == 2


def test_snapshot_uses_format_1_until_the_level_rises(log: Any) -> None:
    used(log)
    first = list(log.store.capture())
    assert msgpack.unpackb(first[0]).keys() == {"format", "index", "floor", "keys", "tombstones", "records", "sessions"}
    raised(log)
    second = list(log.store.capture())
    header = msgpack.unpackb(second[0])
    assert (header["format"], header["level"], header["release"]) == (2, 2, "0.2.0")
    assert header["columns"][0][:2] == ["name", "version"]


def test_a_state_of_each_level_is_read_whole(log: Any) -> None:
    used(log)
    for _ in range(2):
        other = Store()
        other.adopt(Store.load(log.store.capture()))
        assert other.list() == log.store.list() and other.level == log.store.level
        assert list(other.capture()) == list(log.store.capture())
        raised(log)


def parts(log: Any) -> tuple[dict[str, Any], list[Any]]:
    used(log)
    raised(log)
    header, *chunks = [msgpack.unpackb(chunk, use_list=False) for chunk in log.store.capture()]
    return header, [row for chunk in chunks for row in chunk]


def load(header: dict[str, Any], rows: list[Any]) -> Any:
    return Store.load([msgpack.packb(header), msgpack.packb(rows)])


def test_columns_are_read_by_their_names(log: Any) -> None:
    header, rows = parts(log)
    of_record, of_version = header["columns"]
    turned = [(row[0], *row[-2:0:-1], row[-1]) if row[0] == 2 else row for row in rows]
    state = load({**header, "columns": (of_record[::-1], of_version)}, turned)
    assert [state.records[name] for name in state.names] == log.store.list()


def test_newer_snapshot_names_its_release_and_is_not_reported_as_damage(log: Any) -> None:
    header, rows = parts(log)
    of_record, of_version = header["columns"]
    newer = {**header, "level": levels.NEWEST + 1, "release": "9.8.0"}
    for wrong, hint in (
        (newer, "run raftsafe 9.8.0 or newer"),
        ({**newer, "format": 7, "columns": 5}, "run raftsafe 9.8.0 or newer"),
        ({**header, "columns": ((*of_record, "unheard_of"), of_version)}, "run the version that wrote it"),
    ):
        with pytest.raises(Fatal) as caught:
            load(wrong, rows)
        assert hint in caught.value.hint and "intact" in caught.value.hint
        assert "damaged" not in caught.value.message and "delete" not in caught.value.hint


def test_a_column_of_the_first_level_cannot_be_missing(log: Any) -> None:
    header, rows = parts(log)
    of_record, of_version = header["columns"]
    with pytest.raises(Fatal, match="a column is missing"):
        load({**header, "columns": (of_record[1:], of_version)}, rows)


def test_a_node_stops_at_a_level_that_it_cannot_read(log: Any) -> None:
    used(log)
    with pytest.raises(Fatal) as caught:
        raised(log, levels.NEWEST + 1, "9.8.0")
    assert "run raftsafe 9.8.0 or newer" in caught.value.hint
    assert log.store.level == 1


def test_a_new_attribute_waits_for_its_level(monkeypatch: pytest.MonkeyPatch, log: Any) -> None:
    """As if expires_ms had come with level 2."""
    later = [one._replace(level=2) if one.name == "expires_ms" else one for one in columns(c.Put)]
    monkeypatch.setattr(command_bytes, "columns", lambda kind: later if kind is c.Put else columns(kind))
    old = log.put()
    assert decode(encode(old)) == old
    assert encode(replace(old, attributes=Attributes(not_before_ms=None))) == encode(old), "there is none to keep"
    put = replace(old, attributes=replace(NONE, expires_ms=5000))
    batch = c.Batch(expect=(("a/b", 0),), changes=(put,), rid=put.rid, t=put.t, actor=put.actor)
    for command in (put, batch):
        with pytest.raises(Retry) as caught:
            encode(command, 1)
        assert "safe status" in caught.value.hint
        assert decode(encode(command, 2)) == command


@pytest.mark.parametrize("field", [".dockerconfigjson", "_token", "-x", "a..b"])
def test_field_name_that_only_kubernetes_allows_waits_for_level_2(log: Any, field: str) -> None:
    """A node of the first release stops at a command with such a name."""
    put = replace(log.put(), fields=(("a", 1), (field, 1)))
    batch = c.Batch(expect=(("a/b", 0),), changes=(put,), rid=put.rid, t=put.t, actor=put.actor)
    for command in (put, batch):
        with pytest.raises(Retry) as caught:
            encode(command, 1)
        assert f"the field {field} below level 2" in caught.value.message and "safe status" in caught.value.hint
    log.do(log.key(1))
    raised(log)
    assert log.do(put)["ok"]
    other = Store()
    other.adopt(Store.load(log.store.capture()))
    assert other.get("a/b") == log.store.get("a/b") and other.get("a/b").fields == tuple(sorted(put.fields))


def test_a_new_command_waits_for_its_level(monkeypatch: pytest.MonkeyPatch, log: Any) -> None:
    """As if undelete had come with level 2."""
    monkeypatch.setattr(c.Undelete, "since", 2)
    command = log.make(c.Undelete)
    with pytest.raises(Retry):
        encode(command, 1)
    assert decode(encode(command, 2)) == command


def test_command_or_column_unknown_to_the_first_release_declares_its_level() -> None:
    """Else a store of level 1 would take it, and each member of that release would stop."""
    stories = json.loads((Path(__file__).parents[3] / "vectors" / "answers_v1.json").read_text("utf-8"))["stories"]
    found = [msgpack.unpackb(bytes.fromhex(step[0])) for story in stories.values() for step in story["steps"]]
    known: dict[str, set[str]] = {}
    for command in [*found, *(part for each in found for part in each.get("changes", ()))]:
        known.setdefault(command["op"], set()).update(command)
    for op, kind in KINDS.items():
        newer = {one.name: one for one in columns(kind) if one.level > 1}
        if op in known:
            assert {one.name for one in columns(kind)} - known[op] == newer.keys(), (
                f"{op}: mark a new field since_level(N)"
            )
            assert all(one.default is not NODEFAULT for one in newer.values()), f"{op}: a new field has a default"
        else:
            assert kind.since > 1 or op == "raise_level", f"{op}: a new command has since = N"
        assert max(kind.since, *(one.level for one in newer.values()), 1) <= levels.NEWEST
