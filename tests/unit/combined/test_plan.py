"""Drawing and planning the pairs of a combined run."""

import pytest

from ...e2e.combined.activities import ACTIVITIES
from ...e2e.combined.plan import NAMES, draw, plan

SEEDS = range(30)


def test_every_name_has_an_activity():
    assert set(NAMES) == set(ACTIVITIES)


def test_seed_determines_the_run():
    assert draw(1, 12) == draw(1, 12) != draw(2, 12)


def test_drawn_pair_is_replayed_by_its_name_and_seed():
    assert [plan(pair.name, 7) for pair in draw(7, 55)] == draw(7, 55)


def test_first_six_pairs_contain_every_activity():
    for seed in SEEDS:
        assert {name for pair in draw(seed, 6) for name in (pair.first, pair.second)} == set(NAMES)


def test_full_draw_has_every_combination_once():
    pairs = draw(3, 1000)
    assert len(pairs) == len({frozenset((pair.first, pair.second)) for pair in pairs}) == 55


@pytest.mark.parametrize(
    ("given", "started", "prevents_writes"),
    [
        ("update+machine-off", "machine-off+update", False),
        ("api-down+replace", "replace+api-down", True),
        ("api-down+zone-off", "zone-off+api-down", True),
        ("hung-disk+zone-off", "hung-disk+zone-off", True),
        ("keys+drain", "drain+keys", False),
        ("drain+bad-image", "drain+bad-image", False),
        ("bad-image+drain", "bad-image+drain", False),
    ],
)
def test_member_faults_start_first_and_only_faults_prevent_writes(given, started, prevents_writes):
    pair = plan(given, 1)
    assert (pair.name, pair.prevents_writes) == (started, prevents_writes)


def test_two_faults_never_share_a_member_but_a_replacement_sometimes_does():
    def distinct_members(name):
        return {len(set(plan(name, seed).members)) for seed in SEEDS}

    assert distinct_members("machine-off+hung-disk") == {2}
    assert distinct_members("machine-off+replace") == {1, 2}


@pytest.mark.parametrize("name", ["update", "update+update", "update+typo", "update+drain+keys"])
def test_invalid_pair_is_rejected(name):
    with pytest.raises(ValueError, match="is not a pair"):
        plan(name, 1)
