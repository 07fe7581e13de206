"""The canary's benchmark accepts figures at each bound, and rejects those beyond it."""

import dataclasses

import pytest

from ...bench.keys.cases import Case, Result, violations

REPLICAS = 8
TWIN = Result(seconds=20, requests=100, failed=50)
PASSED = Result(outcome="passed", rollouts=1, requests=100, fewest_ready=6, reached=REPLICAS)
UNDONE = Result(seconds=50, outcome="undone", rollouts=2, requests=100, fewest_ready=6, reached=1)
AT_THE_BOUNDS = {
    Case.RIGHT: dataclasses.replace(PASSED, seconds=140),
    Case.UNWATCHED: dataclasses.replace(PASSED, seconds=40),
    Case.WRONG: UNDONE,
    Case.REVOKED: dataclasses.replace(PASSED, seconds=50, failed=90),
    Case.CRASH: dataclasses.replace(UNDONE, failed=3, fewest_ready=5),
    Case.IMAGE: dataclasses.replace(PASSED, seconds=140),
}


@pytest.mark.parametrize("case", Case)
def test_figures_at_the_bounds_are_accepted(case):
    assert list(violations(case, REPLICAS, AT_THE_BOUNDS[case], TWIN)) == []


@pytest.mark.parametrize(
    ("case", "field", "value"),
    [
        (Case.RIGHT, "seconds", 141),
        (Case.RIGHT, "rollouts", 2),
        (Case.RIGHT, "failed", 1),
        (Case.RIGHT, "requests", 0),
        (Case.RIGHT, "outcome", "untried"),
        (Case.RIGHT, "fewest_ready", 5),
        (Case.UNWATCHED, "seconds", 41),
        (Case.WRONG, "failed", 1),
        (Case.WRONG, "outcome", "passed"),
        (Case.REVOKED, "seconds", 51),
        (Case.REVOKED, "failed", 0),
        (Case.CRASH, "reached", 2),
        (Case.CRASH, "fewest_ready", 4),
        (Case.IMAGE, "mismatched", 1),
    ],
)
def test_a_figure_beyond_its_bound_is_reported(case, field, value):
    ours = dataclasses.replace(AT_THE_BOUNDS[case], **{field: value})
    assert len(list(violations(case, REPLICAS, ours, TWIN))) == 1
