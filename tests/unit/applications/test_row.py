"""The rules by which tests/e2e/applications judges an example."""

import dataclasses
from collections import Counter
from typing import Any

import pytest

from ...e2e.applications.row import Row, table

GOOD = Row(
    "django", max_restarts_per_rotation=3, rotations=2, store_pods_deleted=1, requests=90,
    database_stopped=7, wrong_pods=1, undo_seconds=12.34, restarts_per_pod=6,
)  # fmt: skip


def test_a_row_at_its_limits_has_no_violation() -> None:
    assert GOOD.violations() == []
    assert table([GOOD]).splitlines()[2] == "| django | 2 | 1 | 90 | 0 | 7 | 1 | 12.3 | 6 | 0 |"


@pytest.mark.parametrize(
    ("change", "violation"),
    [
        ({"failures": Counter({"HTTP 403": 2})}, "2 failed requests: HTTP 403"),
        ({"requests": 0}, "no request was sent"),
        ({"store_pods_deleted": 0}, "no rotation finished while store pods were deleted"),
        ({"undo_seconds": None}, "the wrong value was not undone"),
        ({"wrong_pods": 2}, "2 pods got the wrong value; the limit is 1"),
        ({"restarts_per_pod": 6.5}, "6.5 restarts per pod; the limit is 6"),
        ({"manual_steps": 1}, "1 manual steps"),
        ({"problems": ["the old password works"]}, "the old password works"),
    ],
)
def test_each_broken_rule_is_a_violation(change: dict[str, Any], violation: str) -> None:
    assert dataclasses.replace(GOOD, **change).violations() == [f"django: {violation}"]
