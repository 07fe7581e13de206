"""Compares the sorted set of names with a plain sorted list."""

import random

import pytest

from raftsafe.node.store.sorted_names import BLOCK_NAMES, SortedNames


def names(count: int) -> list[str]:
    return [f"demo/s-{number:05}" for number in range(count)]


def filled(given: list[str]) -> SortedNames:
    out = SortedNames()
    for name in given:
        out.add(name)
    return out


@pytest.mark.parametrize("seed", range(3))
def test_names_stay_sorted_through_additions_and_removals(seed):
    rng = random.Random(seed)
    expected = names(5 * BLOCK_NAMES)
    found = filled(rng.sample(expected, len(expected)))
    assert list(found) == expected and found.last == expected[-1]
    for name in rng.sample(expected, 4 * BLOCK_NAMES):
        found.remove(name)
        expected.remove(name)
    assert list(found) == expected and found.last == expected[-1]
    for first in ("", *rng.sample(names(5 * BLOCK_NAMES), 50), "demo/t"):
        assert list(found.starting(first)) == [name for name in expected if name >= first]


def test_emptied_set_has_no_last_name_and_accepts_new_ones():
    found = filled(names(3))
    for name in names(3):
        found.remove(name)
    assert found.last == "" and list(found) == list(found.starting("")) == []
    found.add("demo/db")
    assert list(found) == ["demo/db"]


def test_a_new_name_moves_no_more_than_a_block():
    found = filled(names(20 * BLOCK_NAMES))
    assert max(map(len, found._blocks)) < 2 * BLOCK_NAMES
