"""The map keeps its order and totals, and its pages match a plain scan."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.model.attributes import NONE
from raftsafe.node.store import commands as c

NAMES = ["a/b", "a/b-c", "a/b.c", "a/bb", "a-b/c", "ab/c", "b/a", "b/a1", "b/c"]


def fill(log: Any, names: list[str]) -> None:
    for name in names:
        log.do(log.put(name))


def test_pages_together_list_every_record(log: Any) -> None:
    fill(log, list(reversed(NAMES)))
    log.do(log.make(c.Delete, "a/bb"))
    seen: list[str] = []
    while page := log.store.list(after=seen[-1] if seen else "", limit=2):
        assert len(page) <= 2
        seen += [record.name for record in page]
    assert seen == sorted(NAMES) and len(log.store) == len(NAMES) - 1


def test_page_is_empty_if_nothing_matches(log: Any) -> None:
    fill(log, NAMES)
    assert log.store.list(namespace="c") == log.store.list(prefix="zz") == log.store.list(after="zz") == []
    assert log.store.list(limit=0) == [] and log.store.list(namespace="a", prefix="b/") == []


@pytest.mark.extended
@given(
    st.none() | st.sampled_from(["a", "a-b", "ab", "b", "c"]),
    st.sampled_from(["", "a", "a/", "a/b", "b/", "b/a1", "c", "z"]),
    st.sampled_from(["", *NAMES, "a/a", "zz"]),
    st.integers(0, 12),
)
def test_page_equals_the_result_of_a_full_scan(namespace: str | None, prefix: str, after: str, limit: int) -> None:
    from raftsafe.node.store.records import Record
    from raftsafe.node.store.state import State

    state = State()
    for name in NAMES:
        state.put(Record(name, 1, 0, 0, 0, NONE, (), (("value", 1),), 1, b"w", b"s", 1, False, ()))
    wanted = [
        name
        for name in sorted(NAMES)
        if (namespace is None or name.startswith(namespace + "/")) and name.startswith(prefix) and name > after
    ]
    assert [record.name for record in state.page(namespace, prefix, after, limit)] == wanted[:limit]


def test_forgotten_tombstones_raise_the_floor(make_log: Any) -> None:
    log = make_log(tombstones=2)
    for name, versions in (("a/one", 5), ("a/two", 2), ("a/three", 1)):
        for _ in range(versions):
            log.do(log.put(name))
        log.do(log.make(c.Purge, name))
    assert log.store.tombstones == 2
    assert log.version(log.put("a/two")) == 3
    assert log.version(log.put("a/one")) == 6
    assert log.version(log.put("a/new")) == 6
    assert log.store.tombstones == 1
