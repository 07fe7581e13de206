"""The suite of twins passes a row only with proof of each of its conditions."""

import dataclasses

import pytest

from ...e2e.twins.result import CELLS, Result, moved
from ...e2e.twins.scene import NEW, OLD, Report

PASSED = dict.fromkeys(CELLS, 2.0) | {("new", "moved"): 33.0}
GOOD = Result("no-dns", moved("new"), PASSED, ended=30, recovered=40, evidence="no name", finding="DNS is down")


def test_good_row_shows_both_twins_and_counts_a_wait_from_the_end():
    assert GOOD.violations() == []
    assert GOOD.cells() == ["no-dns", "2 / 2", "2 / 2", "2 / 2", "2 / +3", "30", "+10", "no name", "DNS is down"]


@pytest.mark.parametrize(
    ("change", "violation"),
    [
        ({"passed": PASSED | {("restarted", "moved"): 31}}, "restarted container, moved twin: passed only after"),
        ({"passed": PASSED | {("new", "moved"): 5}}, "new pod, moved twin: passed during"),
        ({"passed": dict.fromkeys(CELLS - moved("new"), 2)}, "new pod, moved twin: never passed"),
        ({"evidence": ""}, "nothing shows"),
        ({"finding": None}, "doctor"),
        ({"recovered": None}, "did not recover"),
        ({"problems": ["safe-0 was replaced"]}, "safe-0 was replaced"),
    ],
)
def test_each_unmet_condition_fails_the_row(change, violation):
    (line,) = dataclasses.replace(GOOD, **change).violations()
    assert violation in line


def test_row_that_never_began_fails_and_can_be_shown():
    assert Result("burst").violations()
    assert "never / never" in Result("burst").cells()


def test_report_counts_empty_and_unknown_values_but_no_unfinished_line(tmp_path):
    (tmp_path / "starts").write_text(f"{OLD},{OLD},{OLD}\n{NEW},{NEW},\n")
    (tmp_path / "reads").write_text(f"{OLD}\n\nother\n{NEW}\n{NEW[:3]}")
    assert Report(tmp_path).wrong_values() == 3
